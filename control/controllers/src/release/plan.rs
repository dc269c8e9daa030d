//! Decides the next writes to an application's Triggers and PingSources. No I/O.
//!
//! During a rollout the existing ones keep working, and the events that only the new release takes collect in held Triggers. The
//! switch comes when only the new pods are left. A Trigger stops collecting only after the dispatcher has its successor.

use euston_api::release::{Declaration, Kind, annotate};
use euston_knative::eventing::{DRAINING, HELD, OUTGOING, PAUSED, REPLACES};
use serde_json::Value;

use super::order::{self, NEXT_SUFFIX, SUCCESSOR, WAITING};
use super::withheld;

/// The rollout of the release whose declarations are wanted.
#[derive(Clone, Copy)]
pub(super) struct Rollout {
    /// Only its pods are left.
    pub(super) is_complete: bool,
    /// It is older than the release that it replaces, so it has no handlers for what that one added.
    pub(super) is_rollback: bool,
}

/// An existing object of the application.
pub(super) struct Live {
    declared: Declaration,
    object: Value,
}

impl Live {
    pub(super) fn new(kind: Kind, object: Value) -> Self {
        let name = order::name(&object).to_owned();
        let declared = Declaration {
            kind,
            name,
            ..Declaration::of(kind, &object)
        };
        Self { declared, object }
    }

    fn is(&self, other: &Declaration) -> bool {
        self.declared.kind == other.kind && self.declared.name == other.name
    }

    fn has(&self, flag: &str) -> bool {
        order::has(&self.object, flag)
    }

    fn is_active(&self) -> bool {
        !self.has(HELD) && !self.has(DRAINING)
    }

    /// Whether the dispatcher stores the events of its present filter.
    fn is_collecting(&self) -> bool {
        let status = &self.object["status"];
        status["observedGeneration"] == self.object["metadata"]["generation"]
            && !matches!(
                status["queue"]["state"].as_str(),
                Some("Draining" | "Drained")
            )
    }
}

fn takes_same_events(a: &Declaration, b: &Declaration) -> bool {
    a.kind == b.kind
        && ["broker", "filter", "schedule", "data"]
            .iter()
            .all(|field| a.spec[field] == b.spec[field])
}

struct Planner<'a> {
    application: &'a str,
    wanted: &'a [Declaration],
    rollout: Rollout,
    live: Vec<&'a Live>,
    writes: Vec<(Kind, Value)>,
}

/// The objects to create or replace, in order.
pub(super) fn plan(
    application: &str,
    wanted: &[Declaration],
    rollout: Rollout,
    live: &[Live],
) -> Vec<(Kind, Value)> {
    let is_managed = |one: &&Live| {
        Declaration::recorded(&one.object).is_some() || wanted.iter().any(|it| one.is(it))
    };
    let mut planner = Planner {
        application,
        wanted,
        rollout,
        live: live.iter().filter(is_managed).collect(),
        writes: Vec::new(),
    };
    let held = planner.prepare();
    let mut triggers = wanted
        .iter()
        .chain(&held)
        .filter(|one| one.kind == Kind::Trigger);
    if planner.writes.is_empty()
        && triggers.all(|one| planner.find(one).is_some_and(Live::is_collecting))
    {
        planner.retire(&held);
        if rollout.is_complete {
            planner.activate();
        }
    }
    planner.finish()
}

impl<'a> Planner<'a> {
    fn find(&self, declared: &Declaration) -> Option<&'a Live> {
        self.live.iter().copied().find(|one| one.is(declared))
    }

    /// The declaration that takes over its events, preferably under the same name.
    fn successor(&self, of: &Live) -> Option<&'a Declaration> {
        let same = self
            .wanted
            .iter()
            .filter(|one| takes_same_events(one, &of.declared));
        let name = of.declared.name.trim_end_matches(NEXT_SUFFIX);
        same.max_by_key(|one| (one.name == name, one.path == of.declared.path))
    }

    /// Whether it is about to take over from an object that the user has paused.
    fn inherits_pause(&self, declared: &Declaration) -> bool {
        self.rollout.is_complete
            && !self.find(declared).is_some_and(Live::is_active)
            && self.live.iter().any(|one| {
                one.is_active() && one.has(PAUSED) && self.successor(one) == Some(declared)
            })
    }

    /// `link` is [`REPLACES`] or [`SUCCESSOR`], with its value.
    ///
    /// An unchanged declaration leaves the spec alone, so that changes with kubectl last until the next deployment.
    fn write(&mut self, declared: &Declaration, flags: &[&str], link: Option<(&str, &str)>) {
        let before = self.find(declared).map_or(&Value::Null, |one| &one.object);
        let mut object = before.clone();
        if Declaration::recorded(before).as_ref() != Some(declared) {
            declared.write(self.application, &mut object);
        }
        if let Some(live) = self.find(declared)
            && live.declared.spec["filter"] != declared.spec["filter"]
        {
            let is_undone = self.rollout.is_rollback || live.has(HELD);
            withheld::update(&mut object, declared, is_undone.then_some(&live.declared));
        }
        for flag in [DRAINING, HELD, OUTGOING] {
            annotate(&mut object, flag, flags.contains(&flag).then_some("true"));
        }
        for key in [REPLACES, SUCCESSOR] {
            let link = link.filter(|(given, value)| *given == key && !value.is_empty());
            annotate(&mut object, key, link.map(|(_, value)| value));
        }
        if self.inherits_pause(declared) {
            annotate(&mut object, PAUSED, Some("true"));
        }
        if object != *before {
            self.writes.push((declared.kind, object));
        }
    }

    /// Makes the events of both releases collect, each in one place. Returns the held Triggers.
    fn prepare(&mut self) -> Vec<Declaration> {
        let mut replaced = Vec::new();
        for one in self.live.clone().into_iter().filter(|one| one.is_active()) {
            let successor = self.successor(one);
            let stays = successor.is_some_and(|it| one.is(it));
            let is_handled = stays || successor.is_some_and(|it| it.path == one.declared.path);
            self.write(
                &one.declared,
                if is_handled { &[] } else { &[OUTGOING] },
                None,
            );
            if !stays && one.declared.kind == Kind::Trigger {
                replaced.push(one.declared.name.as_str());
            }
        }
        replaced.sort_unstable();
        let mut held = Vec::new();
        for one in self.wanted.iter().filter(|one| one.kind == Kind::Trigger) {
            let mut one = one.clone();
            match self.find(&one).filter(|live| live.is_active()) {
                Some(live) if takes_same_events(&live.declared, &one) => continue,
                Some(_) => one.name.push_str(NEXT_SUFFIX),
                None => {}
            }
            self.write(&one, &[HELD], Some((REPLACES, &replaced.join(","))));
            held.push(one);
        }
        held
    }

    /// Events that were collected for a release that never took over, or was rolled back, stay held until a release takes them.
    fn retire(&mut self, held: &[Declaration]) {
        for one in self.live.clone() {
            if self.wanted.iter().chain(held).any(|it| one.is(it))
                || one.is_active() && !self.rollout.is_complete
            {
                continue;
            }
            let recorded = order::annotation(&one.object, SUCCESSOR);
            let followed = self.wanted.iter().find(|it| {
                Some(it.name.as_str()) == recorded && takes_same_events(it, &one.declared)
            });
            // Another subscription may always have had the same filter, for another purpose.
            let successor = self.successor(one).filter(|it| {
                it.name == one.declared.name.trim_end_matches(NEXT_SUFFIX)
                    || !self.find(it).is_some_and(Live::is_active)
            });
            let successor = followed.or(successor);
            let is_undone = self.rollout.is_rollback
                && successor.is_none()
                && (one.is_active() || recorded.is_some());
            let successor = successor.filter(|_| self.rollout.is_complete);
            let link = successor.map(|it| it.name.as_str()).or(recorded);
            let declared = Declaration {
                path: successor.unwrap_or(&one.declared).path.clone(),
                ..one.declared.clone()
            };
            let is_unwanted = is_undone || one.has(HELD) && successor.is_none();
            self.write(
                &declared,
                if is_unwanted {
                    &[DRAINING, HELD]
                } else {
                    &[DRAINING]
                },
                link.map(|name| (SUCCESSOR, name)),
            );
        }
    }

    /// Changed filters come first, because until then the held Triggers must skip their events.
    fn activate(&mut self) {
        let mut wanted = Vec::from_iter(self.wanted);
        wanted.sort_by_key(|one| !self.find(one).is_some_and(Live::is_active));
        for one in wanted {
            self.write(one, &[], None);
        }
    }

    /// The writes, with [`WAITING`] as it must be after them.
    fn finish(self) -> Vec<(Kind, Value)> {
        let (mut all, mut writes) = (self.writes, Vec::new());
        let written = all.len();
        for one in self.live {
            if !all.iter().any(|(kind, it)| {
                *kind == one.declared.kind && order::name(it) == one.declared.name
            }) {
                all.push((one.declared.kind, one.object.clone()));
            }
        }
        for (index, (kind, object)) in all.iter().enumerate() {
            // The restored pods know its name, and would take the events of the filter that is being undone.
            let is_undone = self.rollout.is_rollback
                && *kind == Kind::Trigger
                && order::has(object, OUTGOING)
                && (self.wanted.iter())
                    .any(|it| it.kind == *kind && it.name == order::name(object));
            let must_wait = is_undone || order::must_wait(*kind, object, &all);
            if index < written || must_wait != order::has(object, WAITING) {
                let mut object = object.clone();
                annotate(&mut object, WAITING, must_wait.then_some("true"));
                writes.push((*kind, object));
            }
        }
        writes
    }
}
