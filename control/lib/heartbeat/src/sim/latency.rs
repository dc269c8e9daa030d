//! The real heartbeat service and the agents' real hedging on paused time, behind slow links and disks. No live node is
//! found lost, fenced pods keep running, and a node that dies is still detected.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::ms;
use crate::{
    BootInstant, EVERY, Fence, FencingLease, Group, HeartbeatConfig, HeartbeatService, Hedger,
    ProbeResult, RunPermit, SWEEP,
};

const NODES: [&str; 3] = ["a", "b", "c"];
/// For the timeouts to adapt.
const WARM_UP: Duration = Duration::from_secs(30);
/// With one leader change in the middle.
const STEADY: Duration = Duration::from_secs(120);

/// The servers and the network.
struct Cluster {
    round_trip: Duration,
    fsync: Duration,
    random: Mutex<StdRng>,
    /// Zero during an election.
    term: AtomicU64,
}

impl Cluster {
    /// With up to 10 % of jitter.
    fn round_trips(&self, count: f64) -> Duration {
        let jitter = self.random.lock().random_range(1.0..1.1);
        self.round_trip.mul_f64(count * jitter)
    }

    /// A write through a follower.
    async fn write(&self) {
        sleep(self.round_trips(3.0) + 2 * self.fsync).await;
    }
}

#[async_trait]
impl Group for Cluster {
    fn leads(&self) -> Option<u64> {
        Some(self.term.load(SeqCst)).filter(|term| *term > 0)
    }
    fn leader_url(&self) -> Option<String> {
        None
    }
    fn is_alone(&self) -> bool {
        false
    }
    /// A read index waits for the disk if writes are in flight, which is the case half of the time.
    async fn confirm(&self) -> Result<(), String> {
        let fsyncs = self.random.lock().random_range(-2.0..2.0_f64).max(0.0);
        sleep(self.round_trips(1.0) + self.fsync.mul_f64(fsyncs)).await;
        Ok(())
    }
}

/// A node with one fenced pod.
struct Node {
    name: &'static str,
    dead: AtomicBool,
    tenure: Arc<FencingLease>,
    pass: RunPermit,
    delay: Mutex<Duration>,
}

async fn send_heartbeats(
    cluster: Arc<Cluster>,
    service: HeartbeatService,
    node: Arc<Node>,
    start: Instant,
) {
    let mut hedger = Hedger::default();
    let now = || BootInstant::at(start.elapsed());
    while !node.dead.load(SeqCst) {
        let next = Instant::now() + EVERY;
        // Every server is a follower, which relays to the leader.
        let send = |_: &str| {
            let (cluster, service, name) = (cluster.clone(), service.clone(), node.name);
            async move {
                sleep(cluster.round_trips(1.0)).await;
                let granted = service.hear(name.to_owned()).await.ok().flatten();
                sleep(cluster.round_trips(1.0)).await;
                granted.map(|granted| ms(granted.lease_millis))
            }
        };
        let servers = || vec!["s1".to_owned(), "s2".to_owned()];
        let grant = hedger.beat(servers, now, send).await;
        let lease = grant.lease + *node.delay.lock();
        node.tenure.renew(grant.sent, lease, now());
        sleep_until(next).await;
    }
}

/// The writes to the pod: the agent's confirmation, and the controller's fencing delay.
async fn write_pod(
    cluster: Arc<Cluster>,
    service: HeartbeatService,
    node: Arc<Node>,
    start: Instant,
) {
    loop {
        sleep(SWEEP).await;
        let wanted = service.fencing_delay(node.name).unwrap_or_default();
        if wanted > *node.delay.lock() {
            cluster.write().await;
            *node.delay.lock() = wanted;
        }
        if let Some(episode) = node.pass.wants(BootInstant::at(start.elapsed())) {
            cluster.write().await;
            node.pass.confirm(episode);
        }
    }
}

async fn sweep(cluster: Arc<Cluster>, service: HeartbeatService, nodes: Vec<Arc<Node>>) {
    loop {
        sleep(SWEEP).await;
        NODES.iter().for_each(|name| service.expect(name));
        for late in service.sweep().late {
            let is_dead = nodes.iter().any(|n| n.name == late && n.dead.load(SeqCst));
            let (timeout, connects) = (service.probe_timeout(&late), cluster.round_trips(1.0));
            let (took, result) = match is_dead || connects > timeout {
                true => (timeout, ProbeResult::Unanswered),
                false => (connects, ProbeResult::Opened),
            };
            let service = service.clone();
            tokio::spawn(async move {
                sleep(took).await;
                service.record_probe(&late, result);
            });
        }
    }
}

/// Returns how long it took to find a dead node lost, and to be certain that its pod is suspended.
async fn play(seed: u64, round_trip: Duration, fsync: Duration) -> (Duration, Duration) {
    let case = format!("seed {seed}, round trip {round_trip:?}, fsync {fsync:?}");
    let cluster = Arc::new(Cluster {
        round_trip,
        fsync,
        random: Mutex::new(StdRng::seed_from_u64(seed)),
        term: AtomicU64::new(1),
    });
    let service = HeartbeatService::start(cluster.clone(), HeartbeatConfig::default(), None);
    let start = Instant::now();
    let mut tasks = JoinSet::new();
    let nodes = NODES.map(|name| {
        let tenure = Arc::new(FencingLease::default());
        let node = Arc::new(Node {
            name,
            dead: AtomicBool::new(false),
            pass: RunPermit::new(tenure.clone()),
            tenure,
            delay: Mutex::default(),
        });
        tasks.spawn(send_heartbeats(
            cluster.clone(),
            service.clone(),
            node.clone(),
            start,
        ));
        tasks.spawn(write_pod(
            cluster.clone(),
            service.clone(),
            node.clone(),
            start,
        ));
        node
    });
    tasks.spawn(sweep(cluster.clone(), service.clone(), nodes.to_vec()));
    let runs = |node: &Node| node.pass.holds(BootInstant::at(start.elapsed()));
    // Returns the percentage of the time in which the pods ran.
    let observe = async |time: Duration| {
        let (mut checks, mut running) = (0, 0);
        let end = Instant::now() + time;
        while Instant::now() < end {
            sleep(SWEEP).await;
            for node in &nodes {
                assert_ne!(service.is_silent(node.name), Some(true), "{case}");
                checks += 1;
                running += usize::from(runs(node));
            }
        }
        running * 100 / checks
    };
    observe(WARM_UP).await;
    let before = observe(STEADY / 2).await;
    cluster.term.store(0, SeqCst);
    observe(ms(200) + 10 * round_trip + 3 * fsync).await;
    cluster.term.store(2, SeqCst);
    observe(WARM_UP / 2).await;
    let after = observe(STEADY / 2).await;
    assert_eq!(
        (before, after),
        (100, 100),
        "{case}: % of the time that pods ran"
    );

    let (victim, died) = (&nodes[0], Instant::now());
    victim.dead.store(true, SeqCst);
    while service.is_silent(victim.name) != Some(true) {
        assert!(
            died.elapsed() < STEADY,
            "{case}: the dead node is not found"
        );
        sleep(ms(10)).await;
    }
    let lost = died.elapsed();
    let delay = *victim.delay.lock();
    while let Fence::In(left) = service.fence_with_delay(victim.name, delay).await {
        sleep(left).await;
    }
    assert!(!runs(victim), "{case}: the pod runs after its fence");
    (lost, died.elapsed())
}

#[tokio::test(start_paused = true)]
async fn nodes_stay_ready_and_fenced_pods_run_under_sustained_latency() {
    // Round trip, fsync, and the limits for detection and fencing, in milliseconds.
    for (round_trip, fsync, lost_max, fenced_max) in [
        (1, 2, 1500, 1500),
        (70, 10, 1500, 1700),
        (300, 10, 5000, 6000),
        (1, 1000, 12_000, 16_000),
        (300, 1000, 15_000, 25_000),
    ] {
        for seed in 0..4 {
            let (lost, fenced) = play(seed, ms(round_trip), ms(fsync)).await;
            assert!(
                lost <= ms(lost_max) && fenced <= ms(fenced_max),
                "seed {seed}, {round_trip} ms, {fsync} ms: lost after {lost:?}, fenced after {fenced:?}"
            );
        }
    }
}
