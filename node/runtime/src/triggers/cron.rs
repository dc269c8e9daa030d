//! Spin's cron trigger. It has no timer: the control plane assigns each run to one pod. See [`euston_spin::schedule`].

use super::{Components, LOG_CONTEXT};
use crate::first_calls::Recorder;
use euston_sandbox::{Component, LogLevel, Message, Output};
use euston_spin::CronTrigger;
use euston_spin::schedule::{RunRequest, RunState, Schedule};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;

/// How long a request waits for the end of a run, so that a short run needs only one.
const WAIT: Duration = Duration::from_millis(500);
/// A run's ID is its time. No request is this late, so an ID that is lower by more means that the clock was set back.
const LATE_SECONDS_MAX: i64 = 60;

/// The cron triggers of a running container.
pub(crate) struct Schedules {
    entries: Vec<Entry>,
    timeout: Duration,
    output: Arc<dyn Output>,
    recorder: Arc<Recorder>,
    is_closed: AtomicBool,
}

struct Entry {
    name: String,
    trigger: CronTrigger,
    component: Component,
    runs: Mutex<Runs>,
}

impl Schedules {
    /// `timeout` is the container's request timeout. `None` without triggers.
    pub(crate) fn new(
        triggers: Vec<CronTrigger>,
        components: &Components,
        timeout: Duration,
        output: &Arc<dyn Output>,
        recorder: &Arc<Recorder>,
    ) -> Option<Box<Self>> {
        let mut entries = Vec::<Entry>::new();
        for trigger in triggers {
            // Not the trigger's ID, which by default is its position in the manifest.
            let id = &trigger.component;
            let name = match entries
                .iter()
                .filter(|e| e.trigger.component == *id)
                .count()
            {
                0 => id.clone(),
                earlier => format!("{id}.{}", earlier + 1),
            };
            entries.extend(components.get(id).cloned().map(|component| Entry {
                name,
                trigger,
                component,
                runs: Mutex::new(Runs::new(unix_time().cast_signed())),
            }));
        }
        (!entries.is_empty()).then(|| {
            Box::new(Self {
                entries,
                timeout,
                output: output.clone(),
                recorder: recorder.clone(),
                is_closed: AtomicBool::new(false),
            })
        })
    }

    pub(crate) fn list(&self, container: &str) -> Vec<Schedule> {
        let describe = |entry: &Entry| Schedule {
            container: container.to_owned(),
            name: entry.name.clone(),
            expression: entry.trigger.expression.clone(),
            timeout_seconds: self.timeout.as_secs().try_into().unwrap_or(u32::MAX),
        };
        self.entries.iter().map(describe).collect()
    }

    /// Starts no further runs.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    pub(crate) async fn run(&self, request: &RunRequest) -> RunState {
        let Some(entry) = self.entries.iter().find(|e| e.name == request.schedule) else {
            return request.without_container();
        };
        if request.start && self.is_closed.load(Ordering::Relaxed) {
            return RunState::NotStarted;
        }
        let (mut state, started) = entry.runs.lock().request(request.run, request.start);
        if let Some(result) = started {
            let (component, id) = (entry.component.clone(), entry.trigger.component.clone());
            let (output, recorder) = (self.output.clone(), self.recorder.clone());
            // The run outlives the request, but not its container.
            tokio::spawn(async move {
                let timestamp = unix_time();
                let outcome = component.deliver(Message::Cron { timestamp }).await;
                recorder.job(&outcome);
                result.send_replace(match outcome {
                    Ok(()) => RunState::Succeeded,
                    Err(error) => {
                        let message = format!("component {id:?} failed on a cron event: {error}");
                        output.log(LogLevel::Error, LOG_CONTEXT, &message);
                        RunState::Failed
                    }
                });
            });
        }
        // The state is returned whether or not it has changed.
        let _ = tokio::time::timeout(WAIT, state.wait_for(|s| *s != RunState::Running)).await;
        *state.borrow()
    }
}

fn unix_time() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}

/// The latest run of a schedule. Runs start in the order of their IDs, each at most once, and one at a time.
struct Runs {
    /// When the container started. An earlier one of the same name may have had the runs up to then.
    since: i64,
    id: i64,
    state: watch::Receiver<RunState>,
}

impl Runs {
    fn new(since: i64) -> Self {
        Self {
            since,
            id: 0,
            state: watch::channel(RunState::NotStarted).1,
        }
    }

    /// The state of run `id`. If the caller is to start it, also where its result goes.
    fn request(
        &mut self,
        id: i64,
        start: bool,
    ) -> (watch::Receiver<RunState>, Option<watch::Sender<RunState>>) {
        let is_running = *self.state.borrow() == RunState::Running;
        let is_next = id > self.id || start && id < self.id.saturating_sub(LATE_SECONDS_MAX);
        let state = match (start, is_next && !is_running) {
            _ if id == self.id => return (self.state.clone(), None),
            (false, _) if is_running => return (self.state.clone(), None),
            (true, false) => return (watch::channel(RunState::NotStarted).1, None),
            (false, false) => return (watch::channel(RunState::Unknown).1, None),
            (true, true) => RunState::Running,
            (false, true) if id <= self.since => RunState::Unknown,
            (false, true) => RunState::NotStarted,
        };
        let (sender, receiver) = watch::channel(state);
        (self.id, self.state) = (id, receiver.clone());
        (receiver, start.then_some(sender))
    }
}

#[cfg(test)]
mod tests {
    use super::RunState::*;
    use super::*;

    #[test]
    fn a_run_starts_at_most_once_and_never_beside_another() {
        let mut runs = Runs::new(10);
        let mut check = |id, start, expect, starts| {
            let (state, started) = runs.request(id, start);
            assert_eq!(
                (*state.borrow(), started.is_some()),
                (expect, starts),
                "{id}"
            );
            started
        };
        check(0, false, NotStarted, false);
        check(9, false, Unknown, false);
        let result = check(11, true, Running, true).unwrap();
        check(11, true, Running, false);
        check(0, false, Running, false);
        check(12, true, NotStarted, false);
        result.send_replace(Failed);
        check(11, true, Failed, false);
        check(11, false, Failed, false);
        // The request to start it arrives after a new leader has asked about it.
        check(13, false, NotStarted, false);
        check(13, true, NotStarted, false);
        check(12, true, NotStarted, false);
        check(9000, true, Running, true)
            .unwrap()
            .send_replace(Succeeded);
        // The clock was corrected.
        check(14, true, Running, true);
    }
}
