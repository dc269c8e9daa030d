//! Blocks the deletion of a ServiceCIDR while Services use its addresses.

mod plan;

use std::net::IpAddr;
use std::sync::Arc;

use euston_api::labels::FINALIZER_SERVICE_CIDR;
use euston_api::time::whole_seconds;
use euston_client::{Api, Next, ObjectKey, WorkQueue};
use k8s_openapi::api::networking::v1::ServiceCIDR;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::Shared;
use crate::error::{Attempt, Error, unless_gone};
use crate::run::{Reconcile, run_controller};
use plan::Step;

/// There are few of them, and they hardly change.
const WORKERS: usize = 1;
/// The `Ready` condition's reason for a terminating ServiceCIDR that is still in use.
const TERMINATING: &str = "Terminating";

struct Controller(Arc<Shared>);

pub(crate) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    shared.informers.service_cidrs.on_change({
        let queue = queue.clone();
        let networks = shared.informers.service_cidrs.clone();
        move |delta| {
            // A new ServiceCIDR may cover the addresses of a terminating one.
            for network in networks.list().iter().chain(delta.new) {
                queue.add(ObjectKey::of(&network.metadata));
            }
        }
    });
    shared.informers.ip_addresses.on_change({
        let queue = queue.clone();
        let networks = shared.informers.service_cidrs.clone();
        move |delta| {
            if delta.new.is_none() {
                let mut going = networks.list();
                going.retain(|network| network.metadata.deletion_timestamp.is_some());
                for network in going {
                    queue.add(ObjectKey::of(&network.metadata));
                }
            }
        }
    });
    let controller = Controller(shared.clone());
    run_controller("servicecidr", queue, WORKERS, &shared, controller).await;
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.0.informers;
        let Some(network) = informers.service_cidrs.get_key(key) else {
            return Ok(Next::Done);
        };
        let addresses = informers.ip_addresses.list();
        let addresses = addresses
            .iter()
            .filter_map(|address| address.metadata.name.as_deref()?.parse::<IpAddr>().ok());
        let all = informers.service_cidrs.list();
        match plan::step(&network, &all, addresses, self.0.clock.now()) {
            Step::Stay => {}
            Step::Wait(left) => return Ok(Next::After(left)),
            Step::Hold => self.hold(key, &network).await?,
            Step::Protect => self.finalize(key, &network, true).await?,
            Step::Release => self.finalize(key, &network, false).await?,
        }
        Ok(Next::Done)
    }
}

impl Controller {
    fn api(&self) -> Api<ServiceCIDR> {
        Api::all(self.0.client.clone())
    }

    /// Adds or removes the finalizer.
    async fn finalize(
        &self,
        key: &ObjectKey,
        network: &ServiceCIDR,
        protected: bool,
    ) -> Result<(), Error> {
        let mut finalizers = network.metadata.finalizers.clone().unwrap_or_default();
        finalizers.retain(|finalizer| finalizer != FINALIZER_SERVICE_CIDR);
        if protected {
            finalizers.push(FINALIZER_SERVICE_CIDR.to_owned());
        }
        let version = &network.metadata.resource_version;
        let patch = json!({"metadata": {"finalizers": finalizers, "resourceVersion": version}});
        let (patch, options) = (Patch::Merge(patch), PatchParams::default());
        let patched = self.api().patch(&key.name, &options, &patch).await;
        unless_gone(patched)
            .map(drop)
            .attempting(|| format!("change the finalizers of ServiceCIDR {key}"))
    }

    /// Reports in the `Ready` condition why the deletion is blocked.
    async fn hold(&self, key: &ObjectKey, network: &ServiceCIDR) -> Result<(), Error> {
        let conditions = network.status.as_ref().and_then(|s| s.conditions.as_ref());
        let (ready, mut conditions): (Vec<_>, Vec<_>) = conditions
            .into_iter()
            .flatten()
            .cloned()
            .partition(|condition| condition.type_ == "Ready");
        if ready.iter().any(|ready| ready.reason == TERMINATING) {
            return Ok(());
        }
        conditions.push(Condition {
            type_: "Ready".to_owned(),
            status: "False".to_owned(),
            reason: TERMINATING.to_owned(),
            message: "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR".to_owned(),
            last_transition_time: whole_seconds(self.0.clock.now()),
            observed_generation: None,
        });
        let patch = json!({"status": {"conditions": conditions}});
        let (patch, options) = (Patch::Merge(patch), PatchParams::default());
        let patched = self.api().patch_status(&key.name, &options, &patch).await;
        unless_gone(patched)
            .map(drop)
            .attempting(|| format!("change the status of ServiceCIDR {key}"))
    }
}
