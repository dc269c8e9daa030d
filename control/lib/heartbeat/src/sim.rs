//! A seeded simulation of one StatefulSet pod, a few agents and servers. Messages are lost and
//! delayed, agents and servers pause and are partitioned, and deposed leaders do not notice. The
//! pod must never run on two agents. Its fencing delay grows at random times, and its agent learns
//! of that late.

mod latency;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::{
    BootInstant, EVERY, FailureDetector, FencingLease, HeartbeatConfig, ProbeResult, RunPermit,
    SWEEP,
};

const AGENTS: usize = 4;
const SERVERS: usize = 3;
const STEP: u64 = 10;
/// The largest relative drift of an agent's clock.
const DRIFT: f64 = 0.008;

/// A message, and when it arrives.
enum Mail {
    /// A heartbeat: the agent, the send time on its clock, and the server.
    Beat(usize, BootInstant, usize),
    /// A lease: the agent, and the send time of its heartbeat.
    Grant(usize, BootInstant),
    /// An agent confirms the pod with this uid, in this episode.
    Confirm(usize, u64, u64),
    Confirmed(usize, u64, u64),
    /// A server that found the pod's node lost removes it, if it has this version.
    Remove(u64),
}

struct Agent {
    clock: f64,
    /// The pod that it holds, with its uid.
    pod: Option<(u64, RunPermit)>,
    /// That pod's lease, and its fencing delay as the agent knows it.
    tenure: Arc<FencingLease>,
    delay: Duration,
    next: u64,
    paused_until: u64,
    cut_until: u64,
}

/// A server: the term in which it believes that it leads, with what it heard.
struct Server {
    believes: Option<(u64, FailureDetector)>,
    paused_until: u64,
}

struct World {
    random: StdRng,
    now: u64,
    term: u64,
    leader: usize,
    agents: Vec<Agent>,
    servers: Vec<Server>,
    mail: VecDeque<(u64, Mail)>,
    /// The pod in the store: uid, version, agent.
    pod: (u64, u64, usize),
    /// Its fencing delay in the store.
    delay: Duration,
    replaced: u32,
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let agent = |random: &mut StdRng| Agent {
            clock: 1.0 + random.random_range(-DRIFT..DRIFT),
            tenure: Arc::default(),
            delay: Duration::ZERO,
            pod: None,
            next: random.random_range(0..500),
            paused_until: 0,
            cut_until: 0,
        };
        let agents = (0..AGENTS).map(|_| agent(&mut random)).collect();
        let server = |_| Server {
            believes: None,
            paused_until: 0,
        };
        let mut world = Self {
            random,
            now: 0,
            term: 0,
            leader: 0,
            agents,
            servers: (0..SERVERS).map(server).collect(),
            mail: VecDeque::new(),
            pod: (1, 1, 0),
            delay: Duration::ZERO,
            replaced: 0,
        };
        world.elect(0);
        world
    }

    fn elect(&mut self, server: usize) {
        self.term += 1;
        self.leader = server;
        let mut ledger =
            FailureDetector::new(HeartbeatConfig::default(), ms(self.now), Duration::ZERO);
        (0..AGENTS).for_each(|agent| ledger.expect(&agent.to_string(), ms(self.now)));
        // The previous leader still believes that it leads.
        self.servers[server].believes = Some((self.term, ledger));
    }

    fn own_time(&self, agent: usize) -> BootInstant {
        BootInstant::at(ms(self.now).mul_f64(self.agents[agent].clock))
    }

    fn send(&mut self, mail: Mail) {
        // One in ten is lost, and one in ten is very late.
        let delay = match self.random.random_range(0..10) {
            0 => return,
            1 => self.random.random_range(0..4000),
            _ => self.random.random_range(0..40),
        };
        self.mail.push_back((self.now + delay, mail));
    }

    fn deliver(&mut self, mail: Mail) {
        match mail {
            Mail::Beat(agent, sent, server) => {
                let (now, term) = (self.now, self.term);
                let Some((believed, ledger)) = &mut self.servers[server].believes else {
                    return;
                };
                ledger.heard(&agent.to_string(), ms(now));
                // The group confirms only the current leader.
                if *believed == term {
                    self.send(Mail::Grant(agent, sent));
                }
            }
            Mail::Grant(agent, sent) => {
                let now = self.own_time(agent);
                let lease = HeartbeatConfig::default().lease + self.agents[agent].delay;
                self.agents[agent].tenure.renew(sent, lease, now);
            }
            Mail::Confirm(agent, uid, episode) => {
                if self.pod.0 == uid {
                    self.pod.1 += 1;
                    self.send(Mail::Confirmed(agent, uid, episode));
                }
            }
            Mail::Confirmed(agent, uid, episode) => {
                if let Some((known, pass)) = &self.agents[agent].pod
                    && *known == uid
                {
                    pass.confirm(episode);
                }
            }
            Mail::Remove(version) => {
                if self.pod.1 == version {
                    // Its successor goes to another node at once.
                    let next = (self.pod.2 + 1) % AGENTS;
                    self.pod = (self.pod.0 + 1, version + 1, next);
                    self.delay = Duration::ZERO;
                    self.replaced += 1;
                }
            }
        }
    }

    fn agent(&mut self, agent: usize) {
        let now = self.own_time(agent);
        // It learns late of what is in the store, and not at all while it is cut off.
        if self.random.random_ratio(1, 20) {
            let (uid, _, at) = self.pod;
            let here = &mut self.agents[agent];
            if at != agent {
                here.pod = None;
            } else if here.pod.as_ref().is_none_or(|(known, _)| *known != uid) {
                here.tenure = Arc::default();
                here.pod = Some((uid, RunPermit::new(here.tenure.clone())));
            }
            here.delay = self.delay;
        }
        if self.now >= self.agents[agent].next {
            self.agents[agent].next = self.now + EVERY.as_millis() as u64;
            let server = match self.random.random_ratio(4, 5) {
                true => self.leader,
                false => self.random.random_range(0..SERVERS),
            };
            self.send(Mail::Beat(agent, now, server));
        }
        if self.random.random_ratio(1, 5)
            && let Some((uid, pass)) = &self.agents[agent].pod
            && let Some(episode) = pass.wants(now)
        {
            let uid = *uid;
            self.send(Mail::Confirm(agent, uid, episode));
        }
    }

    fn server(&mut self, server: usize) {
        // Read the pod, check the fence, confirm leadership, then remove the pod.
        let (_, version, at) = self.pod;
        let now = ms(self.now);
        let Some((believed, ledger)) = &mut self.servers[server].believes else {
            return;
        };
        // Probes never connect, and some results are false. That maximizes replacements, and with
        // them the risk of running twice.
        for late in ledger.sweep(now).late {
            let answer = match self.random.random_ratio(1, 2) {
                true => ProbeResult::Refused,
                false => ProbeResult::Unanswered,
            };
            ledger.record_probe(&late, answer, now);
        }
        if self.random.random_ratio(1, 50) {
            ledger.broke(&at.to_string());
        }
        let node = at.to_string();
        let fenced_in = ledger.fenced_with_delay_in(&node, self.delay, now);
        let lost = ledger.is_silent(&node) == Some(true) && fenced_in.is_zero();
        if lost && *believed == self.term {
            self.send(Mail::Remove(version));
        }
    }

    fn step(&mut self) {
        self.now += STEP;
        let now = self.now;
        if self.random.random_ratio(1, 400) {
            let agent = self.random.random_range(0..AGENTS);
            let until = now + self.random.random_range(0..8000);
            match self.random.random_ratio(1, 2) {
                true => self.agents[agent].paused_until = until,
                false => self.agents[agent].cut_until = until,
            }
        }
        if self.random.random_ratio(1, 6000) {
            self.delay += ms(1000);
            self.pod.1 += 1;
        }
        if self.random.random_ratio(1, 1500) {
            let server = self.random.random_range(0..SERVERS);
            self.servers[server].paused_until = now + self.random.random_range(0..6000);
        }
        if self.random.random_ratio(1, 1000) || self.servers[self.leader].paused_until > now {
            let server = self.random.random_range(0..SERVERS);
            if self.servers[server].paused_until <= now {
                self.elect(server);
            }
        }
        for _ in 0..self.mail.len() {
            let Some((due, mail)) = self.mail.pop_front() else {
                break;
            };
            let cut = match &mail {
                Mail::Beat(agent, ..) | Mail::Confirm(agent, ..) => {
                    self.agents[*agent].cut_until > now
                }
                Mail::Grant(agent, _) | Mail::Confirmed(agent, ..) => {
                    let agent = &self.agents[*agent];
                    agent.cut_until > now || agent.paused_until > now
                }
                Mail::Remove(_) => false,
            };
            if due <= now && !cut {
                self.deliver(mail);
            } else if due + 10_000 > now {
                self.mail.push_back((due, mail));
            }
        }
        for agent in 0..AGENTS {
            let free =
                self.agents[agent].paused_until <= now && self.agents[agent].cut_until <= now;
            if free {
                self.agent(agent);
            }
        }
        if now.is_multiple_of(SWEEP.as_millis() as u64) {
            for server in 0..SERVERS {
                if self.servers[server].paused_until <= now {
                    self.server(server);
                }
            }
        }
    }

    /// The agents that run the pod. A paused agent runs nothing; a partitioned one runs it while
    /// its lease lasts.
    fn runs(&self) -> Vec<usize> {
        let runs = |agent: &usize| {
            let here = &self.agents[*agent];
            let pass = here.pod.as_ref().map(|(_, pass)| pass);
            here.paused_until <= self.now && pass.is_some_and(|p| p.holds(self.own_time(*agent)))
        };
        (0..AGENTS).filter(runs).collect()
    }
}

#[test]
fn a_pod_never_runs_twice_and_is_replaced_when_its_node_is_lost() {
    let (mut replaced, mut ran) = (0, 0u64);
    for seed in 0..60 {
        let mut world = World::new(seed);
        while world.now < 120_000 {
            world.step();
            let runs = world.runs();
            assert!(
                runs.len() < 2,
                "seed {seed}, at {} ms: it runs on the agents {runs:?}",
                world.now
            );
            ran += runs.len() as u64;
        }
        replaced += world.replaced;
    }
    // A fence that never lets anything run would be safe as well.
    let part = ran * 100 / (60 * 120_000 / STEP);
    assert!(replaced > 60, "only {replaced} replacements");
    assert!(part > 50, "it ran for {part} % of the time");
}
