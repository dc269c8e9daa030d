//! Finds the cluster to connect to: as kubectl does, or else the running `euston dev`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use kube::Client;
use kube::config::{Config, KubeConfigOptions, Kubeconfig};

use crate::common::global::Global;
use crate::common::sessions::{self, Session};
use crate::common::{kubeconfig_file, proxy, retries};

pub(super) const DEFAULT_NAMESPACE: &str = "default";
/// Shorter than the commands' own limits, whose messages cannot name the cause.
const CONNECT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(12);

/// Where a client's configuration comes from.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// One file.
    File(PathBuf),
    /// The files that the environment variable names, merged.
    Environment,
}

/// The inputs of [`choose`].
pub(crate) struct ClusterSources {
    pub(crate) option: Option<PathBuf>,
    pub(crate) variable: Option<OsString>,
    pub(crate) home_file: Option<PathBuf>,
    pub(crate) sessions: Vec<Session>,
}

impl ClusterSources {
    pub(crate) fn look(option: Option<&Path>) -> Self {
        let home = std::env::var_os("HOME").filter(|h| !h.is_empty());
        Self {
            option: option.map(Path::to_path_buf),
            variable: std::env::var_os("KUBECONFIG").filter(|v| !v.is_empty()),
            home_file: home
                .map(|h| Path::new(&h).join(".kube").join("config"))
                .filter(|f| f.is_file()),
            sessions: sessions::folder()
                .map(|f| sessions::running(&f))
                .unwrap_or_default(),
        }
    }
}

/// Picks the configuration: the option, `KUBECONFIG`, `~/.kube/config`, the running `dev`.
pub(crate) fn choose(around: ClusterSources) -> anyhow::Result<Source> {
    if let Some(file) = around.option {
        return Ok(Source::File(file));
    }
    if around.variable.is_some() {
        return Ok(Source::Environment);
    }
    if let Some(file) = around.home_file {
        return Ok(Source::File(file));
    }
    match around.sessions.as_slice() {
        [] => bail!(
            "no cluster found: --kubeconfig and KUBECONFIG are not set, there is no \
             ~/.kube/config, and no `euston dev` runs; start one with `euston dev`"
        ),
        [one] => Ok(Source::File(one.kubeconfig.clone())),
        several => {
            let files: Vec<String> = several
                .iter()
                .map(|s| format!("  --kubeconfig {}", s.kubeconfig.display()))
                .collect();
            bail!(
                "several `euston dev` clusters are running; select one:\n{}",
                files.join("\n")
            )
        }
    }
}

/// What a context of a kubeconfig selects.
#[derive(Clone)]
pub(crate) struct ContextEntry {
    pub(crate) server: Option<String>,
    pub(crate) namespace: String,
}

/// By name.
pub(crate) type Contexts = BTreeMap<String, ContextEntry>;

fn contexts(kubeconfig: &Kubeconfig) -> Contexts {
    // In reverse, because the first entry of a name counts.
    let entries = kubeconfig.contexts.iter().rev().filter_map(|named| {
        let context = named.context.as_ref()?;
        let cluster = kubeconfig
            .clusters
            .iter()
            .find(|one| one.name == context.cluster);
        let entry = ContextEntry {
            server: cluster.and_then(|one| one.cluster.as_ref()?.server.clone()),
            namespace: context
                .namespace
                .as_deref()
                .unwrap_or(DEFAULT_NAMESPACE)
                .to_owned(),
        };
        Some((named.name.clone(), entry))
    });
    entries.collect()
}

/// A client, and how its cluster was selected.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) client: Client,
    /// The URL of the API server.
    pub(crate) server: String,
    /// Empty if it is not known.
    pub(crate) context: String,
    /// Whether a flag or the project named the context.
    is_context_named: bool,
    /// All contexts of its kubeconfig.
    pub(super) contexts: Contexts,
    /// Says that a running `euston dev` was not selected, and how to select it.
    pub(crate) passed_over: Option<String>,
    /// Whether the kubeconfig is that of a running `euston dev`.
    is_dev: bool,
}

impl Connection {
    pub(crate) fn new(client: Client, server: String) -> Self {
        Self {
            client,
            server,
            context: String::new(),
            passed_over: None,
            is_dev: false,
            is_context_named: false,
            contexts: Contexts::new(),
        }
    }

    pub(crate) fn namespace(&self) -> &str {
        self.client.default_namespace()
    }

    /// The context, if a flag or the project named it.
    pub(crate) fn named_context(&self) -> Option<&str> {
        self.is_context_named.then_some(&self.context)
    }
}

impl fmt::Display for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.is_dev, self.context.as_str()) {
            (true, _) => write!(f, "{} (euston dev)", self.server),
            (false, "") => write!(f, "{}", self.server),
            (false, context) => write!(f, "{} (context {context})", self.server),
        }
    }
}

/// Commands call [`super::destination::open`], which chooses the arguments. The kubeconfig decides what is `None`.
///
/// # Errors
/// When there is no cluster, or its configuration cannot be used.
pub(super) async fn open(
    global: &Global,
    context: Option<&str>,
    namespace: Option<&str>,
) -> anyhow::Result<Connection> {
    let around = ClusterSources::look(global.kubeconfig.as_deref());
    let (sessions, variable) = (around.sessions.clone(), around.variable.clone());
    let source = choose(around)?;
    let mut connection = load(&source, context, namespace, None).await?;
    let (file, origin) = match source {
        Source::File(file) => (file, "~/.kube/config"),
        Source::Environment => (variable.unwrap_or_default().into(), "KUBECONFIG"),
    };
    let file = file.canonicalize().ok();
    let is_used = |dev: &Session| file.is_some() && dev.kubeconfig.canonicalize().ok() == file;
    connection.is_dev = sessions.iter().any(is_used);
    if global.kubeconfig.is_none() && context.is_none() {
        connection.passed_over = passed_over(&sessions, &connection.server, origin);
    }
    Ok(connection)
}

fn passed_over(sessions: &[Session], server: &str, origin: &str) -> Option<String> {
    let dev = sessions.first()?;
    sessions.iter().all(|dev| dev.api != server).then(|| {
        format!(
            "{origin} selects {server}, not the running `euston dev`; to use that, pass --kubeconfig {}",
            dev.kubeconfig.display()
        )
    })
}

/// Reads the configuration of a connection again, which a restart of its cluster may have replaced.
///
/// # Errors
/// As [`open`], or if the configuration now leads to another address.
pub(crate) async fn reopen(global: &Global, old: &Connection) -> anyhow::Result<Connection> {
    let (server, namespace) = (&old.server, Some(old.namespace()));
    let new = if old.is_dev {
        let mut sessions = ClusterSources::look(None).sessions.into_iter();
        let dev = sessions.find(|dev| dev.api == *server);
        let dev = dev.with_context(|| format!("no `euston dev` runs at {server}"))?;
        Connection {
            is_dev: true,
            ..load(&Source::File(dev.kubeconfig), None, namespace, None).await?
        }
    } else {
        open(global, Some(&old.context), namespace).await?
    };
    ensure!(
        new.server == *server,
        "the kubeconfig now names {} instead of {server}",
        new.server
    );
    Ok(new)
}

/// A client of another server of the selected cluster, with the same CA and credentials.
pub(crate) async fn other_server(
    global: &Global,
    selected: &Connection,
    url: &str,
) -> anyhow::Result<Client> {
    ensure!(url.starts_with("https://"), "{url} does not use TLS");
    let source = choose(ClusterSources::look(global.kubeconfig.as_deref()))?;
    Ok(load(&source, Some(&selected.context), None, Some(url))
        .await?
        .client)
}

async fn load(
    source: &Source,
    context: Option<&str>,
    namespace: Option<&str>,
    url: Option<&str>,
) -> anyhow::Result<Connection> {
    let (kubeconfig, shown) = match source {
        Source::File(file) => (kubeconfig_file::read(file), file.display().to_string()),
        Source::Environment => (kubeconfig_file::read_environment(), "KUBECONFIG".to_owned()),
    };
    let mut kubeconfig =
        kubeconfig.with_context(|| format!("cannot use the kubeconfig {shown}"))?;
    if let Some(context) = context {
        let known = Vec::from_iter(kubeconfig.contexts.iter().map(|one| one.name.as_str()));
        ensure!(
            known.contains(&context),
            "the kubeconfig {shown} has no context {context:?}, only {known:?}; select one with --context"
        );
        kubeconfig.current_context = Some(context.to_owned());
    }
    let (is_context_named, contexts) = (context.is_some(), contexts(&kubeconfig));
    let context = kubeconfig.current_context.clone().unwrap_or_default();
    let proxy_url = proxy::configured(&kubeconfig);
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default())
        .await
        .with_context(|| format!("cannot use the kubeconfig {shown}"))?;
    if let Some(namespace) = namespace {
        namespace.clone_into(&mut config.default_namespace);
    }
    if let Some(url) = url {
        (config.cluster_url, config.tls_server_name) = (url.parse()?, None);
    }
    config.proxy_url = proxy::choose(proxy_url.as_deref(), &config.cluster_url)
        .with_context(|| format!("cannot use the proxy for the kubeconfig {shown}"))?;
    let url = config
        .cluster_url
        .to_string()
        .trim_end_matches('/')
        .to_owned();
    config.default_retry = false;
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    let client = Client::try_from(config)
        .map(|client| retries::add(client, url.clone()))
        .with_context(|| format!("cannot make a client from the kubeconfig {shown}"))?;
    Ok(Connection {
        context,
        is_context_named,
        contexts,
        ..Connection::new(client, url)
    })
}

/// The CA certificate of a cluster that `euston server` runs, in PEM. Other clusters, including
/// `euston dev`, have no members, join tokens or snapshots.
///
/// # Errors
/// When the cluster is of another type, or does not respond.
pub(crate) async fn ca_of_servers(client: &Client, url: &str) -> anyhow::Result<String> {
    let request = http::Request::get(euston_join::CA_PATH).body(Vec::new())?;
    match client.request_text(request).await {
        Err(kube::Error::Api(status)) if status.code == 404 => bail!(
            "{url} was not started with `euston server`, so it has no members, join tokens or snapshots"
        ),
        answer => answer.with_context(|| format!("cannot read the CA of {url}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nothing() -> ClusterSources {
        ClusterSources {
            option: None,
            variable: None,
            home_file: None,
            sessions: vec![],
        }
    }

    fn session(n: u32) -> Session {
        Session {
            pid: n,
            kubeconfig: format!("/k{n}").into(),
            api: String::new(),
        }
    }

    #[test]
    fn the_most_explicit_choice_wins() {
        let file = |f: &str| Source::File(f.into());
        let home = ClusterSources {
            home_file: Some("/home".into()),
            sessions: vec![session(1)],
            ..nothing()
        };
        assert_eq!(choose(home).unwrap(), file("/home"));
        let variable = ClusterSources {
            variable: Some("/v".into()),
            home_file: Some("/home".into()),
            ..nothing()
        };
        assert_eq!(choose(variable).unwrap(), Source::Environment);
        let option = ClusterSources {
            option: Some("/o".into()),
            variable: Some("/v".into()),
            ..nothing()
        };
        assert_eq!(choose(option).unwrap(), file("/o"));
        let dev = ClusterSources {
            sessions: vec![session(1)],
            ..nothing()
        };
        assert_eq!(choose(dev).unwrap(), file("/k1"));
    }

    #[test]
    fn a_dev_cluster_is_passed_over_only_for_another_address() {
        let dev = Session {
            api: "https://dev".into(),
            ..session(1)
        };
        let note = |sessions: &[Session], server| passed_over(sessions, server, "KUBECONFIG");
        assert_eq!(note(&[], "https://prod"), None);
        assert_eq!(note(&[session(2), dev.clone()], "https://dev"), None);
        let note = note(&[dev], "https://prod").unwrap();
        assert!(note.ends_with("pass --kubeconfig /k1"), "{note}");
    }

    #[test]
    fn without_a_clear_choice_the_error_says_what_to_do() {
        let error = choose(nothing()).unwrap_err().to_string();
        assert!(error.contains("start one with `euston dev`"), "{error}");
        let two = ClusterSources {
            sessions: vec![session(1), session(2)],
            ..nothing()
        };
        let error = choose(two).unwrap_err().to_string();
        assert!(
            error.contains("--kubeconfig /k1") && error.contains("--kubeconfig /k2"),
            "{error}"
        );
    }
}
