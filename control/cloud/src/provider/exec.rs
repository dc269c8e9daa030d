//! A provider that runs the operator's program once for each call: a JSON request on stdin, a JSON response on stdout.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use async_trait::async_trait;
use euston_api::names;
use rustix::process::{Pid, Signal, kill_process_group};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

use super::{CloudProvider, Error, Ingress, Instance, LoadBalancer, NewInstance};

/// The version of the protocol, in every request and response.
const API_VERSION: &str = "exec.cloud.euston.dev/v1";
/// Enough for a list of about 40,000 instances.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;
/// The end of stderr that an error quotes.
const STDERR_BYTES_MAX: usize = 512;
const PROVIDER_ID_BYTES_MAX: usize = 256;
const DEREGISTRATION_DELAY: Duration = Duration::from_secs(30);
/// The limit of AWS's target groups.
const DEREGISTRATION_DELAY_MAX: Duration = Duration::from_secs(3600);

/// The `exec` section of the cloud configuration.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ExecConfig {
    /// The absolute path of the program.
    pub command: PathBuf,
    /// Its arguments, the same for every call.
    #[serde(default)]
    pub args: Vec<String>,
    /// Whether it implements the load balancer operations.
    #[serde(default)]
    pub load_balancers: bool,
    /// See [`CloudProvider::deregistration_delay`]. 30 s by default.
    #[serde(default, deserialize_with = "delay")]
    pub deregistration_delay: Option<Duration>,
    /// Passed to it in every request.
    #[serde(default)]
    pub config: Value,
}

fn delay<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Duration>, D::Error> {
    let nanos = euston_api::duration::parse(&String::deserialize(input)?).ok();
    let delay = nanos.and_then(|nanos| u64::try_from(nanos).ok().map(Duration::from_nanos));
    let delay = delay.filter(|delay| *delay <= DEREGISTRATION_DELAY_MAX);
    delay
        .map(Some)
        .ok_or_else(|| D::Error::custom("deregistrationDelay: expected a duration from 0s to 1h"))
}

/// See the module.
pub struct Exec(ExecConfig);

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Response {
    api_version: String,
    error: Option<Error>,
    warning: Option<String>,
    pub(crate) instance: Option<Instance>,
    pub(crate) instances: Option<Vec<Instance>>,
    ingress: Option<Vec<Ingress>>,
}

/// Kills a program and its children when its call ends or is cancelled.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

impl Exec {
    /// Checks the configuration.
    ///
    /// # Errors
    /// If the command is not the absolute path of an executable file.
    pub fn new(config: ExecConfig) -> Result<Self, Error> {
        let file = std::fs::metadata(&config.command);
        let runs = file.is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
        if !(runs && config.command.is_absolute()) {
            let command = config.command.display();
            return Err(Error::invalid(format!(
                "{command} is not the absolute path of an executable file"
            )));
        }
        Ok(Self(config))
    }

    async fn call(
        &self,
        operation: &str,
        cluster: &str,
        mut request: Value,
    ) -> Result<Response, Error> {
        request["apiVersion"] = API_VERSION.into();
        request["operation"] = operation.into();
        request["cluster"] = cluster.into();
        request["config"] = self.0.config.clone();
        let program = self.0.command.display();
        let failed = |why: String| Error::transient(format!("{program} {why}"));
        let mut child = Command::new(&self.0.command)
            .args(&self.0.args)
            .env_remove("EUSTON_TOKEN")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()
            .map_err(|error| failed(format!("cannot be started: {error}")))?;
        let mut group = ProcessGroup(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
        let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (Some(mut stdin), Some(stdout), Some(stderr)) = pipes else {
            return Err(failed("has no standard streams".into()));
        };
        let write = async move {
            // A program that does not read its request is judged by its response.
            let _ = stdin.write_all(request.to_string().as_bytes()).await;
            Ok(())
        };
        let read = async {
            let mut response = Vec::new();
            stdout
                .take(RESPONSE_BYTES_MAX + 1)
                .read_to_end(&mut response)
                .await?;
            match response.len() as u64 > RESPONSE_BYTES_MAX {
                true => Err(std::io::Error::other("the response exceeds 16 MiB")),
                false => Ok(response),
            }
        };
        let ((), response, stderr) = tokio::try_join!(write, read, tail(stderr))
            .map_err(|error| failed(format!("cannot be read: {error}")))?;
        let status = child
            .wait()
            .await
            .map_err(|error| failed(error.to_string()))?;
        // The group's ID may be reused from now on.
        group.0 = None;
        match decode(&response) {
            Ok(Response {
                error: Some(error), ..
            }) => Err(error),
            _ if !status.success() => Err(failed(format!("failed ({status}): {stderr}"))),
            Err(why) => Err(failed(format!("returned an invalid response: {why}"))),
            Ok(response) => {
                if let Some(warning) = &response.warning {
                    let warning: String = warning.chars().take(STDERR_BYTES_MAX).collect();
                    tracing::warn!(?warning, operation, "the cloud provider returned a warning");
                }
                Ok(response)
            }
        }
    }
}

/// Reads a stream to its end, and returns the last bytes.
async fn tail(mut stream: impl AsyncRead + Unpin) -> std::io::Result<String> {
    let (mut last, mut chunk) = (Vec::new(), vec![0; 4096]);
    loop {
        let length = stream.read(&mut chunk).await?;
        if length == 0 {
            return Ok(String::from_utf8_lossy(&last).trim().to_owned());
        }
        last.extend_from_slice(&chunk[..length]);
        last.drain(..last.len().saturating_sub(STDERR_BYTES_MAX));
    }
}

/// Decodes a response, and checks the values that end up in API objects.
pub(crate) fn decode(bytes: &[u8]) -> Result<Response, String> {
    let response: Response = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    if response.api_version != API_VERSION {
        return Err(format!("apiVersion: expected {API_VERSION}"));
    }
    for instance in response
        .instances
        .iter()
        .flatten()
        .chain(&response.instance)
    {
        let id = &instance.provider_id;
        if id.is_empty() || id.len() > PROVIDER_ID_BYTES_MAX {
            return Err(format!(
                "providerID: expected 1 to {PROVIDER_ID_BYTES_MAX} bytes"
            ));
        }
        let labels = [
            ("region", &instance.region),
            ("zone", &instance.zone),
            ("instanceType", &instance.instance_type),
        ];
        for (field, value) in labels {
            if let Some(problem) = names::label_value(value.as_deref().unwrap_or_default()).first()
            {
                return Err(format!("{field} of {id}: {problem}"));
            }
        }
        if instance.pool.is_some()
            && let Some(problem) = names::dns1123_label(&instance.name).first()
        {
            return Err(format!("name of {id}: {problem}"));
        }
    }
    Ok(response)
}

fn missing(field: &str) -> Error {
    Error::transient(format!("the provider's response has no field {field:?}"))
}

#[async_trait]
impl CloudProvider for Exec {
    async fn create(&self, cluster: &str, instance: &NewInstance) -> Result<Instance, Error> {
        let request = json!({"instance": instance});
        let response = self.call("createInstance", cluster, request).await?;
        response.instance.ok_or_else(|| missing("instance"))
    }

    async fn list(&self, cluster: &str) -> Result<Vec<Instance>, Error> {
        let response = self.call("listInstances", cluster, json!({})).await?;
        response.instances.ok_or_else(|| missing("instances"))
    }

    async fn delete(&self, cluster: &str, provider_id: &str) -> Result<(), Error> {
        let request = json!({"providerID": provider_id});
        self.call("deleteInstance", cluster, request)
            .await
            .map(drop)
    }

    fn deregistration_delay(&self) -> Duration {
        self.0.deregistration_delay.unwrap_or(DEREGISTRATION_DELAY)
    }

    fn has_load_balancers(&self) -> bool {
        self.0.load_balancers
    }

    async fn ensure_load_balancer(
        &self,
        cluster: &str,
        balancer: &LoadBalancer,
    ) -> Result<Vec<Ingress>, Error> {
        let request = json!({"loadBalancer": balancer});
        let response = self.call("ensureLoadBalancer", cluster, request).await?;
        response.ingress.ok_or_else(|| missing("ingress"))
    }

    async fn delete_load_balancer(&self, cluster: &str, name: &str) -> Result<(), Error> {
        let request = json!({"name": name});
        self.call("deleteLoadBalancer", cluster, request)
            .await
            .map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::provider::ErrorCode;

    fn shell(script: &str) -> Exec {
        let script = script.replace("{V1", &format!(r#"{{"apiVersion": "{API_VERSION}""#));
        let config =
            json!({"command": "/bin/sh", "args": ["-c", script], "config": {"region": "r"}});
        Exec::new(serde_json::from_value(config).unwrap()).unwrap()
    }

    #[test]
    fn the_deregistration_delay_is_bounded() {
        for (text, expect) in [("5m", Some(300)), ("-1s", None), ("2h", None), ("5", None)] {
            let config = json!({"command": "/bin/sh", "deregistrationDelay": text});
            let exec = serde_json::from_value(config).ok().map(Exec);
            let seconds = exec.map(|exec| exec.deregistration_delay().as_secs());
            assert_eq!(seconds, expect, "{text}");
        }
    }

    #[tokio::test]
    async fn a_faulty_program_is_an_error_and_never_an_empty_list() {
        for (script, expect) in [
            ("true", "invalid response: EOF"),
            ("echo '{V1}'", "no field \"instances\""),
            (
                r#"echo '{"apiVersion": "v2", "instances": []}'"#,
                "apiVersion: expected",
            ),
            (
                r#"echo '{V1, "instances": []}'; echo expired >&2; exit 3"#,
                "3): expired",
            ),
            (
                r#"echo '{V1, "instances": [{"providerID": "", "cluster": "c", "name": "n"}]}'"#,
                "providerID",
            ),
            (
                r#"echo '{V1, "instances": [{"providerID": "i", "cluster": "c", "name": "n", "zone": "a b"}]}'"#,
                "zone of i",
            ),
            ("yes", "exceeds 16 MiB"),
        ] {
            let error = shell(script).list("c").await.unwrap_err();
            assert_eq!(error.code, ErrorCode::Transient);
            assert!(error.message.contains(expect), "{script}: {error}");
        }
    }

    #[tokio::test]
    async fn the_request_is_on_stdin_and_the_error_code_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("request");
        let error = r#"{V1, "error": {"code": "Invalid", "message": "no"}}"#;
        let program = shell(&format!(
            "cat > '{}'; echo '{error}'; exit 1",
            file.display()
        ));
        assert_eq!(
            program.delete("c", "$(id)").await,
            Err(Error::invalid("no"))
        );
        let request: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        let expect = json!({"apiVersion": API_VERSION, "operation": "deleteInstance", "cluster": "c",
            "config": {"region": "r"}, "providerID": "$(id)"});
        assert_eq!(request, expect);
    }
}
