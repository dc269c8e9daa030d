//! A seeded simulation of links, with wires that are slow, stall or break, and nodes that die.
//!
//! Invariants for each connection:
//! - the received bytes are a prefix of the sent ones;
//! - a clean end means that everything arrived; otherwise the connection is reset;
//! - no task waits forever, and a closed connection leaks nothing;
//! - new connections succeed once the wires have recovered.
//!
//! Time is tokio's paused clock, which jumps to the next timer.

use super::PodNet;
use crate::body::Body;
use crate::caller::Caller;
use crate::handler::Undelivered;
use crate::outside::{EgressClient, OutsideConfig};
use crate::remote::{RemoteTransport, Wire};
use crate::sockets::{Stream, TcpPort, UdpPort};
use crate::table::ServiceTable;
use crate::topology::PodNetConfig;
use async_trait::async_trait;
use http::{Request, Response};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

const SEEDS: u64 = 24;
const NODES: usize = 3;
const TALKS: u64 = 60;
/// How long faults are injected.
const TROUBLE: Duration = Duration::from_secs(120);
/// The timeout of any operation, including all faults.
const LONG: Duration = Duration::from_secs(600);
/// The most bytes that one connection sends.
const TALK_BYTES_MAX: usize = 200_000;

/// The simulated network.
struct World {
    /// Whether a node can be reached.
    up: [watch::Sender<bool>; NODES],
    nets: Mutex<Vec<Weak<PodNet>>>,
    wires: Mutex<Vec<[AbortHandle; 2]>>,
    dice: Mutex<StdRng>,
    text: Vec<u8>,
}

impl World {
    /// The payload of a connection. Each has a different one, so that mixed-up bytes are detected.
    fn text(&self, talk: u64) -> &[u8] {
        &self.text[talk as usize * 101..][..TALK_BYTES_MAX]
    }

    fn roll(&self, most: u64) -> u64 {
        self.dice.lock().random_range(0..=most)
    }

    /// Waits until both nodes can be reached.
    async fn passable(&self, ends: [usize; 2]) {
        for end in ends {
            // Its sender lives as long as the world.
            let _ = self.up[end].subscribe().wait_for(|up| *up).await;
        }
    }

    /// Moves bytes in one direction, in pieces and late.
    async fn move_bytes(
        self: Arc<Self>,
        ends: [usize; 2],
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<DuplexStream>,
    ) {
        let mut piece = vec![0; 8 << 10];
        loop {
            let most = 1 + self.roll(piece.len() as u64 - 1) as usize;
            let Ok(length) = from.read(&mut piece[..most]).await else {
                return;
            };
            if length == 0 {
                let _ = to.shutdown().await;
                return;
            }
            sleep(Duration::from_micros(self.roll(5_000))).await;
            self.passable(ends).await;
            if to.write_all(&piece[..length]).await.is_err() {
                return;
            }
        }
    }

    /// Breaks one of the wires.
    fn cut(&self, which: u64) {
        let mut wires = self.wires.lock();
        wires.retain(|wire| !wire[0].is_finished());
        if !wires.is_empty() {
            let which = which as usize % wires.len();
            wires.swap_remove(which).iter().for_each(AbortHandle::abort);
        }
    }

    /// Injects faults until `TROUBLE` has passed. With every other seed, one node dies permanently.
    async fn trouble(self: Arc<Self>, seed: u64) -> Option<usize> {
        let until = Instant::now() + TROUBLE;
        let mut dead = None;
        while Instant::now() < until {
            sleep(Duration::from_millis(self.roll(8_000))).await;
            let node = self.roll(NODES as u64 - 1) as usize;
            match self.roll(9) {
                0..=4 => self.cut(self.roll(1000)),
                5 if seed.is_multiple_of(2) && dead.is_none() => {
                    dead = Some(node);
                    self.up[node].send_replace(false);
                }
                _ => {
                    self.up[node].send_replace(false);
                    sleep(Duration::from_millis(self.roll(30_000))).await;
                    self.up[node].send_replace(dead != Some(node));
                }
            }
        }
        dead
    }
}

struct Wires(Arc<World>, usize);

#[async_trait]
impl RemoteTransport for Wires {
    async fn send(
        &self,
        _: &str,
        _: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        let request = Box::new(request);
        let why = "there are only connections here";
        Err(Undelivered::Refused { request, why })
    }

    async fn dial(&self, node: &str) -> io::Result<Box<dyn Wire>> {
        let world = &self.0;
        let to: usize = node.parse().map_err(io::Error::other)?;
        let ends = [self.1, to];
        world.passable(ends).await;
        let net = world.nets.lock()[to].upgrade();
        let net = net.ok_or(io::ErrorKind::ConnectionRefused)?;
        let (near, one) = duplex(16 << 10);
        let (other, far) = duplex(16 << 10);
        let ((read_one, write_one), (read_other, write_other)) = (split(one), split(other));
        let there = world.clone().move_bytes(ends, read_one, write_other);
        let back = world.clone().move_bytes(ends, read_other, write_one);
        let wire = [tokio::spawn(there), tokio::spawn(back)].map(|task| task.abort_handle());
        world.wires.lock().push(wire);
        tokio::spawn(net.serve_link(Box::new(far)));
        Ok(Box::new(near))
    }
}

fn server(node: usize) -> SocketAddr {
    SocketAddr::from(([10, 128 + node as u8, 0, 2], 80))
}

fn client(node: usize, talk: u64) -> Caller {
    let [high, low] = (talk as u16 + 16).to_be_bytes();
    Caller {
        namespace: "shop".into(),
        ip: [10, 128 + node as u8, high, low].into(),
        hosts: [].into(),
    }
}

/// A server that reads everything and replies with the byte count.
async fn listen(world: Arc<World>, port: TcpPort) {
    let mut talks = JoinSet::new();
    loop {
        poll_fn(|cx| port.poll_acceptable(cx)).await;
        let Some(stream) = port.accept() else {
            continue;
        };
        talks.spawn(hear(world.clone(), stream));
        while let Some(ended) = talks.try_join_next() {
            ended.unwrap();
        }
    }
}

async fn hear(world: Arc<World>, mut stream: Stream) {
    let Ok(talk) = stream.read_u64().await else {
        return;
    };
    let mut heard = 0;
    let mut piece = vec![0; 32 << 10];
    loop {
        match AsyncReadExt::read(&mut stream, &mut piece).await {
            Ok(0) => break,
            Ok(length) => {
                let expect = &world.text(talk)[heard..heard + length];
                assert!(piece[..length] == *expect, "talk {talk} behind {heard}");
                heard += length;
            }
            Err(_) => return,
        }
        if world.roll(9) == 0 {
            sleep(Duration::from_millis(world.roll(500))).await;
        }
    }
    let _ = stream.write_u64(heard as u64).await;
}

/// Sends a payload and checks the count in the reply. Returns `false` if the connection failed.
async fn say(net: &Arc<PodNet>, me: &Caller, to: SocketAddr, talk: u64, text: &[u8]) -> bool {
    let Ok(mut stream) = net.connect(me, None, to).await else {
        return false;
    };
    let exchange = async {
        stream.write_u64(talk).await?;
        stream.write_all(text).await?;
        stream.shutdown().await?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await?;
        Ok::<_, io::Error>(answer)
    };
    let Ok(answer) = exchange.await else {
        return false;
    };
    let length = text.len() as u64;
    assert_eq!(answer, length.to_be_bytes(), "talk {talk} ended well");
    true
}

async fn ping(port: &UdpPort, to: SocketAddr) -> bool {
    port.send(to, "ping".into()).unwrap();
    let heard = timeout(
        Duration::from_secs(1),
        poll_fn(|cx| port.poll_receivable(cx)),
    );
    heard.await.is_ok() && port.receive().unwrap() == (to, "ping".into())
}

async fn echo(port: UdpPort) {
    loop {
        poll_fn(|cx| port.poll_receivable(cx)).await;
        while let Some((from, bytes)) = port.receive() {
            port.send(from, bytes).unwrap();
        }
    }
}

fn nets(world: &Arc<World>) -> Vec<Arc<PodNet>> {
    let net = |node: usize| {
        let config = PodNetConfig {
            node_name: node.to_string(),
            cluster_cidr: "10.128.0.0/9".parse().unwrap(),
            service_cidr: "10.96.0.0/16".parse().unwrap(),
        };
        let table = Arc::new(ServiceTable::new(&node.to_string()));
        let outside = EgressClient::new(OutsideConfig::default());
        let net = PodNet::new(config, table, outside, Arc::new(Wires(world.clone(), node)));
        for other in 0..NODES {
            let range = format!("10.{}.0.0/16", 128 + other);
            net.set_node(&other.to_string(), range.parse().unwrap());
        }
        Arc::new(net)
    };
    let nets: Vec<_> = (0..NODES).map(net).collect();
    *world.nets.lock() = nets.iter().map(Arc::downgrade).collect();
    nets
}

/// Returns how many connections succeeded.
async fn run(seed: u64) -> u64 {
    let mut dice = StdRng::seed_from_u64(seed);
    let mut text = vec![0; TALK_BYTES_MAX + 10_000];
    dice.fill(&mut text[..]);
    let world = Arc::new(World {
        up: std::array::from_fn(|_| watch::Sender::new(true)),
        nets: Mutex::default(),
        wires: Mutex::default(),
        dice: Mutex::new(dice),
        text,
    });
    let nets = nets(&world);
    let any = |port: u16| SocketAddr::from(([0, 0, 0, 0], port));
    let mut servers = JoinSet::new();
    for (node, net) in nets.iter().enumerate() {
        let ip = server(node).ip();
        let port = net.bind_tcp(ip, any(80)).unwrap();
        port.listen(16);
        servers.spawn(listen(world.clone(), port));
        let caller = Caller {
            ip,
            ..client(node, 0)
        };
        servers.spawn(echo(net.bind_udp(&caller, any(80)).unwrap()));
    }
    let mut talks = JoinSet::new();
    for talk in 0..TALKS {
        let [from, to] = [(); 2].map(|()| world.roll(NODES as u64 - 1) as usize);
        let (net, world) = (nets[from].clone(), world.clone());
        talks.spawn(async move {
            sleep(Duration::from_millis(
                world.roll(TROUBLE.as_millis() as u64),
            ))
            .await;
            let text = &world.text(talk)[..world.roll(TALK_BYTES_MAX as u64) as usize];
            let me = client(from, talk);
            let ended = timeout(LONG, say(&net, &me, server(to), talk, text)).await;
            ended.unwrap_or_else(|_| panic!("seed {seed}: talk {talk} from {from} to {to} hangs"))
        });
    }
    let dead = world.clone().trouble(seed).await;
    let mut whole = 0;
    while let Some(ended) = talks.join_next().await {
        whole += u64::from(ended.unwrap());
    }
    let alive: Vec<usize> = (0..NODES).filter(|node| dead != Some(*node)).collect();
    for (from, to) in alive
        .iter()
        .flat_map(|from| alive.iter().map(move |to| (*from, *to)))
    {
        let me = client(from, TALKS);
        let text = &world.text(TALKS)[..10_000];
        let port = nets[from].bind_udp(&me, any(0)).unwrap();
        let whole = async {
            // A link that has just broken may not have been detected yet.
            while !say(&nets[from], &me, server(to), TALKS, text).await {
                sleep(Duration::from_secs(1)).await;
            }
            while !ping(&port, server(to)).await {}
        };
        let again = timeout(LONG, whole).await;
        again.unwrap_or_else(|_| panic!("seed {seed}: {to} cannot be reached from {from} again"));
    }
    // Closed sockets must leave no state and no waiting tasks.
    let left = || {
        let mut left = Vec::new();
        for (node, net) in nets.iter().enumerate() {
            let clients = (0..=TALKS).map(|talk| client(node, talk).ip);
            left.extend(clients.filter(|ip| net.delivery.sockets.find(*ip).is_some()));
            let ports = net.delivery.sockets.find(server(node).ip());
            let waits = ports.is_some_and(|ports| ports.budget.used() > 0);
            left.extend(waits.then(|| server(node).ip()));
        }
        left
    };
    let gone = async {
        while !left().is_empty() {
            sleep(Duration::from_secs(1)).await;
        }
    };
    if timeout(LONG, gone).await.is_err() {
        panic!("seed {seed}: something is left of {:?}", left());
    }
    assert!(
        servers.try_join_next().is_none(),
        "seed {seed}: a server ended"
    );
    for wire in world.wires.lock().drain(..) {
        wire.iter().for_each(AbortHandle::abort);
    }
    whole
}

#[tokio::test(start_paused = true)]
async fn connections_are_whole_or_broken_whatever_happens_to_the_wires() {
    let mut whole = 0;
    for seed in 0..SEEDS {
        whole += run(seed).await;
    }
    // Both successes and failures must be common.
    let all = SEEDS * TALKS;
    assert!(
        (all / 4..all - all / 20).contains(&whole),
        "{whole} of {all}"
    );
}
