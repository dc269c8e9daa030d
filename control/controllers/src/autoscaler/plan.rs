//! Computes an autoscaler's replica count, status and events. Does no I/O.

use euston_api::time::whole_seconds;
use euston_client::EventType;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerStatus,
    MetricStatus,
};

use super::behavior::{Behavior, Memory};

pub(super) const ABLE: &str = "AbleToScale";
pub(super) const ACTIVE: &str = "ScalingActive";
pub(super) const LIMITED: &str = "ScalingLimited";

/// The replica count that one metric recommends, and the metric's name for events.
#[derive(Clone, Debug)]
pub(super) struct ReplicaRecommendation {
    pub(super) replicas: i32,
    pub(super) name: String,
    pub(super) status: MetricStatus,
}

/// Why a metric gives no recommendation.
#[derive(Clone, Debug)]
pub(super) struct MetricFailure {
    pub(super) reason: &'static str,
    pub(super) message: String,
}

/// The replica count to set with its reason, and the new status.
#[derive(Debug, Default)]
pub(super) struct Decision {
    pub(super) replicas: Option<(i32, String)>,
    pub(super) status: HorizontalPodAutoscalerStatus,
    /// Reason and message of a warning.
    pub(super) warning: Option<(&'static str, String)>,
}

/// Decides the cases that need no metrics: scaling is disabled, or the count is out of bounds.
pub(super) fn without_metrics(
    scaler: &HorizontalPodAutoscaler,
    current: i32,
    now: Timestamp,
) -> Option<Decision> {
    let spec = &scaler.spec;
    let min = spec.min_replicas.unwrap_or(1);
    let mut status = begun(scaler, current, now);
    let (wanted, why) = if current == 0 && min != 0 {
        let message = "scaling is disabled since the replica count of the target is zero";
        set(
            &mut status,
            ACTIVE,
            false,
            ("ScalingDisabled", message),
            now,
        );
        return Some(Decision {
            status,
            ..Decision::default()
        });
    } else if current > spec.max_replicas {
        (
            spec.max_replicas,
            "Current number of replicas above Spec.MaxReplicas",
        )
    } else if current < min {
        (min, "Current number of replicas below Spec.MinReplicas")
    } else {
        return None;
    };
    status.desired_replicas = wanted;
    Some(Decision {
        replicas: Some((wanted, why.to_owned())),
        status,
        warning: None,
    })
}

/// Takes the highest recommendation. An unavailable metric prevents only scaling down.
pub(super) fn by_metrics(
    scaler: &HorizontalPodAutoscaler,
    current: i32,
    wishes: Vec<Result<ReplicaRecommendation, MetricFailure>>,
    memory: &mut Memory,
    now: Timestamp,
) -> Decision {
    let mut status = begun(scaler, current, now);
    let all = wishes.len();
    let (mut good, mut bad) = (Vec::new(), Vec::new());
    for wish in wishes {
        match wish {
            Ok(wish) => good.push(wish),
            Err(trouble) => bad.push(trouble),
        }
    }
    status.current_metrics = Some(good.iter().map(|wish| wish.status.clone()).collect());
    let warning = bad.first().map(|first| {
        let (bad, why) = (bad.len(), &first.message);
        let message =
            format!("invalid metrics ({bad} invalid out of {all}), first error is: {why}");
        ("FailedComputeMetricsReplicas", message)
    });
    // On a tie, the first metric is reported.
    let highest = good
        .into_iter()
        .reduce(|a, b| if b.replicas > a.replicas { b } else { a });
    let highest = highest.filter(|wish| bad.is_empty() || wish.replicas >= current);
    let Some(wish) = highest else {
        if let Some(first) = bad.first() {
            let message = format!(
                "the HPA was unable to compute the replica count: {}",
                first.message
            );
            set(&mut status, ACTIVE, false, (first.reason, &message), now);
        }
        return Decision {
            replicas: None,
            status,
            warning,
        };
    };
    let message = format!(
        "the HPA was able to successfully calculate a replica count from {}",
        wish.name
    );
    set(
        &mut status,
        ACTIVE,
        true,
        ("ValidMetricFound", &message),
        now,
    );
    let why = if wish.replicas > current {
        format!("{} above target", wish.name)
    } else {
        "All metrics below target".to_owned()
    };
    let spec = &scaler.spec;
    let bounds = (spec.min_replicas.unwrap_or(1), spec.max_replicas);
    let settled = Behavior::of(spec).settle(wish.replicas, current, bounds, memory, now);
    set(&mut status, ABLE, true, settled.able, now);
    let within = (
        "DesiredWithinRange",
        "the desired count is within the acceptable range",
    );
    let limited = settled.limited;
    set(
        &mut status,
        LIMITED,
        limited.is_some(),
        limited.unwrap_or(within),
        now,
    );
    status.desired_replicas = settled.replicas;
    let replicas = (settled.replicas != current).then_some((settled.replicas, why));
    Decision {
        replicas,
        status,
        warning,
    }
}

/// The initial status after the target's scale was read successfully.
pub(super) fn begun(
    scaler: &HorizontalPodAutoscaler,
    current: i32,
    now: Timestamp,
) -> HorizontalPodAutoscalerStatus {
    let mut status = scaler.status.clone().unwrap_or_default();
    status.current_replicas = Some(current);
    status.desired_replicas = current;
    status.observed_generation = scaler.metadata.generation;
    let message = "the HPA controller was able to get the target's current scale";
    set(&mut status, ABLE, true, ("SucceededGetScale", message), now);
    status
}

/// Records in the status that the target was scaled.
pub(super) fn scaled(status: &mut HorizontalPodAutoscalerStatus, to: i32, now: Timestamp) {
    status.last_scale_time = Some(whole_seconds(now));
    status.desired_replicas = to;
    let message = format!("the HPA controller was able to update the target scale to {to}");
    set(status, ABLE, true, ("SucceededRescale", &message), now);
}

pub(super) fn set(
    status: &mut HorizontalPodAutoscalerStatus,
    type_: &str,
    holds: bool,
    (reason, message): (&str, &str),
    now: Timestamp,
) {
    let value = if holds { "True" } else { "False" };
    let conditions = status.conditions.get_or_insert_default();
    let place = conditions
        .iter()
        .position(|condition| condition.type_ == type_);
    let since = place
        .map(|place| &conditions[place])
        .filter(|old| old.status == value)
        .and_then(|old| old.last_transition_time.clone());
    let new = HorizontalPodAutoscalerCondition {
        type_: type_.to_owned(),
        status: value.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(since.unwrap_or_else(|| whole_seconds(now))),
        ..HorizontalPodAutoscalerCondition::default()
    };
    match place {
        Some(place) => conditions[place] = new,
        None => conditions.push(new),
    }
}

/// The `SuccessfulRescale` event.
pub(super) fn news(to: i32, why: &str) -> (EventType, &'static str, String) {
    (
        EventType::Normal,
        "SuccessfulRescale",
        format!("New size: {to}; reason: {why}"),
    )
}
