//! Derives from the command line of a server or agent what its node's process gets, and what it must not get.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, CommandFactory};
use euston_machine::machine;
use euston_supervisor::child::{Confinement, Spec};
use euston_supervisor::protocol::{NodePlan, Plan, VERSION};

use crate::args::{Cli, Command};
use crate::machine::config_flag;

/// A server's flags that can name a file or directory with keys or tokens.
const SECRET_FLAGS: [&str; 7] = [
    "data-dir",
    "token",
    "encryption-provider-config",
    "backup-to",
    "restore-from",
    "s3-credentials-file",
    "cloud-config",
];
/// The node's own flags whose files it reads after it is confined.
const READ_FLAGS: [&str; 2] = [
    "image-credential-provider-config",
    "image-credential-provider-bin-dir",
];
/// The flags that a reload cannot change, besides the name and the address.
const FIXED_FLAGS: [&str; 5] = [
    "data-dir",
    "api-port",
    "peer-port",
    "agent-port",
    "no-agent",
];

/// The parsed flags of `euston server` or `euston agent`.
pub(crate) struct Flags {
    program: OsString,
    /// The definition of the subcommand, with the global flags.
    command: clap::Command,
    agent: clap::Command,
    matches: ArgMatches,
}

impl Flags {
    /// `arguments` include those of the configuration file.
    pub(crate) fn parse(arguments: &[OsString]) -> anyhow::Result<Self> {
        let mut root = Cli::command();
        root.build();
        let subcommand = root
            .try_get_matches_from_mut(arguments)?
            .remove_subcommand();
        let (name, matches) = subcommand.context("expected a command")?;
        let find = |name| {
            root.find_subcommand(name)
                .cloned()
                .context("unknown command")
        };
        Ok(Self {
            program: arguments.first().cloned().unwrap_or_default(),
            command: find(name.as_str())?,
            agent: find("agent")?,
            matches,
        })
    }

    fn values(&self, flag: &str) -> impl Iterator<Item = &OsStr> + use<'_> {
        let arg = self
            .command
            .get_arguments()
            .find(|arg| arg.get_long() == Some(flag));
        let values = arg.and_then(|arg| self.matches.get_raw(arg.get_id().as_str()));
        values.into_iter().flatten()
    }

    /// The arguments of `subcommand` that repeat the flags which `is_wanted` selects. Defaults and variables are left out.
    fn arguments(&self, subcommand: &str, is_wanted: impl Fn(&str) -> bool) -> Vec<OsString> {
        let mut all = vec![self.program.clone(), subcommand.into()];
        let is_given = |arg: &&Arg| {
            self.matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine)
        };
        let is_setting =
            |arg: &&Arg| !matches!(arg.get_action(), ArgAction::Help | ArgAction::Version);
        for arg in self
            .command
            .get_arguments()
            .filter(is_setting)
            .filter(is_given)
        {
            let Some(flag) = arg
                .get_long()
                .filter(|flag| *flag != config_flag::FLAG && is_wanted(flag))
            else {
                continue;
            };
            let switch = |count| vec![OsString::from(format!("--{flag}")); count];
            let with_value = |value| OsString::from_iter([format!("--{flag}=").as_ref(), value]);
            match arg.get_action() {
                ArgAction::SetTrue => all.extend(switch(1)),
                ArgAction::Count => {
                    all.extend(switch(self.matches.get_count(arg.get_id().as_str()).into()))
                }
                _ => all.extend(self.values(flag).map(with_value)),
            }
        }
        all
    }

    /// A server's arguments for a later start, which needs neither its token nor its configuration file.
    pub(crate) fn without_token(&self) -> Vec<OsString> {
        let mut all = self.arguments("server", |flag| flag != "token");
        // `--join` requires the flag.
        all.push("--token=-".into());
        all
    }

    pub(crate) fn plan(&self, command: &Command) -> anyhow::Result<Plan> {
        let (name, address, server) = match command {
            Command::Server(args) => (args.name()?, args.address, Some(args)),
            Command::Agent(args) => (args.name()?, args.address, None),
            _ => bail!("only a server and an agent have a node's process"),
        };
        let address = machine::address(address)?;
        let mut fixed = BTreeMap::from([
            ("name".to_owned(), name.clone()),
            ("address".to_owned(), address.to_string()),
        ]);
        for flag in FIXED_FLAGS {
            let values = self.values(flag).map(|value| value.display().to_string());
            fixed.extend(values.map(|value| (flag.to_owned(), value)));
        }

        let mut arguments = self.arguments("agent", |flag| {
            self.agent
                .get_arguments()
                .any(|arg| arg.get_long() == Some(flag))
                && !matches!(flag, "name" | "address")
                && (server.is_none() || flag != "token")
        });
        // Their defaults could differ by the time of a crash.
        arguments.extend([
            format!("--name={name}").into(),
            format!("--address={address}").into(),
        ]);
        let mut hidden = vec!["NOTIFY_SOCKET", "WATCHDOG_"];
        let confinement = server.map(|args| {
            let api = std::net::SocketAddr::new(address, args.api_port);
            arguments.push(format!("--server=https://{api}").into());
            // A credential provider may use the variables and files of a cloud.
            let has_providers = args.images.image_credential_provider_config.is_some();
            hidden.push("EUSTON_TOKEN");
            hidden.extend((!has_providers).then_some("AWS_"));
            self.confinement(has_providers, args.pods.allow_host_path)
        });
        let node = NodePlan {
            spec: serde_json::to_string(&Spec {
                arguments,
                confinement,
            })?,
            hidden_variables: hidden.into_iter().map(str::to_owned).collect(),
        };
        Ok(Plan {
            version: VERSION,
            fixed,
            needs: None,
            node: server.is_none_or(|args| !args.no_agent).then_some(node),
        })
    }

    fn confinement(&self, has_providers: bool, has_host_paths: bool) -> Confinement {
        let paths = |flag| self.values(flag).map(PathBuf::from);
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let list =
            |name| std::env::split_paths(&variable(name).unwrap_or_default()).collect::<Vec<_>>();
        let in_home = |name| variable("HOME").map(|home| Path::new(&home).join(name));
        let has_literal_token = paths("token").any(|token| !token.is_file());
        let flags = SECRET_FLAGS
            .into_iter()
            .filter(|flag| *flag != "token" || !has_literal_token);
        let mut secret: Vec<_> = flags
            .flat_map(paths)
            .filter(|path| !path.starts_with("s3://"))
            .collect();
        secret.extend(paths(config_flag::FLAG).filter(|_| has_literal_token));
        secret.extend(list("KUBECONFIG").into_iter().chain(in_home(".kube")));
        if !has_providers {
            secret.extend(
                list("AWS_SHARED_CREDENTIALS_FILE")
                    .into_iter()
                    .chain(in_home(".aws")),
            );
        }
        secret.retain(|path| !path.as_os_str().is_empty());
        let of_telemetry = std::env::vars_os().filter_map(|(name, value)| {
            let name = name.to_str()?.strip_prefix("OTEL_EXPORTER_")?;
            (name.ends_with("_CERTIFICATE") || name.ends_with("_KEY")).then(|| value.into())
        });
        let readable = READ_FLAGS.into_iter().flat_map(paths).chain(of_telemetry);
        let readable = readable.chain(["SSL_CERT_FILE", "SSL_CERT_DIR"].into_iter().flat_map(list));
        Confinement {
            secret,
            protected: paths(config_flag::FLAG)
                .chain(std::env::current_exe())
                .collect(),
            readable: readable
                .filter(|path| !path.as_os_str().is_empty())
                .collect(),
            is_open: has_providers || has_host_paths,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn spec(line: &str) -> (Spec, Flags) {
        let arguments: Vec<OsString> = line.split(' ').map(Into::into).collect();
        let flags = Flags::parse(&arguments).unwrap();
        let plan = flags.plan(&Cli::parse_from(&arguments).command).unwrap();
        (
            serde_json::from_str(&plan.node.unwrap().spec).unwrap(),
            flags,
        )
    }

    #[test]
    fn a_servers_node_gets_the_flags_of_a_node_and_no_secret() {
        let node = "--name s1 --address 127.0.0.2 --data-dir /d --node-label a=1,b=2 --node-label c=3 --allow-host-path \
                    --eviction-hard= --workload-metrics=false --log-format json";
        let (spec, flags) = spec(&format!(
            "euston -vv server {node} --api-port 7 --join https://a:1 --token SECRET --config /c.yaml --backup-to /backups"
        ));
        let expect = format!("euston -vv agent {node} --server https://127.0.0.2:7");
        let parsed = Cli::parse_from(&spec.arguments);
        assert_eq!(
            format!("{parsed:?}"),
            format!("{:?}", Cli::parse_from(expect.split(' ')))
        );
        let secret = spec.confinement.unwrap().secret;
        assert_eq!(
            secret[..3],
            ["/d", "/backups", "/c.yaml"].map(PathBuf::from)
        );
        let again = format!("{:?}", Cli::parse_from(flags.without_token()));
        assert!(
            again.contains("/backups") && !again.contains("SECRET") && !again.contains("c.yaml"),
            "{again}"
        );
    }

    #[test]
    fn the_listed_flags_exist() {
        let (_, flags) = spec("euston server --name s1 --address 127.0.0.2");
        for flag in SECRET_FLAGS.iter().chain(&READ_FLAGS).chain(&FIXED_FLAGS) {
            let mut known = flags.command.get_arguments();
            assert!(known.any(|arg| arg.get_long() == Some(flag)), "{flag}");
        }
    }
}
