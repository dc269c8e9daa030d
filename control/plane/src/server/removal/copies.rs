//! Has the remaining servers verify their images and data. They fetch what they lack by themselves.

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use euston_data_log::{Service, Subject};
use euston_images::{Digest, Registry};
use euston_machine::describe;
use euston_management::query;
use euston_tls::HttpsClient;
use futures::future::join_all;
use http::Method;
use tokio::sync::watch;

use super::plan::{self, Damage, Obstacle, Server};
use super::protocol::Progress;

pub(super) const VERIFICATION_PATH: &str = "/euston/v1/data-verification";
/// For all checks of a removal, which read every byte of the cluster's data.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

/// What a server stores beside the store.
#[derive(Clone)]
pub(crate) struct Sources {
    pub(crate) data: Service,
    pub(crate) images: Registry,
    /// For other servers.
    pub(crate) peers: HttpsClient,
}

/// The copies that one removal has verified.
pub(super) struct Copies {
    sources: Sources,
    pub(super) progress: watch::Sender<Progress>,
    /// The sizes of intact blobs, by server.
    blobs: HashMap<(u64, Digest), u64>,
    /// By server; `None` for a release that cannot verify its data.
    damage: HashMap<u64, Option<Vec<Damage>>>,
}

impl Copies {
    pub(super) fn new(sources: Sources) -> Self {
        Self {
            sources,
            progress: watch::Sender::default(),
            blobs: HashMap::new(),
            damage: HashMap::new(),
        }
    }

    pub(super) fn report(&self, waiting_for: String) {
        self.progress
            .send_modify(|now| now.waiting_for = Some(waiting_for));
    }

    pub(super) fn warn(&self, warning: String) {
        if !self.progress.borrow().warnings.contains(&warning) {
            self.progress.send_modify(|now| now.warnings.push(warning));
        }
    }

    /// Passes when all of `remaining` have everything that still exists.
    pub(super) async fn check(
        &mut self,
        remaining: &[Server],
        leaving: &Server,
    ) -> Result<(), Obstacle> {
        self.check_images(remaining, leaving, remaining.len())
            .await?;
        self.verify_data(remaining).await?;
        self.check_data(remaining, leaving)
    }

    /// The short check directly before the removal. One copy of a new image suffices, so that pushes cannot delay it forever.
    pub(super) async fn confirm(
        &mut self,
        remaining: &[Server],
        leaving: &Server,
    ) -> Result<(), Obstacle> {
        self.check_images(remaining, leaving, 1).await?;
        self.check_data(remaining, leaving)
    }

    async fn intact_size(&self, server: &Server, digest: Digest) -> io::Result<Option<u64>> {
        let images = &self.sources.images;
        match (self.blobs.get(&(server.id, digest)), server.url.as_deref()) {
            _ if !server.store.is_reachable && server.url.is_some() => {
                Err(io::ErrorKind::HostUnreachable.into())
            }
            (Some(size), _) => Ok(Some(*size)),
            _ if server.is_local => images.verify_copy(None, digest).await,
            (None, None) => Ok(None),
            (None, url) => images.verify_copy(url, digest).await,
        }
    }

    async fn check_images(
        &mut self,
        remaining: &[Server],
        leaving: &Server,
        needed: usize,
    ) -> Result<(), Obstacle> {
        let images = self.sources.images.clone();
        let referenced = images.referenced().await;
        let referenced = referenced.map_err(|error| Obstacle::Wait(error.to_string()))?;
        let (total, is_first_pass) = (referenced.len(), self.blobs.is_empty());
        let mut lacking = vec![(0, 0); remaining.len()];
        let (mut lost, mut endangered) = (Vec::new(), Vec::new());
        for (done, digest) in referenced.into_iter().enumerate() {
            if is_first_pass {
                self.report(format!("{done} of {total} image blobs are verified"));
            }
            let responses =
                join_all(remaining.iter().map(|one| self.intact_size(one, digest))).await;
            let mut sizes = Vec::new();
            for (server, response) in remaining.iter().zip(responses) {
                let failed = |why| {
                    Obstacle::Wait(format!(
                        "{} cannot verify its images yet: {why}",
                        server.name
                    ))
                };
                let size = response.map_err(failed)?;
                self.blobs
                    .extend(size.map(|size| ((server.id, digest), size)));
                sizes.push(size);
            }
            if sizes.iter().flatten().count() >= needed {
                continue;
            }
            let mut size = sizes.iter().find_map(|size| *size);
            if size.is_none() {
                match self.intact_size(leaving, digest).await {
                    Ok(None) => lost.push(digest),
                    Ok(found) => size = found,
                    Err(_) => endangered.push(digest),
                }
            }
            for ((blobs, bytes), own) in lacking.iter_mut().zip(sizes) {
                if let (Some(size), None) = (size, own) {
                    *blobs += 1;
                    *bytes += size;
                }
            }
        }
        if !endangered.is_empty() {
            let remedy = "push or delete each image";
            return Err(last_copy(
                leaving,
                &images.describe_images(&endangered),
                remedy,
            ));
        }
        if !lost.is_empty() {
            self.warn(format!(
                "no running server has an intact copy of {}",
                images.describe_images(&lost)
            ));
        }
        let lacking = remaining
            .iter()
            .zip(lacking)
            .filter(|(_, (blobs, _))| *blobs > 0);
        let lacking = Vec::from_iter(lacking.map(|(server, (blobs, bytes))| {
            format!(
                "{} lacks {blobs} of {total} image blobs ({})",
                server.name,
                describe::size(bytes)
            )
        }));
        match lacking.is_empty() {
            true => Ok(()),
            false => Err(Obstacle::Wait(lacking.join("; "))),
        }
    }

    /// One server at a time, so that the others' disks stay fast.
    async fn verify_data(&mut self, remaining: &[Server]) -> Result<(), Obstacle> {
        for Server {
            id,
            name,
            is_local,
            url,
            ..
        } in remaining
        {
            let Sources { data, peers, .. } = &self.sources;
            if !data.is_created() || self.damage.contains_key(id) {
                continue;
            }
            self.report(format!(
                "{name} is verifying its databases, blobs and events"
            ));
            let found = match is_local {
                true => verify_local(data).await.map(Some),
                false => {
                    query(
                        peers,
                        Method::POST,
                        url.clone(),
                        VERIFICATION_PATH,
                        CHECK_TIMEOUT,
                    )
                    .await
                }
            };
            let found = found.map_err(|why| {
                Obstacle::Wait(format!(
                    "{name} cannot verify its data yet: {}",
                    describe::sentence(&why)
                ))
            })?;
            if found.is_none() {
                self.warn(format!(
                    "{name} runs an earlier release, which cannot verify its databases"
                ));
            }
            self.damage.insert(*id, found);
        }
        Ok(())
    }

    fn check_data(&mut self, remaining: &[Server], leaving: &Server) -> Result<(), Obstacle> {
        if !self.sources.data.is_created() {
            return Ok(());
        }
        let mut reports = Vec::new();
        for server in remaining {
            let unverified =
                || Obstacle::Wait(format!("{} has not verified its data", server.name));
            reports.extend(
                self.damage
                    .get(&server.id)
                    .ok_or_else(unverified)?
                    .as_deref(),
            );
        }
        let endangered = Vec::from_iter(plan::endangered(&reports)).join(", ");
        if endangered.is_empty() {
            return Ok(());
        }
        self.damage.clear();
        Err(last_copy(
            leaving,
            &endangered,
            "import or delete each database",
        ))
    }
}

fn last_copy(leaving: &Server, what: &str, remedy: &str) -> Obstacle {
    Obstacle::Refuse(format!(
        "{} may have the last intact copy of {what}; start and upgrade all servers, {remedy}, or use --accept-data-loss",
        leaving.name
    ))
}

/// Reads and repairs all of this server's data, and returns the damage that is left.
pub(super) async fn verify_local(data: &Service) -> anyhow::Result<Vec<Damage>> {
    let found = Box::pin(data.verify())
        .await?
        .into_iter()
        .map(|damage| Damage {
            subject: match damage.subject {
                Subject::Database(name) => format!("the database {name}"),
                _ => "queued events".to_owned(),
            },
            is_lost: damage.is_lost,
        });
    Ok(found.collect())
}
