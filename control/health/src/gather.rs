//! Queries servers and nodes.
//!
//! A machine that Raft or the heartbeats have given up gets little or no time, so it does not delay the result. Any
//! other gets a few seconds, so that a busy one is not reported as failed.

use std::time::Duration;

use euston_images::Digest;
use euston_machine::describe::sentence;
use euston_management::query;
use futures::future::join_all;
use futures::{StreamExt, stream};
use http::Method;
use tokio::time::{Instant, sleep, timeout};

use crate::facts::{Clock, Images, LOCAL_PATH, Local, Node, NodeReport, Response, Server, Servers};
use crate::local::{self, Sources};

/// Added to [`Sources::read_timeout`] for a query.
const RESPONSE_TIME: Duration = Duration::from_secs(2);
/// Between checks whether Raft still reaches a machine that has not responded.
const SUSPECT_TIME: Duration = Duration::from_millis(400);
/// Enough for a thousand nodes within a second.
const NODES_AT_ONCE: usize = 128;
/// No query of a node begins after this time. Those that timed out until then show the failure.
const NODES_DEADLINE: Duration = Duration::from_secs(6);
const BLOBS_AT_ONCE: usize = 8;
/// For all blobs of a server of an earlier release.
const BLOBS_TIMEOUT: Duration = Duration::from_secs(20);

/// Sets the offset of a clock that was requested at `began`, and has just arrived.
fn measure(clock: &mut Clock, began: Instant) {
    let offset = |wall| euston_clock::Offset::measure(wall, euston_clock::now(), began.elapsed());
    clock.offset = clock.wall.map(offset);
}

impl Sources {
    /// Returns once the server of this name is unreachable, and never for an agent.
    async fn until_unreachable(&self, name: &str) -> String {
        loop {
            sleep(SUSPECT_TIME).await;
            let server = self
                .store
                .members()
                .into_iter()
                .find(|one| one.name == name);
            let statuses = self.store.member_statuses();
            if server.is_some_and(|server| {
                statuses
                    .iter()
                    .any(|one| one.id == server.id && !one.reachable)
            }) {
                return "its peer port is unreachable too".to_owned();
            }
        }
    }

    async fn server(&self, member: raft_store::Member) -> Server {
        let (own, url) = (self.store.status(), member.client_urls.first().cloned());
        let limit = self.read_timeout() + RESPONSE_TIME;
        let began = Instant::now();
        let response = match member.id == own.member_id {
            true => Response::Reported(Box::new(Box::pin(self.local()).await)),
            false => tokio::select! {
                found = query::<Box<Local>>(&self.peers, Method::GET, url.clone(), LOCAL_PATH, limit) => match found {
                    Ok(Some(mut local)) if local.id == member.id => {
                        measure(&mut local.clock, began);
                        Response::Reported(local)
                    }
                    Ok(Some(_)) => Response::Failed("another server has its address".to_owned()),
                    Ok(None) => Response::Outdated(None),
                    Err(error) => Response::Failed(sentence(&error)),
                },
                why = self.until_unreachable(&member.name) => Response::Failed(why),
            },
        };
        let status = self
            .store
            .member_statuses()
            .into_iter()
            .find(|one| one.id == member.id);
        Server {
            id: member.id,
            name: match member.name.as_str() {
                "" if member.id == own.member_id => own.name,
                "" => format!("{:x}", member.id),
                _ => member.name,
            },
            url,
            version: status.and_then(|status| status.version),
            response,
        }
    }

    /// Without `with_peers`, only this one.
    pub(crate) async fn servers(&self, with_peers: bool) -> Servers {
        let (mut members, own) = (self.store.members(), self.store.status().member_id);
        members.retain(|member| with_peers || member.id == own);
        members.sort_by_key(|member| member.id != own);
        let all = join_all(members.into_iter().map(|member| self.server(member))).await;
        let is_lost = |digest: &&String| {
            all.iter()
                .all(|one| one.images().is_some_and(|images| images.lacks(digest)))
        };
        let missing = all
            .first()
            .and_then(Server::images)
            .into_iter()
            .flat_map(|images| &images.digests);
        let lost: Vec<Digest> = missing
            .filter(is_lost)
            .filter_map(|one| one.parse().ok())
            .collect();
        Servers {
            lost_images: (with_peers && !lost.is_empty())
                .then(|| self.images.describe_images(&lost)),
            all,
            is_dev: self.is_dev,
        }
    }

    /// As [`Self::servers`], with the images of outdated servers if the stop of `name` depends on them.
    pub(crate) async fn servers_before_stop(&self, name: &str) -> Servers {
        let first = self.servers(true).await;
        let others = || first.all.iter().filter(|one| one.name != name);
        let outdated =
            Vec::from_iter(others().filter(|one| matches!(one.response, Response::Outdated(_))));
        if outdated.is_empty()
            || others().count() == first.all.len()
            || others().any(|one| one.images().is_some_and(|images| images.missing == 0))
        {
            return first;
        }
        let found = join_all(
            outdated
                .iter()
                .map(|one| timeout(BLOBS_TIMEOUT, self.images_of(one))),
        )
        .await;
        // That may have taken long.
        let mut servers = self.servers(true).await;
        for (old, images) in outdated.iter().zip(found) {
            if let Some(server) = servers.all.iter_mut().find(|one| one.id == old.id)
                && let Response::Outdated(known) = &mut server.response
            {
                *known = images.ok().flatten();
            }
        }
        servers
    }

    async fn images_of(&self, server: &Server) -> Option<Images> {
        let (url, mut missing) = (server.url.as_deref()?, Vec::new());
        let mut copies = stream::iter(self.images.referenced().await.ok()?)
            .map(|digest| async move { (digest, self.images.verify_copy(Some(url), digest).await) })
            .buffer_unordered(BLOBS_AT_ONCE);
        while let Some((digest, size)) = copies.next().await {
            missing.extend(size.ok()?.is_none().then_some(digest));
        }
        Some(local::images(&missing))
    }

    pub(crate) async fn nodes(&self, objects: Vec<k8s_openapi::api::core::v1::Node>) -> Vec<Node> {
        let deadline = Instant::now() + NODES_DEADLINE;
        let nodes = stream::iter(objects).map(|object| async move {
            let mut node = Node {
                object,
                report: None,
            };
            let labels = node.object.metadata.labels.as_ref();
            let is_hollow =
                labels.is_some_and(|labels| labels.contains_key(euston_api::labels::HOLLOW));
            if node.is("Ready")
                && node.version().is_some()
                && !is_hollow
                && Instant::now() < deadline
            {
                node.report = Some(tokio::select! {
                    report = self.node(&node) => report,
                    why = self.until_unreachable(node.name()) => Err(why),
                });
            }
            node
        });
        nodes.buffer_unordered(NODES_AT_ONCE).collect().await
    }

    async fn node(&self, node: &Node) -> Result<NodeReport, String> {
        let url = euston_heartbeat::agent_address(&node.object).map(|at| format!("https://{at}"));
        let limit = self.read_timeout() + RESPONSE_TIME;
        let get = |path| query(&self.peers, Method::GET, url.clone(), path, limit);
        let began = Instant::now();
        let report: Option<NodeReport> = get("/stats/health")
            .await
            .map_err(|error| sentence(&error))?;
        Ok(match report {
            Some(mut report) => {
                measure(&mut report.clock, began);
                report
            }
            // An earlier release. It has responded, so a failure here is not the node's.
            None => get("/stats/traffic")
                .await
                .ok()
                .flatten()
                .unwrap_or_default(),
        })
    }
}
