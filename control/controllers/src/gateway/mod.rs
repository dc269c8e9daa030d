//! Installs the Gateway API, and writes the status of its objects. Nodes translate the same objects themselves, so traffic
//! does not wait for this controller, except for a Gateway's own address.
//!
//! [`status`] and [`addresses`] are pure. See docs/guides/gateway.md.

mod addresses;
pub(crate) mod definitions;
mod install;
pub(crate) mod secrets;
mod status;
pub(crate) mod watch;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use euston_api::gateway::Reservations;
use euston_api::ingress::{GATEWAY_PORTS, read_ports};
use euston_client::{Api, Next, ObjectKey};
use euston_gateway::api::{self, Gateway, Refusal, Resolved, Route, Translation};
use euston_gateway::ingress::{missing_passwords, service_problem};
use euston_gateway::model::{OPEN_SOCKETS, Socket};
use k8s_openapi::api::core::v1::Node;
use kube::api::{DynamicObject, Patch, PatchParams};
use kube::core::ApiResource;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::Shared;
use crate::error::{Attempt, Error, unless_gone};
use crate::run::{Reconcile, run_controller};
use addresses::Addresses;
use secrets::{Fault, SecretChecks};
use status::{GatewayFacts, ListenerFacts, RouteFacts, Serving, Stamp};
use watch::{Kind, View, Watched, Watches};

const WORKERS: usize = 4;
/// Neither the release of an address nor the expiry of a certificate is watched.
const RECHECK_ADDRESS: Duration = Duration::from_secs(5);
const RECHECK_CERTIFICATE: Duration = Duration::from_secs(600);
/// A kind that has not been watchable for this long is installed again.
const REINSTALL: Duration = Duration::from_secs(10);

struct Controller {
    watches: Watches,
    secrets: SecretChecks,
    addresses: Mutex<Addresses>,
}

struct Classes(Arc<Controller>);
struct Gateways(Arc<Controller>);
struct Routes<R>(Arc<Controller>, Kind<R>);

/// Runs the controller until shutdown.
pub(crate) async fn run(shared: Arc<Shared>) {
    if !install::run(&shared).await {
        return;
    }
    let Some(all) = Watches::start(shared.clone()).await else {
        return;
    };
    let controller = Arc::new(Controller {
        watches: all.clone(),
        secrets: SecretChecks::new(shared.clone()),
        addresses: Mutex::default(),
    });
    let mut gateways = all.gateways.all.list();
    gateways.sort_by_key(|gateway| gateway.metadata.creation_timestamp.clone());
    for gateway in gateways {
        controller
            .addresses
            .lock()
            .restore(&gateway, &controller.pool(&gateway));
    }
    let reinstall = shared.shutdown.run_until_cancelled(async {
        loop {
            tokio::time::sleep(REINSTALL).await;
            if all.is_interrupted(REINSTALL) {
                Box::pin(install::run(&shared)).await;
            }
        }
    });
    let (http, grpc) = (
        Routes(controller.clone(), all.http.clone()),
        Routes(controller.clone(), all.grpc.clone()),
    );
    tokio::join!(
        reinstall,
        run_controller(
            "gateway-class",
            all.classes.queue.clone(),
            1,
            &shared,
            Classes(controller.clone())
        ),
        run_controller(
            "gateway",
            all.gateways.queue.clone(),
            WORKERS,
            &shared,
            Gateways(controller)
        ),
        run_controller("http-route", all.http.queue.clone(), WORKERS, &shared, http),
        run_controller("grpc-route", all.grpc.queue.clone(), WORKERS, &shared, grpc),
    );
}

/// `None` if the node is not ready, or has no gateway.
fn serving(node: &Node) -> Option<Serving> {
    let (status, annotations) = (node.status.as_ref()?, node.metadata.annotations.as_ref()?);
    status
        .conditions
        .iter()
        .flatten()
        .find(|one| one.type_ == "Ready" && one.status == "True")?;
    let (http, https) = read_ports(annotations.get(GATEWAY_PORTS)?);
    let others = annotations
        .get(OPEN_SOCKETS)
        .into_iter()
        .flat_map(|list| list.split(','));
    let mut sockets = BTreeSet::from_iter(others.filter_map(|socket| socket.parse().ok()));
    for (standard, port) in [(Socket::HTTP, http), (Socket::HTTPS, https)] {
        sockets.extend(
            port.into_iter()
                .flat_map(|port| [standard, Socket { port, ..standard }]),
        );
    }
    let addresses = status
        .addresses
        .iter()
        .flatten()
        .filter(|address| address.type_ == "InternalIP");
    Some(Serving {
        name: node.metadata.name.clone()?,
        addresses: addresses.map(|address| address.address.clone()).collect(),
        sockets,
        ports: [http, https],
    })
}

impl Controller {
    fn stamp(&self, object: &impl Watched) -> Stamp {
        Stamp {
            generation: object.meta().generation,
            now: crate::clock::Clock.now(),
        }
    }

    fn pool(&self, gateway: &Gateway) -> Vec<ipnet::IpNet> {
        let class = self
            .watches
            .classes
            .all
            .get("", &gateway.spec.gateway_class_name);
        class
            .and_then(|class| api::address_pool(&class).ok())
            .unwrap_or_default()
    }

    fn reservations(&self) -> Reservations {
        Reservations::of(
            self.watches
                .ingress_classes
                .list()
                .iter()
                .map(|class| &**class),
        )
    }

    /// A conflict needs no retry, because the change that caused it queues the object again.
    async fn write<K: Watched>(&self, object: &K, old: &Value, new: Value) -> Result<(), Error> {
        if status::is_current(old, &new) {
            return Ok(());
        }
        let (key, resource) = (ObjectKey::of(object.meta()), ApiResource::erase::<K>(&()));
        let client = self.watches.shared.client.clone();
        let api: Api<DynamicObject> = match key.namespace.is_empty() {
            true => Api::all_with(client, &resource),
            false => Api::namespaced_with(client, &key.namespace, &resource),
        };
        let patch =
            json!({"metadata": {"resourceVersion": object.meta().resource_version}, "status": new});
        let written = api
            .patch_status(&key.name, &PatchParams::default(), &Patch::Merge(patch))
            .await;
        unless_gone(written)
            .map(drop)
            .attempting(|| format!("write the status of {} {key}", resource.kind))
    }

    /// Adds the routes of a kind to the counts of a Gateway's listeners.
    fn count<R: Route + Watched>(
        &self,
        routes: &Kind<R>,
        gateway: &Arc<Resolved>,
        listeners: &mut [ListenerFacts],
    ) {
        let (view, of) = (View(&self.watches, Some(gateway)), &gateway.precedence);
        for route in routes.naming(&watch::reference("Gateway", &of.namespace, &of.name)) {
            let namespace = route.meta().namespace.as_deref().unwrap_or_default();
            let parents = api::attach((R::OF, namespace), route.spec(), &view);
            let attached = parents
                .iter()
                .flat_map(|parent| parent.attachments.iter().flatten());
            for index in BTreeSet::from_iter(attached.map(|one| one.listener)) {
                listeners[index].routes += 1;
            }
        }
    }

    async fn missing(&self, route: &Translation<'_>) -> Result<Option<Refusal>, Error> {
        let services = &self.watches.shared.informers.services;
        let problem = |to| service_problem(to, services.get(&to.namespace, &to.name).as_deref());
        if let Some(problem) = route.services.iter().find_map(problem) {
            return Ok(Some(Refusal::new("BackendNotFound", problem.sentence())));
        }
        let origin = &route.rules.set.origin;
        let Some(auth) = &origin.policy.basic_auth else {
            return Ok(None);
        };
        Ok(self
            .secrets
            .passwords(&origin.precedence.namespace, auth)
            .await?
            .map(|fault| match fault {
                Fault::Missing => {
                    Refusal::new("SecretNotFound", missing_passwords(&auth.secret).sentence())
                }
                Fault::Invalid(why) => Refusal::new("InvalidPasswords", why),
            }))
    }
}

impl Reconcile for Classes {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        if let Some(class) = self
            .0
            .watches
            .classes
            .all
            .get_key(key)
            .filter(|class| class.is_ours())
        {
            let new = status::of_class(&class, self.0.stamp(&*class));
            self.0.write(&*class, &class.status, new).await?;
        }
        Ok(Next::Done)
    }
}

impl Reconcile for Gateways {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let (this, all) = (&self.0, &self.0.watches);
        let gateway = all.gateways.all.get_key(key);
        let Some((gateway, resolved)) = gateway
            .as_ref()
            .and_then(|one| Some((one, Arc::new(all.resolve(one)?))))
        else {
            this.addresses.lock().release(key);
            return Ok(Next::Done);
        };
        let (mut listeners, mut next) = (Vec::new(), Next::Done);
        for listener in &resolved.listeners {
            let mut faults = Vec::new();
            for (namespace, name) in &listener.certificates {
                next = Next::After(RECHECK_CERTIFICATE);
                faults.extend(
                    this.secrets
                        .certificate(namespace, name)
                        .await?
                        .map(|fault| match fault {
                            Fault::Missing => {
                                format!("The Secret {namespace}/{name} does not exist")
                            }
                            Fault::Invalid(why) => why,
                        }),
                );
            }
            listeners.push(ListenerFacts { routes: 0, faults });
        }
        this.count(&all.http, &resolved, &mut listeners);
        this.count(&all.grpc, &resolved, &mut listeners);
        let addresses = this.addresses.lock().assign(gateway, &this.pool(gateway));
        if addresses.is_err() {
            next = Next::After(RECHECK_ADDRESS);
        }
        let mut nodes = Vec::from_iter(
            all.shared
                .informers
                .nodes
                .list()
                .iter()
                .filter_map(|node| serving(node)),
        );
        nodes.sort();
        let facts = GatewayFacts {
            resolved: &resolved,
            addresses,
            nodes: &nodes,
            listeners,
            reservations: &this.reservations(),
        };
        let new = status::of_gateway(gateway, &facts, this.stamp(&**gateway));
        this.write(&**gateway, &gateway.status, new).await?;
        Ok(next)
    }
}

impl<R: Route + Watched> Reconcile for Routes<R> {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let (this, Some(route)) = (&self.0, self.1.all.get_key(key)) else {
            return Ok(Next::Done);
        };
        let translation = api::translate(
            R::OF,
            route.meta(),
            route.spec(),
            &View(&this.watches, None),
        );
        let facts = RouteFacts {
            missing: this.missing(&translation).await?,
            translation: &translation,
            reservations: &this.reservations(),
        };
        let new = status::of_route(route.status(), &facts, this.stamp(&*route));
        this.write(&*route, route.status(), new).await?;
        Ok(Next::Done)
    }
}
