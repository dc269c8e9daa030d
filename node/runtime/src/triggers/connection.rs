//! The tasks of the triggers that subscribe at an external server, and the state of their connections.

use super::{Components, LOG_CONTEXT, TriggerTask};
use crate::first_calls::Recorder;
use euston_retry::Backoff;
use euston_sandbox::databases::Error;
use euston_sandbox::{LogLevel, Output};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

const DELAY_MAX: Duration = Duration::from_secs(8);
const BACKOFF: Backoff = Backoff::exact(Duration::from_millis(250), DELAY_MAX);
/// A server chooses part of the text, which ends up in the pod's status.
const PROBLEM_BYTES_MAX: usize = 500;

/// The state of one or more triggers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TriggerStatus {
    /// Each has been subscribed at some time.
    pub has_subscribed: bool,
    /// Why one is not subscribed now.
    pub problem: Option<String>,
}

impl TriggerStatus {
    fn of_all(all: &[Self]) -> Self {
        Self {
            has_subscribed: all.iter().all(|one| one.has_subscribed),
            problem: all.iter().find_map(|one| one.problem.clone()),
        }
    }
}

/// A container's tasks. They end when this is dropped.
pub(crate) struct Connections {
    statuses: watch::Sender<Vec<TriggerStatus>>,
    closing: CancellationToken,
    running: TaskTracker,
    _tasks: Vec<AbortOnDropHandle<()>>,
}

impl Connections {
    /// `None` without tasks.
    pub(crate) fn start(
        tasks: Vec<TriggerTask>,
        components: &Components,
        output: &Arc<dyn Output>,
        recorder: &Arc<Recorder>,
    ) -> Option<Box<Self>> {
        if tasks.is_empty() {
            return None;
        }
        let statuses = watch::Sender::new(vec![TriggerStatus::default(); tasks.len()]);
        let (closing, running) = (CancellationToken::new(), TaskTracker::new());
        let tasks = tasks.into_iter().enumerate().map(|(index, task)| {
            let connection = Connection {
                index,
                statuses: statuses.clone(),
                closing: closing.child_token(),
                output: output.clone(),
                recorder: recorder.clone(),
            };
            AbortOnDropHandle::new(running.spawn(task(components.clone(), connection)))
        });
        let _tasks = tasks.collect();
        running.close();
        Some(Box::new(Self {
            statuses,
            closing,
            running,
            _tasks,
        }))
    }

    pub(crate) fn status(&self) -> TriggerStatus {
        TriggerStatus::of_all(&self.statuses.borrow())
    }

    pub(crate) async fn changed(&self, seen: &TriggerStatus) {
        let mut statuses = self.statuses.subscribe();
        // The sender is a field.
        let _ = statuses
            .wait_for(|all| TriggerStatus::of_all(all) != *seen)
            .await;
    }

    /// Takes no new messages.
    pub(crate) fn close(&self) {
        self.closing.cancel();
    }

    /// Completes once they are closed and have handled the messages that they had received.
    pub(crate) async fn drained(&self) {
        self.running.wait().await;
    }
}

/// One task's side of [`Connections`].
#[derive(Clone)]
pub(crate) struct Connection {
    index: usize,
    statuses: watch::Sender<Vec<TriggerStatus>>,
    pub(super) closing: CancellationToken,
    output: Arc<dyn Output>,
    pub(super) recorder: Arc<Recorder>,
}

impl Connection {
    pub(super) fn log(&self, level: LogLevel, message: &str) {
        self.output.log(level, LOG_CONTEXT, message);
    }

    pub(super) fn subscribed(&self, to: &str) {
        self.log(LogLevel::Info, &format!("subscribed to the {to}"));
        let status = TriggerStatus {
            has_subscribed: true,
            problem: None,
        };
        self.statuses.send_modify(|all| all[self.index] = status);
    }

    /// Runs sessions of a trigger of type `kind` until it is closed.
    pub(super) async fn maintain<F>(&self, kind: &str, session: impl Fn() -> F)
    where
        F: Future<Output = Result<(), Error>>,
    {
        let mut backoff = BACKOFF;
        while !self.closing.is_cancelled() {
            let began = Instant::now();
            let Err(error) = session().await else { return };
            if began.elapsed() >= DELAY_MAX {
                backoff.reset();
            }
            let (delay, what) = (
                backoff.next_delay(),
                format!("the {kind} trigger is disconnected"),
            );
            self.log(
                LogLevel::Warn,
                &format!("{what} and retries in {delay:?}: {error}"),
            );
            let mut problem = format!("{what}: {error}").replace(char::is_control, " ");
            problem.truncate(problem.floor_char_boundary(PROBLEM_BYTES_MAX));
            self.statuses
                .send_modify(|all| all[self.index].problem = Some(problem));
            self.closing.run_until_cancelled(sleep(delay)).await;
        }
    }
}
