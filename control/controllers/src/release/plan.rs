//! Decides the next writes to an application's Triggers and PingSources. No I/O.
//!
//! During a rollout the existing ones keep working, and the events that only the new release takes collect in held Triggers. The
//! switch comes when only the new pods are left. A Trigger stops collecting only after the dispatcher has its successor.

use euston_api::release::{Declaration, Kind, annotate};
use euston_knative::eventing::{DRAINING, HELD, OUTGOING, REPLACES};
use serde_json::Value;

/// Of the Trigger that collects for a changed filter. No name in `euston.toml` has a dot.
const NEXT_SUFFIX: &str = ".next";

/// An existing object of the application.
pub(super) struct Live {
    declared: Declaration,
    object: Value,
}

impl Live {
    pub(super) fn new(kind: Kind, object: Value) -> Self {
        let name = object["metadata"]["name"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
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
        self.object["metadata"]["annotations"][flag] == "true"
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
    live: Vec<&'a Live>,
    writes: Vec<(Kind, Value)>,
}

/// The objects to create or replace, in order. `is_rolled_out`: only pods of the release that declares `wanted` are left.
pub(super) fn plan(
    application: &str,
    wanted: &[Declaration],
    is_rolled_out: bool,
    live: &[Live],
) -> Vec<(Kind, Value)> {
    let is_managed = |one: &&Live| {
        Declaration::recorded(&one.object).is_some() || wanted.iter().any(|it| one.is(it))
    };
    let mut planner = Planner {
        application,
        wanted,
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
        planner.retire(&held, is_rolled_out);
        if is_rolled_out {
            planner.activate();
        }
    }
    planner.writes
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

    /// An unchanged declaration leaves the spec alone, so that changes with kubectl last until the next deployment.
    fn write(&mut self, declared: &Declaration, flags: &[&str], replaces: &str) {
        let before = self.find(declared).map_or(&Value::Null, |one| &one.object);
        let mut object = before.clone();
        if Declaration::recorded(before).as_ref() != Some(declared) {
            declared.write(self.application, &mut object);
        }
        for flag in [DRAINING, HELD, OUTGOING] {
            annotate(&mut object, flag, flags.contains(&flag).then_some("true"));
        }
        annotate(
            &mut object,
            REPLACES,
            Some(replaces).filter(|names| !names.is_empty()),
        );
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
                "",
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
            self.write(&one, &[HELD], &replaced.join(","));
            held.push(one);
        }
        held
    }

    /// Events that were collected for a release that never took over stay held until a release takes them.
    fn retire(&mut self, held: &[Declaration], is_rolled_out: bool) {
        for one in self.live.clone() {
            if self.wanted.iter().chain(held).any(|it| one.is(it))
                || one.is_active() && !is_rolled_out
            {
                continue;
            }
            let successor = self.successor(one).filter(|_| is_rolled_out);
            // Another subscription may always have had the same filter, for another purpose.
            let successor = successor.filter(|it| {
                it.name == one.declared.name.trim_end_matches(NEXT_SUFFIX)
                    || !self.find(it).is_some_and(Live::is_active)
            });
            let declared = Declaration {
                path: successor.unwrap_or(&one.declared).path.clone(),
                ..one.declared.clone()
            };
            let is_unwanted = one.has(HELD) && successor.is_none();
            self.write(
                &declared,
                if is_unwanted {
                    &[DRAINING, HELD]
                } else {
                    &[DRAINING]
                },
                "",
            );
        }
    }

    /// Changed filters come first, because until then the held Triggers must skip their events.
    fn activate(&mut self) {
        let mut wanted = Vec::from_iter(self.wanted);
        wanted.sort_by_key(|one| !self.find(one).is_some_and(Live::is_active));
        for one in wanted {
            self.write(one, &[], "");
        }
    }
}
