//! Fires PingSources. As for Spin's cron trigger, a Lease records which times are done.
//!
//! A run only adds an event to the backlog, and the dispatcher ignores a repeated time, so a run needs no holder.

use std::sync::Arc;
use std::time::Duration;

use euston_client::{Api, EventType, Next, ObjectKey, errors};
use euston_events::Event;
use euston_knative::eventing::{Kind, Overlap, Ping};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use kube::Resource;
use kube::api::PostParams;
use tokio::time::timeout;

use super::World;
use super::object::{Object, resource, subscription_key};
use crate::error::{Attempt, Error, explain};
use crate::run::Reconcile;
use crate::schedule::turn::{self, Turn};

/// The annotation of the Lease with the schedule that its times belong to.
const SCHEDULE: &str = "euston.dev/ping-schedule";
const ENQUEUE_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_secs(1);
/// Timers do not follow a change of the system's clock, so a long wait is interrupted.
const WAIT_MAX: Duration = Duration::from_secs(3600);

pub(super) struct Pings(pub(super) Arc<World>);

impl Reconcile for Pings {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let world = &self.0;
        let source = world.caches.objects(Kind::PingSource).get_key(key);
        let source =
            source.filter(|one| one.problem.is_none() && one.metadata.deletion_timestamp.is_none());
        let Some((source, ping)) = source
            .as_ref()
            .and_then(|one| Some((one, one.spec.ping.as_ref()?)))
        else {
            return Ok(Next::Done);
        };
        let name = format!("ping-{}", source.uid());
        let lease = world.shared.informers.leases.get(&key.namespace, &name);
        let time = world.shared.clock.now();
        let (now, next) = (time.as_second(), |after| ping.schedule.next(after));
        let spec = lease.as_ref().and_then(|lease| {
            let is_current =
                *lease.metadata.annotations.as_ref()?.get(SCHEDULE)? == ping.schedule_text;
            lease.spec.as_ref().filter(|_| is_current)
        });
        match spec.map(|spec| (spec, turn::turn(spec, next, now))) {
            Some((_, Turn::Wait(None))) => return Ok(Next::Done),
            Some((_, Turn::Wait(Some(due)))) => {
                let millis = (due * 1000 - time.as_millisecond()).unsigned_abs();
                return Ok(Next::After(Duration::from_millis(millis).min(WAIT_MAX)));
            }
            Some((spec, Turn::Due)) => {
                if let Some(due) = turn::latest_due(spec, next, now)
                    && let Err(next) = self.fire(source, ping, due).await
                {
                    return Ok(next);
                }
            }
            // A new or changed schedule, or a Lease that another client has written.
            Some((_, Turn::Held { .. } | Turn::Expired)) | None => {}
        }
        let mut wanted = lease.as_deref().cloned().unwrap_or_default();
        wanted.metadata.name = Some(name.clone());
        let owner = source.controller_owner_ref(&resource(Kind::PingSource));
        wanted.metadata.owner_references = Some(Vec::from_iter(owner));
        wanted.metadata.annotations =
            Some([(SCHEDULE.to_owned(), ping.schedule_text.clone())].into());
        turn::restart(wanted.spec.insert(LeaseSpec::default()), now);
        let api: Api<Lease> = Api::namespaced(world.shared.client.clone(), &key.namespace);
        let written = match lease {
            Some(_) => api.replace(&name, &PostParams::default(), &wanted).await,
            None => api.create(&PostParams::default(), &wanted).await,
        };
        match &written {
            // The Lease's watch event enqueues the key.
            Err(error)
                if errors::is_already_exists(error) || errors::is_namespace_terminating(error) =>
            {
                return Ok(Next::Done);
            }
            Err(error) if !errors::is_conflict(error) => {
                self.warn(
                    source,
                    format!("Cannot write the Lease of the schedule: {}", explain(error)),
                );
            }
            _ => {}
        }
        written.attempting(|| format!("write Lease {}/{name}", key.namespace))?;
        Ok(Next::Done)
    }
}

impl Pings {
    /// If it fails, the time stays due, and the error tells when to try again.
    async fn fire(&self, source: &Object, ping: &Ping, due: i64) -> Result<(), Next> {
        let world = &self.0;
        let controls = &source.controls;
        if controls.is_paused || controls.is_draining || self.is_covered(source) {
            return Ok(());
        }
        let sink = source.spec.destination.as_ref();
        let key = subscription_key(Kind::PingSource, &ObjectKey::of(&source.metadata));
        let key = key.and_then(|key| Some((world.dispatch.status(&key)?, key)));
        // The PingSource's controller enqueues it when either changes.
        let (Some((status, key)), Some(Ok(_))) =
            (key, sink.map(|sink| world.resolver.resolve(source, sink)))
        else {
            return Err(Next::Done);
        };
        if controls.overlap == Overlap::Skip && status.backlog > 0 {
            let about = source.object_ref(&resource(Kind::PingSource));
            let message = "Skipped a time, because an earlier run is not complete".to_owned();
            (world.recorder).event(&about, EventType::Normal, "SkippedSchedule", message);
            return Ok(());
        }
        let enqueue = (world.dispatch).enqueue(&key, due.unsigned_abs(), event(source, ping, due));
        let why = match timeout(ENQUEUE_TIMEOUT, enqueue).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(refusal)) => refusal.message,
            Err(_) => "the dispatcher did not respond".to_owned(),
        };
        self.warn(source, format!("Cannot store the event: {why}"));
        Err(Next::After(RETRY))
    }

    /// Whether a source that it replaces still fires. Of two that replace each other, the first by name does.
    fn is_covered(&self, source: &Object) -> bool {
        let all = self.0.caches.objects(Kind::PingSource);
        let own = source.metadata.name.clone().unwrap_or_default();
        source.controls.replaces.iter().any(|name| {
            all.get(source.namespace(), name).is_some_and(|old| {
                !old.controls.is_draining && (*name < own || !old.controls.replaces.contains(&own))
            })
        })
    }

    fn warn(&self, source: &Object, message: String) {
        let about = source.object_ref(&resource(Kind::PingSource));
        (self.0.recorder).event(&about, EventType::Warning, "FailedSchedule", message);
    }
}

/// Every leader builds the same event for a scheduled time.
fn event(source: &Object, ping: &Ping, due: i64) -> Event {
    let ObjectKey { namespace, name } = ObjectKey::of(&source.metadata);
    let origin = format!("/apis/v1/namespaces/{namespace}/pingsources/{name}");
    let id = format!("{}-{due}", source.uid());
    let mut event = Event::new(&id, &origin, "dev.knative.sources.ping");
    event.set(
        "time",
        Timestamp::from_second(due).unwrap_or_default().to_string(),
    );
    event.attributes.extend(ping.attributes.iter().cloned());
    event.data = ping.data.clone().into();
    event
}
