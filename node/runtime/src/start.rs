//! Starts an application: the one entry point for pods and warm standbys.

use crate::annotations::Limits;
use crate::application::{Application, OpenPorts, Parts};
use crate::backends::Backends;
use crate::capabilities::Confinement;
use crate::config::{ContainerConfig, Process, Resources, Role};
use crate::deliveries::EventPaths;
use crate::error::StartError;
use crate::first_calls::Recorder;
use crate::host::bucket_client::{Calls, Dial};
use crate::host::hints::Hints;
use crate::host::messaging;
use crate::host::outbound::Outbound;
use crate::host::resources::{self, PodResources};
use crate::host::trust::Trust;
use crate::listener::{Listener, ResponseTimeouts};
use crate::plan::ComponentPlan;
use crate::triggers::connection::Connections;
use crate::triggers::cron::Schedules;
use crate::triggers::{self, Components};
use crate::{spin, standalone};
use euston_data_node::Manager;
use euston_events_node::Links;
use euston_interfaces::{Provider, uses};
use euston_network::PodNet;
use euston_network::traffic::Workload;
use euston_sandbox::{
    ContainerSpec, Entry, Extensions, Image, Input, Queue, ResidentSpec, Runtime, SharedEnv,
};
use euston_shares::{Pool, Tenant};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

/// Requests that one HTTP container may have in flight. CPU time, memory or sandboxes usually run out first.
const REQUESTS_MAX: usize = 16_384;
/// Event streams and the like that it may keep open beside them, if the node has the sandboxes.
const STREAMS_MAX: usize = 16_384;
/// With a pod's own concurrency limit, the queue holds this many requests per concurrent one, as in
/// Knative. It also has a minimum, because every node of a large cluster may send a request, and a burst should fit.
const QUEUED_PER_REQUEST: usize = 10;
const QUEUED_MIN: usize = 1_000;

/// Starts the applications of one node.
pub struct ContainerRuntime {
    sandboxes: Runtime,
    net: Arc<PodNet>,
    key_value: Arc<Calls>,
    data: Manager,
    messaging: Arc<messaging::Client>,
    queued_messages: Pool,
}

impl ContainerRuntime {
    /// `client` reaches the cluster's key-value buckets, `data` its replicated data, and `links` the subscribers of messages.
    pub fn new(
        sandboxes: Runtime,
        net: Arc<PodNet>,
        client: kube::Client,
        data: Manager,
        links: &Links,
    ) -> Self {
        Self {
            sandboxes,
            net,
            key_value: Calls::new(client),
            data,
            messaging: messaging::Client::new(links),
            queued_messages: Pool::new(triggers::messaging::NODE_QUEUE_BYTES_MAX),
        }
    }

    /// Lets reads of buckets use links to the servers.
    #[doc(hidden)]
    pub fn use_bucket_links(&self, dial: Dial) {
        self.key_value.use_links(dial);
    }

    /// Starts an application. A command runs immediately; other components run when a trigger fires.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start<'a>(
        &'a self,
        config: ContainerConfig<'a>,
    ) -> BoxFuture<'a, Result<Application, StartError>> {
        // Boxed, to keep the futures of thousands of waiting containers small.
        Box::pin(self.start_unboxed(config))
    }

    async fn start_unboxed(&self, config: ContainerConfig<'_>) -> Result<Application, StartError> {
        let (image, ip) = (config.image, config.caller.ip);
        let (confinement, process) = (config.confinement, config.process);
        // The policy may have changed while the container waited for its configuration.
        if let Some(why) = confinement.violation() {
            return Err(StartError::Forbidden(why));
        }
        let workload = Workload::of_pod(&config.pod.metadata);
        let [namespace, _, name] = workload.parts();
        let tenant = Tenant::application(namespace, name);
        let (mounts, output) = (config.mounts, config.output);
        let resources = PodResources {
            pod: config.pod,
            allowed: confinement.allowed(),
            network: Arc::new(Outbound {
                net: self.net.clone(),
                caller: config.caller,
                permission: config.permission.clone(),
                trust: Trust::new(&self.net, mounts.clone(), &process.env, output.clone()),
                hints: Hints::new(output.clone()),
                upgrades: Arc::default(),
            }),
            mounts,
            output,
            key_value: &self.key_value,
            messaging: &self.messaging,
            data_log: self.data.log(),
            replicated_sqlite: &self.data,
            has_local_data: false.into(),
            has_sqlite: false.into(),
            bindings: resources::bindings(config.pod)?,
            is_supplied: config.is_supplied,
            buckets: OnceLock::new(),
            pools: OnceLock::new(),
        };
        let mut plan = match &image.manifest {
            Some(app) => spin::plan(app, image, &process, &confinement, &resources).await?,
            None => standalone::plan(image, process, config.opens_files, &resources)?,
        };
        let recorder = Recorder::new(&self.net, &config.pod.metadata);
        let event_paths =
            EventPaths::of(&config.pod.metadata).map_err(|why| StartError::Config(why.into()))?;
        let subscription = triggers::messaging::plan(image, config.name, &resources, &recorder)?;
        if plan.components.is_empty() {
            plan.components.push(without_code());
        }
        let common = CommonSpec {
            entry: if image.is_command() {
                Entry::Command
            } else {
                Entry::Http
            },
            work_dir: config.work_dir,
            resources: config.resources,
            limits: config.limits,
            input: config.input,
            activity_tag: config.activity_tag,
        };
        let ids: Vec<_> = plan.components.iter().map(|one| one.id.clone()).collect();
        let mounts = plan.components[0].backends.mounts.clone();
        let specs = plan.components.into_iter();
        let specs = specs.map(|one| common.spec(one, &resources)).collect();
        let mut resident = ResidentSpec::default();
        resident.workers = config.limits.workers;
        if let Role::Pod { ports, .. } = &config.role {
            resident.port = ports.first().copied().unwrap_or(resident.port);
        }
        let container = self
            .sandboxes
            .for_tenant(&tenant)
            .start_resident(specs, resident)?;

        let components: Components = ids.into_iter().zip(container.components()).collect();
        let tasks = Connections::start(plan.tasks, &components, &resources.output, &recorder);
        let timeout = config.limits.requests.timeout;
        let schedules = Schedules::new(
            plan.cron,
            &components,
            timeout,
            &resources.output,
            &recorder,
        );
        let handler = components.values().next().cloned();
        if let Some(dispatcher) = &plan.dispatcher {
            dispatcher.attach(components);
        }
        let (mut listener, mut ports) = (None, None);
        // Also without an HTTP trigger: probes use the routes that the host serves itself.
        if common.entry == Entry::Http {
            let timeouts = ResponseTimeouts {
                request: timeout,
                start: config.limits.requests.start,
                silence: config.limits.requests.silence,
            };
            let new = Listener::new(
                container.clone(),
                plan.dispatcher,
                config.permission,
                timeouts,
                event_paths,
                recorder,
            );
            let new = new
                .with_site(image.site.clone())
                .with_upgrades(&resources.network.upgrades);
            let (new, open) = self.expose(new, config.role, ip, plan.port, &confinement)?;
            (listener, ports) = (Some(new), open);
        }
        let at_once = config.limits.requests.at_once;
        let subscriber = (subscription.zip(handler)).map(|(plan, handler)| {
            plan.start(handler, at_once, (self.queued_messages.clone(), tenant))
        });
        Ok(Application(Arc::new(Parts {
            container,
            confinement,
            mounts,
            listener,
            ports,
            is_replicated: resources.is_replicated(),
            has_sqlite: resources.has_sqlite.load(Ordering::Relaxed),
            schedules,
            subscriber,
            triggers: tasks,
        })))
    }

    /// Opens a pod's ports, or subjects a standby to policy changes.
    fn expose(
        &self,
        listener: Listener,
        role: Role,
        ip: IpAddr,
        extra_port: Option<u16>,
        confinement: &Confinement,
    ) -> Result<(Arc<Listener>, Option<OpenPorts>), StartError> {
        match role {
            Role::Pod {
                mut ports,
                on_no_memory,
            } => {
                ports.extend(extra_port.filter(|port| !ports.contains(port)));
                let listener = Arc::new(listener.on_no_memory(on_no_memory));
                let open = OpenPorts::open(&self.net, ip, &ports, &listener)?;
                Ok((listener, Some(open)))
            }
            Role::Standby => {
                let listener = Arc::new(listener.for_standby());
                confinement.watch_standby(listener.clone());
                Ok((listener, None))
            }
        }
    }
}

/// The placeholder for an application whose responses are all static. A container needs at least one component.
fn without_code() -> ComponentPlan {
    ComponentPlan {
        id: String::new(),
        image: Arc::new(Image::empty()),
        process: Process {
            args: Vec::new(),
            env: Vec::new(),
            shared_env: SharedEnv::default(),
            settings: Arc::new(BTreeMap::<String, String>::new()),
        },
        variables: BTreeMap::new(),
        gateway: None,
        instance_memory_bytes: None,
        backends: Backends::denied(),
    }
}

/// The settings that all components of a container have in common.
struct CommonSpec {
    entry: Entry,
    work_dir: Option<String>,
    resources: Resources,
    limits: Limits,
    input: Input,
    activity_tag: u64,
}

impl CommonSpec {
    fn spec(
        &self,
        component: ComponentPlan,
        pod: &PodResources<'_>,
    ) -> (ContainerSpec, Extensions) {
        let (process, backends) = (component.process, component.backends);
        let requests = self.limits.requests;
        // TLS needs no capability: it only wraps streams that another backend provides.
        let uses_tls = uses(&component.image.info().imports, Provider::Tls);
        let spec = ContainerSpec {
            image: component.image,
            entry: self.entry,
            args: process.args,
            env: process.env,
            shared_env: process.shared_env,
            work_dir: self.work_dir.clone(),
            mounts: backends.mounts,
            memory_limit_bytes: self.resources.memory_limit_bytes,
            cpu_request_millis: self.resources.cpu_request_millis,
            cpu_limit_millis: self.resources.cpu_limit_millis,
            max_concurrent_requests: requests.at_once.unwrap_or(REQUESTS_MAX),
            // Each node holds its excess requests itself. Those that several nodes send together
            // wait here for as long as they may.
            queue: requests.at_once.map(|at_once| Queue {
                length: at_once.saturating_mul(QUEUED_PER_REQUEST).max(QUEUED_MIN),
                patience: requests.timeout,
            }),
            reuse: self.limits.reuse,
            request_timeout: requests.timeout,
            response_bytes_max: requests.response_bytes_max,
            input: self.input.clone(),
            output: pod.output.clone(),
            network: backends.http,
            sockets: backends.sockets,
            settings: process.settings,
            key_value: backends.key_value,
            permission: pod.network.permission.clone(),
        };
        let extensions = Extensions {
            variables: component.variables,
            gateway: component.gateway,
            blobstore: backends.blobstore,
            databases: backends.databases,
            llm: backends.llm,
            messaging: backends.messaging,
            tls: uses_tls.then(|| pod.network.trust.tls()),
            instance_memory_bytes: component.instance_memory_bytes,
            reuse_p2: self.limits.reuse_p2,
            // A pod's own limit counts streams too.
            streams_max: requests.at_once.map_or(STREAMS_MAX, |_| 0),
            activity_tag: self.activity_tag,
        };
        (spec, extensions)
    }
}
