//! Writes the contents of volumes and keeps them current.
//!
//! Nearly every pod has a service account token volume, but most HTTP containers open no files. That volume costs an API
//! request, a signature and a dozen files, again for each renewal. So it is written only for containers that can read it,
//! and for HTTP containers shortly after the start or on the first request.

mod manager;
mod tracker;

pub(crate) use manager::{DeferredTokens, VolumeManager, run};

use crate::clock::Clock;
use crate::config::AgentConfig;
use crate::configs::Configs;
use crate::env::Sources;
use crate::env::downward::NodeFields;
use crate::heartbeat::Offline;
use crate::pod::{namespace, spec_of};
use crate::volumes;
use crate::volumes::tokens;
use euston_runtime::disk::on_disk_for;
use euston_sandbox::space::{BLOCK_BYTES, Growth};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{Pod, PodSpec, Volume};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a missing object is awaited before it is reported. It may be created just after the
/// pod: a manifest is applied in order, and a new namespace gets its service account and CA from a
/// controller.
const ARRIVAL: Duration = Duration::from_secs(3);
const ARRIVAL_PAUSE: Duration = Duration::from_millis(100);

/// Volumes up to this size are written without a reservation, so that a namespace without space still gets its tokens.
const UNCOUNTED_BYTES_MAX: u64 = 64 << 10;

/// Volumes of a pod that are written together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Part {
    /// Those with a token, for a container that opens files.
    Tokens,
    /// All others, before the pod's first container. Those with the files of an image never change, and are not among them.
    Others,
}

impl Part {
    const ALL: [Part; 2] = [Part::Tokens, Part::Others];

    /// Whether a volume is one of these.
    pub(crate) fn has(self, volume: &Volume) -> bool {
        let sources = volume
            .projected
            .iter()
            .flat_map(|p| p.sources.iter().flatten());
        let mut tokens = sources.filter_map(|source| source.service_account_token.as_ref());
        tokens.next().is_some() == (self == Self::Tokens)
    }

    fn of(self, spec: &PodSpec) -> Vec<&Volume> {
        let volumes = spec.volumes.iter().flatten();
        let volumes = volumes.filter(|volume| volume.image.is_none());
        volumes.filter(|volume| self.has(volume)).collect()
    }
}

/// What the contents of volumes come from.
pub(crate) struct VolumeSources {
    pub(crate) config: Arc<AgentConfig>,
    pub(crate) configs: Arc<Configs>,
    pub(crate) disks: Arc<volumes::space::Disks>,
    pub(crate) fields: NodeFields,
    pub(crate) offline: Offline,
    pub(crate) clock: Clock,
}

/// The pod's tokens, and how long until one is due.
type Issued = (tokens::Tokens, Option<Duration>);

/// Writes volumes, waiting briefly for their sources. Returns how long until a token is due.
///
/// # Errors
/// A message about what is missing.
pub(crate) async fn write(
    from: &VolumeSources,
    pod: &Pod,
    dir: &Path,
    ip: IpAddr,
    part: Part,
) -> Result<Option<Duration>, String> {
    let began = Instant::now();
    // Tokens are requested once, however often the rest is retried.
    let mut issued = None;
    loop {
        match write_now(from, pod, dir, Some(ip), part, &mut issued).await {
            Ok(due) => return Ok(due),
            Err(_) if began.elapsed() < ARRIVAL => tokio::time::sleep(ARRIVAL_PAUSE).await,
            Err(message) => return Err(message),
        }
    }
}

/// The tokens as they are on disk, for a node that is offline. A missing one is empty until a server issues it: there
/// is no API server to present it to, and the pod should run.
async fn tokens_on_disk(
    wanted: Vec<tokens::TokenProjection>,
    file: impl Fn(&tokens::TokenProjection) -> PathBuf,
) -> Issued {
    let mut found = tokens::Tokens::new();
    for want in wanted {
        let token = tokio::fs::read(file(&want)).await.unwrap_or_default();
        found.insert((want.volume, want.path), token.into());
    }
    let due = (!found.is_empty()).then_some(tokens::RETRY);
    (found, due)
}

/// What writing volumes adds to the files that they have. An estimate if that is small, which needs no I/O.
fn growth(dir: &Path, contents: &[(String, volumes::Content)]) -> Growth {
    let mut growth = Growth::default().overhead();
    for (volume, content) in contents {
        let volumes::Content::Files(files) = content else {
            continue;
        };
        for (path, file) in files {
            let bytes = file.bytes.len() as u64;
            let is_present = || {
                volumes::file(dir, volume, path)
                    .metadata()
                    .is_ok_and(|old| old.len() >= bytes)
            };
            if growth.bytes + bytes + BLOCK_BYTES <= UNCOUNTED_BYTES_MAX || !is_present() {
                growth.bytes += bytes + BLOCK_BYTES;
                growth.files += 1;
            }
        }
    }
    growth
}

/// Writes what is not there or has changed. Returns how long until a token is due. `issued` keeps the tokens for a
/// caller that tries again.
async fn write_now(
    from: &VolumeSources,
    pod: &Pod,
    dir: &Path,
    ip: Option<IpAddr>,
    part: Part,
    issued: &mut Option<Issued>,
) -> Result<Option<Duration>, String> {
    let spec = spec_of(pod);
    let list = part.of(spec);
    if list.is_empty() {
        return Ok(None);
    }
    let keys = volumes::needs(namespace(pod), list.iter().copied());
    let found = try_join_all(keys.into_iter().map(|key| async move {
        let found = from.configs.cached(&key).await?;
        Ok::<_, String>((key, found))
    }))
    .await?;
    let sources: Sources = found.into_iter().collect();
    let file = |want: &tokens::TokenProjection| volumes::file(dir, &want.volume, &want.path);
    if issued.is_none() {
        let wanted = tokens::wanted(list.iter().copied());
        let fresh = tokens::get(&from.config.client, pod, spec, wanted.clone(), file);
        *issued = Some(match from.offline.unless(Box::pin(fresh)).await {
            Some(fresh) => fresh?,
            None => tokens_on_disk(wanted, file).await,
        });
    }
    let (tokens, due) = issued.get_or_insert_default();
    let due = *due;
    let claimed = match part {
        Part::Others => {
            volumes::claims::find(&from.config, &from.disks, from.clock, pod, spec, dir).await?
        }
        Part::Tokens => volumes::claims::Claimed::new(),
    };
    let fields = from.fields.of_pod(pod, ip);
    let allow_host_path = from.config.allow_host_path;
    let contents = list
        .iter()
        .map(|volume| {
            let content =
                volumes::content(volume, &fields, &sources, tokens, &claimed, allow_host_path)?;
            Ok((volume.name.clone(), content))
        })
        .collect::<Result<Vec<_>, String>>()?;
    let _reserved = match growth(dir, &contents) {
        growth if growth.bytes <= UNCOUNTED_BYTES_MAX => None,
        growth => {
            let space = from.disks.of_pods(namespace(pod));
            let reserved = Box::pin(space.reserve(growth)).await;
            Some(reserved.map_err(|error| format!("cannot write the pod's volumes: {error}"))?)
        }
    };
    let dir = dir.to_owned();
    on_disk_for(&volumes::space::tenant(&dir), move || {
        for (name, content) in contents {
            volumes::write(&dir, &name, &content)
                .map_err(|error| format!("cannot write the volume {name:?}: {error}"))?;
        }
        Ok(due)
    })
    .await
    .map_err(|error| error.to_string())?
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn every_volume_is_written_once() {
        let token = json!({"serviceAccountToken": {"path": "token"}});
        let map = json!({"configMap": {"name": "menu"}});
        let check = |volumes: Value, tokens: &[&str], others: &[&str]| {
            let spec = json!({"containers": [], "volumes": volumes});
            let spec: PodSpec = serde_json::from_value(spec).unwrap();
            let names = |part: Part| -> Vec<String> {
                let volumes = part.of(&spec).into_iter();
                volumes.map(|volume| volume.name.clone()).collect()
            };
            assert_eq!(names(Part::Tokens), tokens, "{volumes}");
            assert_eq!(names(Part::Others), others, "{volumes}");
        };
        check(json!([]), &[], &[]);
        check(
            json!([
                {"name": "access", "projected": {"sources": [map, token]}},
                {"name": "work", "emptyDir": {}},
                {"name": "site", "image": {"reference": "site:v1"}},
            ]),
            &["access"],
            &["work"],
        );
        check(
            json!([{"name": "menu", "projected": {"sources": [map]}}]),
            &[],
            &["menu"],
        );
    }
}
