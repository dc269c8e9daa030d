//! The end of a run: heals all faults and checks the history.

use std::collections::BTreeMap;
use std::sync::Arc;

use raft::eraftpb::{Message, MessageType};

use super::{CLIENTS, Sent, World};
use crate::member::DiskSpace;
use crate::mvcc::State;
use crate::node::frame::Frame;
use crate::node::sim::history::{self, ClientResponse, Operation};

impl World {
    fn newest(&self) -> Option<u64> {
        self.nodes
            .iter()
            .filter_map(|(id, node)| {
                Some((node.running.as_ref()?.shared.state.read().revision(), *id))
            })
            .max()
            .map(|(_, id)| id)
    }

    /// Heals everything.
    pub(super) fn rest(&mut self) {
        self.resting = true;
        self.cut.clear();
        let mut faults = (*self.faults).clone();
        faults.loss = 0.0;
        faults.disk = 0.0;
        self.faults = Arc::new(faults);
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.set_space(id, DiskSpace::Available);
            // Restart the members, so that their disks stop failing.
            if let Some(node) = self.nodes.get_mut(&id) {
                node.paused_until = 0;
                node.running = None;
                node.disk.set_faults(self.faults.clone());
            }
            self.start(id);
        }
    }

    pub(super) fn check_leaders(&mut self) {
        for (id, node) in &self.nodes {
            let Some(running) = &node.running else {
                continue;
            };
            if !running.core.is_leader() {
                continue;
            }
            let term = running.core.term();
            let first = *self.leaders.entry(term).or_insert(*id);
            if first != *id {
                self.failure
                    .get_or_insert(format!("{first} and {id} both led in term {term}"));
            }
        }
    }

    /// Checks that what a member has applied and sent is on its disk, so that it survives a crash.
    /// Skipped with an injected bug, which must be detected by its effects.
    pub(super) fn check_word(&mut self, id: u64, sent: &[Sent]) {
        let Some((node, running)) = self
            .nodes
            .get(&id)
            .and_then(|node| Some((node, node.running.as_ref()?)))
            .filter(|_| self.faults.planted.is_none())
        else {
            return;
        };
        let (last, hard_state) = node.disk.durable();
        let applied = running.core.applied().index;
        let has_voted = |message: &Message, whom: u64| {
            hard_state.term > message.term
                || (hard_state.term == message.term && hard_state.vote == whom)
        };
        let is_true = |message: &Message| match message.get_msg_type() {
            MessageType::MsgAppendResponse => message.reject || message.index <= last,
            MessageType::MsgRequestVoteResponse => message.reject || has_voted(message, message.to),
            MessageType::MsgRequestVote => has_voted(message, id),
            _ => true,
        };
        let untrue = sent.iter().find_map(|sent| match sent {
            Sent::Frame(_, Frame::Raft(message)) if !is_true(message) => Some(message),
            _ => None,
        });
        let what = if applied > last {
            format!("member {id} has applied entry {applied}, but its disk ends at {last}")
        } else if let Some(message) = untrue {
            format!("member {id} says what its disk does not: {message:?}, {hard_state:?}, {last}")
        } else {
            return;
        };
        self.fail(what);
    }

    pub(super) fn judge(mut self) -> Result<(), String> {
        for client in 0..CLIENTS {
            self.hear(client);
            // The last watched member may have been removed without learning of it.
            self.show(client);
            if let Some(id) = self.newest() {
                self.watch_on(client, id);
            }
            self.show(client);
            if let Some((asked, began, _)) = self.clients[client].asked.take() {
                self.operations.push(Operation {
                    began,
                    ended: u64::MAX,
                    asked,
                    told: ClientResponse::Unknown,
                });
            }
        }
        // Ignore members that never finished joining, or were removed without learning of it.
        let mut states: Vec<(u64, State)> = Vec::new();
        let newest = self
            .nodes
            .values()
            .filter_map(|node| node.running.as_ref())
            .map(|running| running.shared.state.read().clone())
            .max_by_key(State::revision)
            .ok_or("no member is up")?;
        let members: Vec<u64> = newest.members().iter().map(|member| member.id).collect();
        for (id, node) in &self.nodes {
            if let Some(running) = node.running.as_ref().filter(|_| members.contains(id)) {
                states.push((*id, running.shared.state.read().clone()));
            }
        }
        let hash = newest.hash(0).map_err(|error| error.to_string())?;
        for (id, state) in &states {
            let other = state.hash(0).map_err(|error| error.to_string())?;
            if other != hash {
                return Err(format!(
                    "member {id} holds {other:?}, another {hash:?}, long after all was healed"
                ));
            }
        }
        let mut events = BTreeMap::new();
        let all = newest
            .edits_from(2, usize::MAX)
            .map_err(|error| error.to_string())?;
        for (at, revision) in all.iter().enumerate() {
            events.insert(at as u64 + 2, revision.events().to_vec());
        }
        for (at, client) in self.clients.iter().enumerate() {
            let expect: Vec<_> = events.iter().map(|(at, events)| (*at, events)).collect();
            let shown: Vec<_> = client
                .shown
                .iter()
                .map(|(at, events)| (*at, events))
                .collect();
            if shown != expect {
                let differ = shown.iter().zip(&expect).position(|(a, b)| a != b);
                return Err(format!(
                    "the watch of client {at} showed {} revisions of {}, and differs at {differ:?}",
                    shown.len(),
                    expect.len()
                ));
            }
        }
        history::check(&self.operations, &events)?;
        tracing::debug!(
            operations = self.operations.len(),
            writes = events.len(),
            terms = self.leaders.len(),
            members = members.len(),
            "a run was right"
        );
        if std::env::var_os("EUSTON_SIM_VERBOSE").is_some() {
            eprintln!(
                "{} operations, {} writes, {} leaders, {} members",
                self.operations.len(),
                events.len(),
                self.leaders.len(),
                members.len()
            );
        }
        Ok(())
    }
}
