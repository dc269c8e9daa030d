//! The first byte of applications that have no pods: through an Ingress, one application after the other.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Node, Secret, Service};
use k8s_openapi::api::networking::v1::Ingress;
use kube::Api;
use kube::api::{ListParams, PostParams};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::cluster::{self, Cluster, IMAGE, Setting, call};
use crate::load::{Connection, Latency, histogram};

const ORDINARY_IMAGE: &str = "tally:bench";
/// An application is asked again this many requests later, when it has a pod.
const WARM_AFTER: usize = 10;
/// The idle time after which an application's pod is removed: the shortest allowed.
const IDLE: &str = "2s";
/// The number of applications whose first byte is measured, spread evenly, and how many of them
/// need a pod to respond.
const ASKED_MAX: u32 = 1000;
const HELD: u32 = 50;
/// The pause between two applications: each gets a pod afterwards, on the same cores. With a
/// thousand applications this is the longest phase.
const PACE: Duration = Duration::from_millis(60);
/// No further applications are measured after this time. On a busy machine a thousand take too
/// long, and fewer are enough.
const ASKING_MAX: Duration = Duration::from_secs(90);
/// Objects that are created at a time.
const CREATES: usize = 16;
/// Rules of one Ingress.
const RULES: usize = 250;
/// The pause between the removal of the last pod and the memory reading.
const SETTLE: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_secs(1);
/// The fraction of the time, as a divisor, spent checking whether all are scaled to zero. Listing
/// thousands of objects slows the controllers that scale them.
const LOOKING_PART: u32 = 20;
/// The interval between progress messages.
const TOLD: Duration = Duration::from_secs(10);

#[derive(Serialize)]
pub(crate) struct Zero {
    pub(crate) apps: u32,
    /// Of all objects and whatever a node, controllers and server keep for an idle application.
    pub(crate) bytes_per_app: f64,
    /// The same after `--idle-seconds`.
    pub(crate) idle_bytes_per_app: Option<f64>,
    /// The first request, served by the node that had the last pod.
    pub(crate) code_there: Latency,
    /// The next request of those applications, once they have a pod again.
    pub(crate) warm: Latency,
    /// Where a pod has to be made first, since the application has a volume with a size limit.
    pub(crate) pod_made: Latency,
}

pub(crate) async fn measure(
    at: &Setting<'_>,
    apps: u32,
    ordinary: bool,
    idle: Duration,
    limit: Duration,
) -> anyhow::Result<Zero> {
    let mut cluster = Cluster::start(at, "zero").await?;
    crate::throughput::serve(at, &mut cluster).await?;
    if ordinary {
        cluster::push(
            at,
            cluster.kubeconfig(),
            &at.example("tally")?,
            ORDINARY_IMAGE,
        )
        .await?;
    }
    let path = if ordinary { "/visit" } else { "/" };
    let gateway = gateway(&cluster).await?;
    cluster.calm(SETTLE).await?;
    let before = cluster.resident_bytes()?;
    let begun = Instant::now();
    let names = || (0..apps).map(|n| format!("app-{n}"));
    let with_volume = (0..HELD).map(|n| format!("disk-{n}"));
    let all: Vec<String> = names().chain(with_volume.clone()).collect();
    let created = stream::iter(all.iter().map(|name| create(&cluster, name, ordinary)));
    let created = created.buffer_unordered(CREATES);
    Box::pin(created.try_collect::<Vec<()>>()).await?;
    for rules in all.chunks(RULES) {
        lead_to(&cluster, rules).await?;
    }
    let made = begun.elapsed();
    crate::progress(&format!(
        "{} applications were made in {:.0} s; waiting until they sleep",
        all.len(),
        made.as_secs_f64(),
    ));
    asleep(&mut cluster, all.len(), limit).await?;
    let slept = begun.elapsed();
    cluster.calm(SETTLE).await?;
    let after = cluster.resident_bytes()?;
    sleep(idle).await;
    let after_idle = cluster.resident_bytes()?;
    let step = apps.div_ceil(ASKED_MAX).max(1);
    let asked = names().step_by(usize::try_from(step)?);
    crate::progress(&format!(
        "all sleep after {:.0} s; asking {} of them takes {:.0} s",
        slept.as_secs_f64(),
        asked.len(),
        (PACE * u32::try_from(asked.len())?).as_secs_f64(),
    ));
    let [code_there, warm] = ask(gateway, path, asked.collect()).await?;
    let [pod_made, _] = ask(gateway, path, with_volume.collect()).await?;
    cluster.stop().await?;
    #[allow(clippy::cast_precision_loss)] // far below 2^52
    let per_app = |bytes: u64| bytes.saturating_sub(before) as f64 / all.len() as f64;
    Ok(Zero {
        apps,
        bytes_per_app: per_app(after),
        idle_bytes_per_app: (!idle.is_zero()).then(|| per_app(after_idle)),
        code_there,
        warm,
        pod_made,
    })
}

/// Where the node serves Ingresses.
async fn gateway(cluster: &Cluster) -> anyhow::Result<SocketAddr> {
    let nodes: Api<Node> = Api::all(cluster.client.clone());
    let nodes = call("listing the nodes", nodes.list(&ListParams::default())).await?;
    let mut ports = nodes.items.iter().filter_map(|node| {
        let annotations = node.metadata.annotations.as_ref()?;
        let mut ports = annotations.get("euston.dev/gateway")?.split(',');
        ports.find_map(|port| port.strip_prefix("http=")?.parse().ok())
    });
    let port = ports.next().context("the node serves no Ingresses")?;
    Ok(SocketAddr::from(([127, 0, 0, 1], port)))
}

/// Creates an application that scales to zero: a Deployment and a Service.
async fn create(cluster: &Cluster, name: &str, ordinary: bool) -> anyhow::Result<()> {
    let params = PostParams::default();
    let (mut image, mut env_from, mut annotations) = (IMAGE, Value::Null, Value::Null);
    if ordinary {
        let data = json!({"NAME": name, "BACKEND_URL": "http://hello/"});
        let secret: Secret =
            serde_json::from_value(json!({"metadata": {"name": name}, "stringData": data}))?;
        let secrets = Api::default_namespaced(cluster.client.clone());
        call("creating a Secret", secrets.create(&params, &secret)).await?;
        image = ORDINARY_IMAGE;
        env_from = json!([{"secretRef": {"name": name}}]);
        annotations = json!({"euston.dev/keyvalue": "default"});
    }
    let (volumes, mounts) = match name.starts_with("disk") {
        true => (
            json!([{"name": "data", "emptyDir": {"sizeLimit": "1Gi"}}]),
            json!([{"name": "data", "mountPath": "/data"}]),
        ),
        false => (Value::Null, Value::Null),
    };
    let deployment: Deployment = serde_json::from_value(json!({
        "metadata": {"name": name, "annotations": {"euston.dev/scale-to-zero": IDLE}},
        "spec": {
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}, "annotations": annotations},
                // As in Knative. Otherwise each pod gets thousands of variables for the other
                // Services.
                "spec": {"enableServiceLinks": false, "volumes": volumes, "containers": [{
                    "name": "web",
                    "image": image,
                    "envFrom": env_from,
                    "ports": [{"containerPort": 8080}],
                    "volumeMounts": mounts,
                }]},
            },
        },
    }))?;
    let service: Service = serde_json::from_value(json!({
        "metadata": {"name": name},
        "spec": {"selector": {"app": name}, "ports": [{"port": 80, "targetPort": 8080}]},
    }))?;
    let services: Api<Service> = Api::default_namespaced(cluster.client.clone());
    let what = format!("creating the Service {name}");
    call(&what, services.create(&params, &service)).await?;
    let deployments: Api<Deployment> = Api::default_namespaced(cluster.client.clone());
    let what = format!("creating the Deployment {name}");
    call(&what, deployments.create(&params, &deployment)).await?;
    Ok(())
}

/// An Ingress that gives each application a host of its name.
async fn lead_to(cluster: &Cluster, names: &[String]) -> anyhow::Result<()> {
    let rules: Vec<Value> = names
        .iter()
        .map(|name| {
            let service = json!({"name": name, "port": {"number": 80}});
            let path = json!({"path": "/", "pathType": "Prefix", "backend": {"service": service}});
            json!({"host": format!("{name}.example"), "http": {"paths": [path]}})
        })
        .collect();
    let first = names.first().context("no application")?;
    let ingress: Ingress =
        serde_json::from_value(json!({"metadata": {"name": first}, "spec": {"rules": rules}}))?;
    let ingresses: Api<Ingress> = Api::default_namespaced(cluster.client.clone());
    let what = format!("creating the Ingress {first}");
    call(&what, ingresses.create(&PostParams::default(), &ingress)).await?;
    Ok(())
}

/// Waits until no application has a pod.
async fn asleep(cluster: &mut Cluster, apps: usize, limit: Duration) -> anyhow::Result<()> {
    let begun = Instant::now();
    let mut told = begun;
    let deployments: Api<Deployment> = Api::default_namespaced(cluster.client.clone());
    loop {
        cluster.still_runs()?;
        let all = ListParams::default();
        let looked = Instant::now();
        let list = call("listing the Deployments", deployments.list(&all)).await?;
        let sleeps = |one: &&Deployment| {
            let status = one.status.as_ref();
            let pods = status.and_then(|status| status.replicas).unwrap_or(0);
            // The replica count is recorded when it scales to zero; it also has no pods before its
            // first one.
            let noted = one.metadata.annotations.as_ref();
            let noted = noted.is_some_and(|all| all.contains_key("euston.dev/replicas-awake"));
            one.spec.replicas == Some(0) && pods == 0 && noted
        };
        let asleep = list.items.iter().filter(sleeps).count();
        if asleep >= apps {
            return Ok(());
        }
        if begun.elapsed() > limit {
            bail!(
                "{asleep} of {apps} applications sleep after {limit:?}; --scale-seconds-max waits longer"
            );
        }
        if told.elapsed() > TOLD {
            told = Instant::now();
            crate::progress(&format!("{asleep} of {apps} applications sleep"));
        }
        sleep(POLL.max(looked.elapsed() * LOOKING_PART)).await;
    }
}

/// The latencies of each application's first request, and of its second.
async fn ask(gateway: SocketAddr, path: &str, names: Vec<String>) -> anyhow::Result<[Latency; 2]> {
    let mut samples = [(histogram()?, 0), (histogram()?, 0)];
    let mut connection = Connection::open(gateway).await?;
    let begun = Instant::now();
    for (index, cold) in names.iter().enumerate() {
        if begun.elapsed() > ASKING_MAX {
            crate::progress(&format!("{index} were asked within {ASKING_MAX:?}"));
            break;
        }
        let warm = index.checked_sub(WARM_AFTER).map(|earlier| &names[earlier]);
        for (name, (micros, failures)) in [cold].into_iter().chain(warm).zip(&mut samples) {
            sleep(PACE / 2).await;
            let sent = Instant::now();
            match connection.get(&format!("{name}.example"), path).await {
                Ok(_) => micros.saturating_record(u64::try_from(sent.elapsed().as_micros())?),
                Err(error) => {
                    eprintln!("bench: {name}: {error:#}");
                    *failures += 1;
                    connection = Connection::open(gateway).await?;
                }
            }
        }
    }
    Ok(samples.map(|(micros, failures)| Latency::of(&micros, failures)))
}
