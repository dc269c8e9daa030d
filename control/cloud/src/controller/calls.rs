//! The slow operations, which run beside the controller's rounds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::{Instant, sleep};

use crate::api::Cluster;
use crate::load::Reading;
use crate::nodes;
use crate::pool::NodePool;
use crate::provider::{CALL_TIMEOUT, CloudProvider, Error, Instance, NewInstance, timed};

/// For the node of a deleted instance to stop being Ready. Then the deletion is repeated.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);
const SHUTDOWN_POLL: Duration = Duration::from_millis(500);
const SAMPLES_AT_ONCE: usize = 32;

/// The result of an operation.
pub(super) enum Done {
    Listed(Result<Vec<Instance>, Error>),
    Sampled(Vec<Reading>),
    Created(String, Result<Instance, Error>),
    Deleted(String, Result<(), Error>),
}

#[derive(Clone)]
pub(super) struct Calls {
    pub(super) api: Arc<dyn Cluster>,
    pub(super) provider: Arc<dyn CloudProvider>,
    pub(super) cluster: Arc<str>,
}

impl Calls {
    /// Instances of other clusters are dropped here, whatever the provider returns.
    pub(super) async fn list(self) -> Done {
        let mut listed = timed(self.provider.list(&self.cluster)).await;
        if let Ok(instances) = &mut listed {
            instances.retain(|instance| *instance.cluster == *self.cluster);
        }
        Done::Listed(listed)
    }

    /// Samples nodes, each given with its allocatable millicores and whether its pods are needed.
    pub(super) async fn sample(self, nodes: Vec<(String, i64, bool)>) -> Done {
        let readings = stream::iter(nodes).map(|(node, cpu_milli, with_pods)| {
            let api = self.api.clone();
            async move {
                let sample = api.sample(&node, with_pods).await.ok()?;
                Some((node, cpu_milli, api.now(), sample))
            }
        });
        let readings: Vec<_> = readings.buffer_unordered(SAMPLES_AT_ONCE).collect().await;
        Done::Sampled(readings.into_iter().flatten().collect())
    }

    pub(super) fn create(
        self,
        pool: &NodePool,
        name: &str,
        join_timeout: Duration,
    ) -> impl Future<Output = Done> + use<> {
        let mut new = NewInstance {
            name: name.to_owned(),
            pool: pool.name().to_owned(),
            instance_type: pool.spec.instance_type.clone(),
            labels: pool.spec.labels.clone(),
            agent_args: vec![
                format!("--name={name}"),
                "--cloud-provider=external".to_owned(),
            ],
            token: String::new(),
        };
        let capacity = pool.spec.capacity().into_iter();
        new.agent_args.extend(
            capacity.map(|(resource, amount)| format!("--node-capacity={resource}={}", amount.0)),
        );
        async move {
            let created = async {
                let issued = self
                    .api
                    .issue_token(&new.name, join_timeout.saturating_add(CALL_TIMEOUT))
                    .await;
                let (token, servers) = issued.map_err(Error::transient)?;
                new.token = token;
                new.agent_args
                    .push(format!("--server={}", servers.join(",")));
                let instance = timed(self.provider.create(&self.cluster, &new)).await?;
                match instance.name == new.name && *instance.cluster == *self.cluster {
                    true => Ok(instance),
                    false => Err(Error::invalid(
                        "the provider returned an instance with another name or cluster",
                    )),
                }
            };
            let created = created.await;
            Done::Created(new.name, created)
        }
    }

    /// Deletes the instances of a machine, and its Node once that has stopped. An orphan must have no Node. The provider is
    /// never called for a machine with a volume: the deletion fails, unless no instance `is_listed` as running.
    pub(super) async fn delete(
        self,
        name: String,
        provider_ids: BTreeSet<String>,
        is_orphan: bool,
        is_listed: bool,
    ) -> Done {
        let deleted = async {
            let node = || async { self.api.node(&name).await.map_err(Error::transient) };
            self.api
                .revoke_tokens(&name)
                .await
                .map_err(Error::transient)?;
            if is_orphan && node().await?.is_some() {
                return Err(Error::transient("it has joined the cluster"));
            }
            let volume = self.api.volume_on(&name).await.map_err(Error::transient)?;
            if let Some(volume) = volume.as_ref().filter(|_| is_listed) {
                let why = format!("it holds the PersistentVolume {volume}");
                return Err(Error::transient(why));
            }
            for id in provider_ids.iter().filter(|_| volume.is_none()) {
                timed(self.provider.delete(&self.cluster, id)).await?;
            }
            // An agent that still runs would register again.
            let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
            while node().await?.is_some_and(|node| nodes::is_ready(&node)) {
                if Instant::now() >= deadline {
                    return Err(Error::transient("its node is still Ready"));
                }
                sleep(SHUTDOWN_POLL).await;
            }
            self.api.delete_node(&name).await.map_err(Error::transient)
        };
        let deleted = deleted.await;
        Done::Deleted(name, deleted)
    }
}
