//! Export, import and move of one claim's volume. A failure at any step leaves the data where the volume points.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use euston_api::local_path::{self, Directory, retained_copy};
use euston_api::volumes::{SELECTED_NODE, annotation, is_for};
use euston_apiserver::{ApiServer, MASTERS};
use euston_client::{Api, errors};
use euston_machine::describe;
use euston_tls::HttpsClient;
use euston_volumes::{Status, Summary};
use futures::StreamExt;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use super::nodes::Upload;
use super::placement::is_ready;
use super::{Chunks, Lock, Nodes, PlacementInputs, pods};

/// For the controller to provision the volume of a claim that has none.
const BIND_TIMEOUT: Duration = Duration::from_secs(20);
const BIND_POLL: Duration = Duration::from_millis(100);
/// A tar archive without entries.
const EMPTY_ARCHIVE: [u8; 1024] = [0; 1024];

/// The result of an import or a move.
#[derive(Serialize, Deserialize)]
pub struct Outcome {
    pub volume: String,
    pub node: String,
    #[serde(flatten)]
    pub summary: Summary,
    pub warnings: Vec<String>,
}

#[derive(Clone)]
pub struct Transfers {
    pub(crate) nodes: Nodes,
}

fn is_new(volume: &PersistentVolume) -> bool {
    annotation(&volume.metadata, local_path::STATE) == Some(local_path::NEW)
}

fn directory_of(volume: &PersistentVolume) -> anyhow::Result<Directory> {
    let name = volume.name_any();
    Directory::of(volume)
        .with_context(|| format!("its PersistentVolume {name} is not a local-path volume"))
}

/// The requested node, with a warning if the claim's pods cannot run there; or else the best node other than `except`.
fn destination(
    survey: &PlacementInputs,
    requested: Option<&str>,
    except: Option<&str>,
    warnings: &mut Vec<String>,
) -> anyhow::Result<String> {
    let Some(name) = requested else {
        let chosen = survey.choose(|node| Some(node) != except);
        return chosen.context("no other node is Ready, uncordoned, and allowed for its pods");
    };
    let node = survey.node(name);
    let node = node.with_context(|| format!("there is no node {name:?}"))?;
    ensure!(is_ready(node), "the node {name} is not Ready");
    if !survey.suits(node) {
        warnings.push(format!(
            "the claim's pods cannot be scheduled on {name}: it is cordoned, or excluded by a taint or a node selector"
        ));
    }
    Ok(name.to_owned())
}

impl Transfers {
    /// `peers` has a certificate that nodes accept from a server.
    pub fn new(api: &ApiServer, peers: HttpsClient) -> Self {
        let client = api.client("system:euston:volumes", &[MASTERS]);
        let nodes = Nodes { client, peers };
        Self { nodes }
    }

    pub fn client(&self) -> &Client {
        &self.nodes.client
    }

    pub async fn claim(
        &self,
        namespace: &str,
        name: &str,
    ) -> anyhow::Result<PersistentVolumeClaim> {
        let api = Api::namespaced(self.client().clone(), namespace);
        api.get_opt(name).await?.context("the claim does not exist")
    }

    /// The volume that is bound to the claim.
    pub(crate) async fn volume_of(
        &self,
        claim: &PersistentVolumeClaim,
    ) -> anyhow::Result<Option<PersistentVolume>> {
        let name = claim.spec.as_ref().and_then(|s| s.volume_name.as_deref());
        let Some(name) = name.filter(|name| !name.is_empty()) else {
            return Ok(None);
        };
        let volume = Api::all(self.client().clone()).get_opt(name).await?;
        // A user can write any volume's name into a claim.
        let volume = volume.filter(|volume| is_for(volume, claim));
        let volume =
            volume.with_context(|| format!("it is not bound to the PersistentVolume {name}"));
        volume.map(Some)
    }

    /// The volume's files as a tar archive. If `exclusive`, no pod may use the volume.
    pub async fn export(
        &self,
        volume: &PersistentVolume,
        exclusive: bool,
    ) -> anyhow::Result<Chunks> {
        let directory = directory_of(volume)?;
        match self.nodes.status(&directory).await? {
            Status::Missing if is_new(volume) => {
                Ok(futures::stream::iter([Ok(Bytes::from_static(&EMPTY_ARCHIVE))]).boxed())
            }
            Status::Missing => bail!("its directory on the node {} is missing", directory.node),
            Status::Empty | Status::HasFiles => self.nodes.export(&directory, exclusive).await,
        }
    }

    /// Makes an archive the content of the claim's volume, on `node` if that is given. The pods stop only after the whole
    /// archive has been extracted.
    pub async fn import(
        &self,
        claim: &PersistentVolumeClaim,
        node: Option<&str>,
        replace: bool,
        archive: Chunks,
    ) -> anyhow::Result<Outcome> {
        let (client, mut warnings) = (self.client(), Vec::new());
        let survey = PlacementInputs::read(client, claim).await?;
        let volume = match self.volume_of(claim).await? {
            Some(volume) => volume,
            None => {
                let node = destination(&survey, node, None, &mut Vec::new())?;
                Box::pin(self.provision(claim, &node)).await?
            }
        };
        let source = directory_of(&volume)?;
        let node = match (node, survey.node(&source.node)) {
            (_, Some(present)) if !is_ready(present) => bail!(
                "its node {0} is not Ready. If that is lost, run `kubectl delete node {0}` first",
                source.node
            ),
            (None, Some(_)) => source.node.clone(),
            (node, _) => destination(&survey, node, None, &mut warnings)?,
        };
        let status = match survey.node(&source.node) {
            Some(_) => self.nodes.status(&source).await?,
            None => Status::Missing,
        };
        ensure!(
            replace || status != Status::HasFiles,
            "the volume has files; give --replace to replace them"
        );
        if status != Status::Missing {
            pods::check_restartable(client, claim).await?;
        }
        let target = self.free_directory(&source, &node).await?;
        let upload = self.nodes.upload((&volume, true), target, archive).await?;
        let installed = async {
            let lock = Lock::acquire(client, &volume).await?;
            lock.during(async {
                pods::stop(client, claim).await?;
                self.install(&lock, &volume, &upload, replace).await
            })
            .await
        };
        if let Err(error) = Box::pin(installed).await {
            self.nodes.discard(&upload).await;
            return Err(error);
        }
        if node != source.node {
            let copy = retained_copy(&volume).unwrap_or_default().name_any();
            warnings.push(format!(
                "the previous directory on {} is retained as the PersistentVolume {copy}",
                source.node
            ));
            pods::reschedule(client, claim, &node).await?;
        }
        Ok(Outcome {
            volume: volume.name_any(),
            node,
            summary: upload.summary,
            warnings,
        })
    }

    /// Commits an upload and points the locked volume to it. If that is another directory, the previous one is retained.
    pub(crate) async fn install(
        &self,
        lock: &Lock,
        volume: &PersistentVolume,
        upload: &Upload,
        replace: bool,
    ) -> anyhow::Result<()> {
        // The commit cannot check the lock.
        lock.update(&|_| {}).await?;
        self.nodes.commit(upload, replace).await?;
        if Directory::of(volume).as_ref() != Some(&upload.directory) {
            self.retain(volume).await?;
        }
        lock.update(&|volume| point_to(volume, &upload.directory))
            .await
    }

    /// Moves the claim's volume to `node`, or to the best other node. Its pods are stopped meanwhile.
    pub(super) async fn relocate(
        &self,
        claim: &PersistentVolumeClaim,
        node: Option<&str>,
    ) -> anyhow::Result<Outcome> {
        let (client, mut warnings) = (self.client(), Vec::new());
        let volume = self
            .volume_of(claim)
            .await?
            .context("it has no volume yet")?;
        let (source, survey) = (
            directory_of(&volume)?,
            PlacementInputs::read(client, claim).await?,
        );
        let node = destination(&survey, node, Some(&source.node), &mut warnings)?;
        ensure!(node != source.node, "it is on the node {node} already");
        ensure!(
            self.nodes.status(&source).await? != Status::Missing || is_new(&volume),
            "its directory on the node {} is missing",
            source.node
        );
        let target = self.free_directory(&source, &node).await?;
        pods::check_restartable(client, claim).await?;
        let lock = Lock::acquire(client, &volume).await?;
        let moved = lock.during(async {
            pods::stop(client, claim).await?;
            let archive = self.export(&volume, true).await?;
            let upload = self.nodes.upload((&volume, false), target, archive).await?;
            self.nodes.commit(&upload, false).await?;
            lock.update(&|volume| point_to(volume, &upload.directory))
                .await?;
            if let Err(error) = self.nodes.remove(&source).await {
                let why = describe::sentence(&error);
                warnings.push(format!("the old directory is retained: {why}"));
                self.retain(&volume).await?;
            }
            Ok(upload.summary)
        });
        let summary = moved.await?;
        pods::reschedule(client, claim, &node).await?;
        Ok(Outcome {
            volume: volume.name_any(),
            node,
            summary,
            warnings,
        })
    }

    /// The directory on `node` for a volume that is in `source`. An older copy on another node is never overwritten.
    pub(crate) async fn free_directory(
        &self,
        source: &Directory,
        node: &str,
    ) -> anyhow::Result<Directory> {
        let mut target = source.clone();
        node.clone_into(&mut target.node);
        if target != *source && self.nodes.status(&target).await? != Status::Missing {
            target.handle = format!("pvc-{}", uuid::Uuid::new_v4());
        }
        Ok(target)
    }

    async fn retain(&self, volume: &PersistentVolume) -> anyhow::Result<()> {
        let Some(copy) = retained_copy(volume).map(Box::new) else {
            return Ok(());
        };
        let api: Api<PersistentVolume> = Api::all(self.client().clone());
        match api.create(&PostParams::default(), &copy).await {
            Err(error) if !errors::is_already_exists(&error) => {
                Err(error).context("cannot retain the volume's previous directory")
            }
            _ => Ok(()),
        }
    }

    /// Has a volume provisioned on `node`, as the scheduler does for a claim's first pod.
    async fn provision(
        &self,
        claim: &PersistentVolumeClaim,
        node: &str,
    ) -> anyhow::Result<PersistentVolume> {
        let (namespace, name) = (claim.namespace().unwrap_or_default(), claim.name_any());
        if annotation(&claim.metadata, SELECTED_NODE).is_none() {
            let api: Api<PersistentVolumeClaim> =
                Api::namespaced(self.client().clone(), &namespace);
            let patch = Patch::Merge(json!({"metadata": {"annotations": {SELECTED_NODE: node}}}));
            api.patch(&name, &PatchParams::default(), &patch).await?;
        }
        let deadline = Instant::now() + BIND_TIMEOUT;
        while Instant::now() < deadline {
            let claim = Box::new(self.claim(&namespace, &name).await?);
            if let Some(volume) = self.volume_of(&claim).await? {
                return Ok(volume);
            }
            tokio::time::sleep(BIND_POLL).await;
        }
        bail!("no volume was provisioned for the claim; see its events")
    }
}

/// Makes an existing directory the volume's.
pub(crate) fn point_to(volume: &mut PersistentVolume, directory: &Directory) {
    directory.apply(volume);
    local_path::set_created(volume);
}
