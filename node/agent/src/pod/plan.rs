//! What to do next for a pod.

use super::Now;
use super::desired::{DesiredContainer, DesiredState, Role};
use super::probe::ProbeKind;
use super::restart::Next;
use super::state::{
    AppliedSpec, ContainerView, EndCause, Hold, HoldReason, Observed, Resize, Setup, Stage,
    Terminated, Withdrawal,
};
use std::time::Duration;

/// An action for the worker. Each results in a [`super::state::LifecycleEvent`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Give the pod an address and its volumes.
    SetUp,
    /// Prepare the image and configuration, and start the sandbox. `attempt` names the log file.
    Start { index: usize, attempt: i32 },
    /// Cancel a start.
    Abort { index: usize },
    /// Run a probe.
    Probe { index: usize, kind: ProbeKind },
    /// Stop a container: its hook, then up to `grace` for what is in flight.
    Stop {
        index: usize,
        grace: Duration,
        why: StopReason,
    },
    /// Kill a container that is being stopped.
    Kill { index: usize },
    /// Give a running container the resources that its spec has now.
    Resize { index: usize },
    /// Wait until Services no longer send requests, at most this long.
    Withdraw { at_most: Duration },
    /// Release the address, volumes and all other resources.
    Release,
}

/// Why a container is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopReason {
    /// The pod ends.
    PodEnds,
    /// A probe failed too often.
    Unhealthy(ProbeKind),
    /// It is a sidecar, and the main containers have finished.
    NoLongerNeeded,
    /// Its spec names another image.
    Changed,
    /// Its resources have changed, and its policy wants a restart for that.
    Resized,
    /// Another container's restart rule restarts the whole pod.
    PodRestarts,
}

/// The actions to take now, and when to plan again if nothing happens before.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) actions: Vec<Action>,
    /// Since the agent started.
    pub(crate) wake: Option<Duration>,
}

impl Plan {
    fn look_again(&mut self, at: Duration) {
        self.wake = Some(self.wake.map_or(at, |wake| wake.min(at)));
    }
}

/// A terminating pod keeps serving while Services still list it, for at most this long and half of
/// its grace period; the rest is for in-flight requests. Tables catch up within a few hundred
/// milliseconds, and this allows for a slow API server.
pub(crate) const WITHDRAW_MAX: Duration = Duration::from_secs(5);

/// The result of the pod as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Going,
    Succeeded,
    Failed,
}

/// Whether the pod has come to an end by itself.
pub(crate) fn outcome(desire: &DesiredState, observed: &Observed) -> Outcome {
    let mut all_zero = true;
    let mut any_main = false;
    for (desired, view) in desire.containers.iter().zip(&observed.containers) {
        match (desired.role, over(desired, view)) {
            (Role::Init, Some(ended)) if ended.exit_code != 0 => return Outcome::Failed,
            (Role::Main, None) => return Outcome::Going,
            (Role::Main, Some(ended)) => {
                any_main = true;
                all_zero &= ended.exit_code == 0;
            }
            _ => {}
        }
    }
    match (any_main, all_zero) {
        (false, _) => Outcome::Going,
        (true, true) => Outcome::Succeeded,
        (true, false) => Outcome::Failed,
    }
}

/// A container's termination, if it will not be restarted.
fn over<'a>(desired: &DesiredContainer, view: &'a ContainerView) -> Option<&'a Terminated> {
    match &view.stage {
        Stage::Exited(ended) if !view.again && !desired.again(ended.exit_code) => Some(ended),
        _ => None,
    }
}

/// Decides the next actions, and records in `observed` that they have started.
pub(crate) fn plan(desire: &DesiredState, observed: &mut Observed, now: Now) -> Plan {
    let mut plan = Plan::default();
    if observed.released {
        return plan;
    }
    if let (Some(limit), None) = (desire.active_deadline, &observed.ending)
        && outcome(desire, observed) == Outcome::Going
    {
        match limit.checked_sub(observed.active(now)) {
            Some(left) if !left.is_zero() => plan.look_again(now.mono + left),
            _ => observed.end(EndCause::Deadline, desire.grace, now),
        }
    }
    if observed.ending.is_some() {
        end(desire, observed, now, &mut plan);
        return plan;
    }
    if outcome(desire, observed) != Outcome::Going {
        finish(desire, observed, &mut plan);
        return plan;
    }
    match &observed.setup {
        Setup::Needed => {
            observed.setup = Setup::Running;
            plan.actions.push(Action::SetUp);
            return plan;
        }
        Setup::Running => return plan,
        Setup::Failed { until, .. } if now.mono < *until => {
            plan.look_again(*until);
            return plan;
        }
        Setup::Failed { .. } => {
            observed.setup = Setup::Running;
            plan.actions.push(Action::SetUp);
            return plan;
        }
        Setup::Done => {}
    }
    if restart_all(desire, observed, now, &mut plan) {
        return plan;
    }
    // Once a main container has started, a restarting sidecar blocks no other container.
    let begun = desire
        .containers
        .iter()
        .zip(&observed.containers)
        .any(|(desired, view)| desired.role == Role::Main && view.running().is_some());
    // Init containers and sidecars start in order.
    let mut initialized = true;
    for index in 0..desire.containers.len() {
        match desire.containers[index].role {
            Role::Init if initialized => {
                drive(desire, observed, index, now, &mut plan);
                initialized = matches!(&observed.containers[index].stage,
                    Stage::Exited(ended) if ended.exit_code == 0);
            }
            Role::Sidecar if initialized => {
                drive(desire, observed, index, now, &mut plan);
                initialized = observed.containers[index]
                    .running()
                    .is_some_and(|r| r.started());
            }
            Role::Main if initialized || begun => drive(desire, observed, index, now, &mut plan),
            // Ephemeral containers start even during initialization, which may be what is being
            // debugged.
            Role::Ephemeral => drive(desire, observed, index, now, &mut plan),
            // A sidecar whose turn has come is kept going while others still initialize.
            Role::Sidecar if observed.containers[index].stage != Stage::Waiting => {
                drive(desire, observed, index, now, &mut plan);
            }
            _ => {}
        }
    }
    plan
}

/// Advances one container that should be running.
fn drive(desire: &DesiredState, observed: &mut Observed, index: usize, now: Now, plan: &mut Plan) {
    let desired = &desire.containers[index];
    let view = &mut observed.containers[index];
    if let Some(begun) = &view.begun
        && begun.image != desired.image
    {
        change_image(desire, view, index, plan);
    }
    match &mut view.stage {
        Stage::Waiting => start(desired, view, index, plan),
        Stage::Starting | Stage::Stopping(_) => {}
        Stage::Held(hold) if now.mono < hold.until => plan.look_again(hold.next(now.mono)),
        Stage::Held(_) => start(desired, view, index, plan),
        Stage::Exited(ended) => {
            let ended = ended.clone();
            if view.again {
                view.again = false;
                view.last = Some(ended);
                start(desired, view, index, plan);
            } else if desired.again(ended.exit_code) {
                view.stage = back_off(desired, view, ended, now);
                match &view.stage {
                    Stage::Held(hold) => plan.look_again(hold.next(now.mono)),
                    _ => start(desired, view, index, plan),
                }
            }
        }
        Stage::Running(run) => {
            for kind in [ProbeKind::Startup, ProbeKind::Liveness] {
                if let Some(probe) = desired.probe(kind)
                    && run.probe(kind).verdict() == Some(false)
                {
                    let grace = probe.grace.unwrap_or(desire.grace);
                    stop(view, index, grace, StopReason::Unhealthy(kind), plan);
                    return;
                }
            }
            if let Some(begun) = &view.begun
                && begun.resources.wanted != desired.resources.wanted
            {
                if desired.resources.needs_restart(&begun.resources) {
                    view.again = true;
                    stop(view, index, desire.grace, StopReason::Resized, plan);
                    return;
                }
                match &run.resize {
                    Some(Resize::Asked) => {}
                    Some(Resize::Failed { until, .. }) if now.mono < *until => {
                        plan.look_again(*until);
                    }
                    _ => {
                        run.resize = Some(Resize::Asked);
                        plan.actions.push(Action::Resize { index });
                    }
                }
            }
            let started = run.started();
            for kind in ProbeKind::ALL {
                if desired.probe(kind).is_none() || (kind == ProbeKind::Startup) == started {
                    continue;
                }
                match run.probe(kind).due() {
                    Some(due) if due <= now.mono => {
                        run.probe_mut(kind).sent();
                        plan.actions.push(Action::Probe { index, kind });
                    }
                    Some(due) => plan.look_again(due),
                    None => {}
                }
            }
        }
    }
}

/// Handles a changed image: replaces a running container, and clears the back-off that the old
/// image caused.
fn change_image(desire: &DesiredState, view: &mut ContainerView, index: usize, plan: &mut Plan) {
    match &view.stage {
        Stage::Running(_) => {
            view.again = true;
            stop(view, index, desire.grace, StopReason::Changed, plan);
        }
        Stage::Starting => {
            plan.actions.push(Action::Abort { index });
            view.stage = Stage::Waiting;
        }
        Stage::Held(_) => {
            view.crash.reset();
            view.attempts.reset();
            view.stage = Stage::Waiting;
        }
        _ => {}
    }
}

/// The next stage of a container that must restart: a back-off, or an immediate start.
fn back_off(
    desired: &DesiredContainer,
    view: &mut ContainerView,
    ended: Terminated,
    now: Now,
) -> Stage {
    let wait = view.crash.restart(ended.ran);
    let message = format!(
        "back-off {} s restarting the container {:?}, which ended with exit code {}",
        wait.as_secs(),
        desired.name,
        ended.exit_code
    );
    let before = view.last.replace(ended);
    if wait.is_zero() {
        return Stage::Waiting;
    }
    Stage::Held(Hold {
        since: now.mono,
        until: now.mono + wait,
        why: HoldReason::Crash,
        message,
        before,
    })
}

/// Handles a container rule that restarts all containers of the pod (KEP-5532). Returns whether
/// such a restart is in progress.
fn restart_all(desire: &DesiredState, observed: &mut Observed, now: Now, plan: &mut Plan) -> bool {
    let asks = |desired: &DesiredContainer, view: &ContainerView| {
        matches!(&view.stage, Stage::Exited(ended)
            if !view.again && desired.restart.after(ended.exit_code) == Next::AllAgain)
    };
    let all = || desire.containers.iter();
    observed.is_restarting_all |= all()
        .zip(&observed.containers)
        .any(|(desired, view)| asks(desired, view));
    if !observed.is_restarting_all {
        return false;
    }
    let others = |desired: &DesiredContainer| desired.role != Role::Ephemeral;
    let mut at_rest = true;
    for (index, (desired, view)) in all().zip(&mut observed.containers).enumerate() {
        if !others(desired) {
            continue;
        }
        match &view.stage {
            Stage::Running(_) => stop(view, index, desire.grace, StopReason::PodRestarts, plan),
            Stage::Starting => {
                view.stage = Stage::Waiting;
                plan.actions.push(Action::Abort { index });
            }
            _ => {}
        }
        at_rest &= view.at_rest();
    }
    if !at_rest {
        return true;
    }
    observed.is_restarting_all = false;
    for (desired, view) in all().zip(&mut observed.containers) {
        if let Stage::Exited(ended) = &view.stage
            && others(desired)
        {
            let ended = ended.clone();
            if asks(desired, view) {
                view.stage = back_off(desired, view, ended, now);
            } else {
                view.last = Some(ended);
                view.stage = Stage::Waiting;
            }
        }
    }
    false
}

fn start(desired: &DesiredContainer, view: &mut ContainerView, index: usize, plan: &mut Plan) {
    plan.actions.push(Action::Start {
        index,
        attempt: view.attempt(),
    });
    view.begun = Some(AppliedSpec {
        image: desired.image.clone(),
        resources: desired.resources.clone(),
    });
    view.stage = Stage::Starting;
}

/// Stops a container if it is running.
fn stop(view: &mut ContainerView, index: usize, grace: Duration, why: StopReason, plan: &mut Plan) {
    if let Stage::Running(run) = &view.stage {
        view.stage = Stage::Stopping(run.clone());
        plan.actions.push(Action::Stop { index, grace, why });
    }
}

/// Finishes a pod that has completed: stops its sidecars, then releases its resources.
fn finish(desire: &DesiredState, observed: &mut Observed, plan: &mut Plan) {
    begin_no_more(observed, plan);
    // There is nothing left to wait for but their own requests.
    let why = StopReason::NoLongerNeeded;
    stop_in_turn(desire, observed, desire.grace, why, plan);
    if observed.containers.iter().all(ContainerView::at_rest) {
        release(observed, plan);
    }
}

/// Cancels all starts. Containers that were waiting to restart stay terminated.
fn begin_no_more(observed: &mut Observed, plan: &mut Plan) {
    for (index, view) in observed.containers.iter_mut().enumerate() {
        match view.stage {
            Stage::Starting => {
                view.stage = Stage::Waiting;
                plan.actions.push(Action::Abort { index });
            }
            Stage::Held(_) => {}
            _ => continue,
        }
        if let Some(ended) = view.last.take() {
            view.stage = Stage::Exited(ended);
        }
    }
}

/// Stops the main containers together, then the sidecars one by one, the last one first: each may serve those that come
/// after it.
fn stop_in_turn(
    desire: &DesiredState,
    observed: &mut Observed,
    grace: Duration,
    why: StopReason,
    plan: &mut Plan,
) {
    let count = desire.containers.len();
    for (index, view) in observed.containers.iter_mut().enumerate() {
        if desire.containers[index].role != Role::Sidecar {
            stop(view, index, grace, why, plan);
        }
    }
    let is_sidecar = |index: &usize| desire.containers[*index].role == Role::Sidecar;
    let at_rest = |observed: &Observed, index: usize| observed.containers[index].at_rest();
    if (0..count).all(|index| is_sidecar(&index) || at_rest(observed, index)) {
        let last = (0..count).rev().filter(is_sidecar);
        if let Some(index) = last.into_iter().find(|&index| !at_rest(observed, index)) {
            stop(&mut observed.containers[index], index, grace, why, plan);
        }
    }
}

/// Terminates a pod: withdraws it from Services, stops the main containers together, then the
/// sidecars in reverse order.
fn end(desire: &DesiredState, observed: &mut Observed, now: Now, plan: &mut Plan) {
    let Some(ending) = &mut observed.ending else {
        return;
    };
    let deadline = ending.since + ending.grace;
    let anything_runs = observed
        .containers
        .iter()
        .any(|view| view.running().is_some());
    match ending.withdrawal {
        Withdrawal::Needed if anything_runs && !ending.grace.is_zero() => {
            ending.withdrawal = Withdrawal::Running;
            plan.actions.push(Action::Withdraw {
                at_most: WITHDRAW_MAX.min(ending.grace / 2),
            });
        }
        Withdrawal::Needed => ending.withdrawal = Withdrawal::Done,
        // A shortened grace period also ends the wait for Services.
        Withdrawal::Running if now.mono >= deadline => ending.withdrawal = Withdrawal::Done,
        _ => {}
    }
    let withdrawn = ending.withdrawal == Withdrawal::Done;
    cut_off(observed, deadline + OVERTIME, now, plan);
    if !withdrawn {
        plan.look_again(deadline);
    }
    begin_no_more(observed, plan);
    if !withdrawn {
        return;
    }
    let grace = deadline.saturating_sub(now.mono);
    stop_in_turn(desire, observed, grace, StopReason::PodEnds, plan);
    if observed.containers.iter().all(ContainerView::at_rest) {
        release(observed, plan);
    }
}

/// What a stop may take beyond the grace period, for a preStop hook that used it up.
const OVERTIME: Duration = Duration::from_secs(3);

/// Kills containers that are still stopping at the deadline, which a second deletion may have
/// brought forward.
fn cut_off(observed: &mut Observed, at: Duration, now: Now, plan: &mut Plan) {
    for (index, view) in observed.containers.iter_mut().enumerate() {
        match &mut view.stage {
            Stage::Stopping(run) if run.killed => {}
            Stage::Stopping(run) if now.mono >= at => {
                run.killed = true;
                plan.actions.push(Action::Kill { index });
            }
            Stage::Stopping(_) => plan.look_again(at),
            _ => {}
        }
    }
}

fn release(observed: &mut Observed, plan: &mut Plan) {
    if !observed.releasing {
        observed.releasing = true;
        plan.actions.push(Action::Release);
    }
}

#[cfg(test)]
mod tests;
