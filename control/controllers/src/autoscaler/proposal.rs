//! Computes the replica count for one metric. Does no I/O.
//!
//! Follows the replica calculator of Kubernetes (`pkg/controller/podautoscaler`):
//! <https://kubernetes.io/docs/tasks/run-application/horizontal-pod-autoscale/#algorithm-details>.
//! Amounts are in thousandths, as they are there.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use euston_api::quantity::{Format, Quantity, parse_milli};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::MetricValueStatus;
use k8s_openapi::api::core::v1::{Container, Pod};

use crate::pods;

/// The CPU initialization period. Usage this soon after a pod's start may not reflect its load.
const CPU_WARMS_UP: Duration = Duration::from_secs(300);
/// A pod that became unready this soon after its start is considered never to have been ready.
const FIRST_READY: Duration = Duration::from_secs(30);

/// A pod's measured usage.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) milli: i64,
    pub(super) at: Timestamp,
    /// The length of the measurement window.
    pub(super) window: Duration,
}

/// The target usage per pod.
#[derive(Clone, Debug)]
pub(super) enum UsageTarget<'a> {
    /// A percentage of the resource request, of one container or of the whole pod.
    Utilization {
        percent: i32,
        resource: &'a str,
        container: Option<&'a str>,
    },
    /// An average value of a resource or of a custom metric.
    Average {
        milli: i64,
        resource: Option<&'a str>,
    },
}

/// How far below and above 1 the usage ratio may be without scaling.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerance {
    pub(super) down: f64,
    pub(super) up: f64,
}

impl Tolerance {
    fn covers(self, ratio: f64) -> bool {
        1.0 - self.down <= ratio && ratio <= 1.0 + self.up
    }
}

/// The current state of the scale target.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target<'a> {
    pub(super) pods: &'a [Arc<Pod>],
    /// The desired replica count (`spec.replicas`).
    pub(super) replicas: i32,
    /// The actual replica count (`status.replicas`).
    pub(super) observed: i32,
    pub(super) tolerance: Tolerance,
    pub(super) now: Timestamp,
}

/// A metric's recommended replica count and its current value.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Proposal {
    pub(super) replicas: i32,
    pub(super) current: MetricValueStatus,
}

pub(super) fn value(milli: i64) -> MetricValueStatus {
    let value = Some(Quantity::from_milli(milli, Format::DecimalSi).to_api());
    MetricValueStatus {
        value,
        ..MetricValueStatus::default()
    }
}

pub(super) fn average(milli: i64) -> MetricValueStatus {
    let average_value = Some(Quantity::from_milli(milli, Format::DecimalSi).to_api());
    MetricValueStatus {
        average_value,
        ..MetricValueStatus::default()
    }
}

/// Rounds up to a replica count, saturating at the limits of `i32`.
fn replicas(exact: f64) -> i32 {
    #[allow(clippy::cast_possible_truncation)] // a cast from a float saturates
    let replicas = exact.ceil() as i32;
    replicas.max(0)
}

#[allow(clippy::cast_precision_loss)] // ratios do not need 64 bits
fn ratio(is: i64, wanted: i64) -> f64 {
    is as f64 / wanted.max(1) as f64
}

/// The proposal for a metric that has one value per pod.
pub(super) fn per_pod(
    aim: &UsageTarget<'_>,
    samples: &HashMap<String, Sample>,
    target: &Target<'_>,
) -> Result<Proposal, String> {
    if target.pods.is_empty() {
        return Err("no pods returned by selector while calculating replica count".to_owned());
    }
    let sorted = sort(aim, samples, target);
    if sorted.measured.is_empty() {
        return Err("did not receive metrics for targeted pods (pods might be unready)".to_owned());
    }
    let requests = match aim {
        UsageTarget::Utilization {
            resource,
            container,
            ..
        } => requests(target.pods, resource, *container)?,
        UsageTarget::Average { .. } => HashMap::new(),
    };
    let mut usage = sorted.measured;
    let seen = usage_ratio(aim, &usage, &requests)?;
    let current = seen.status;
    let stay = || Proposal {
        replicas: target.replicas,
        current: current.clone(),
    };
    let grows = seen.ratio > 1.0;
    if sorted.missing.is_empty() && (sorted.unready.is_empty() || !grows) {
        if target.tolerance.covers(seen.ratio) {
            return Ok(stay());
        }
        let count = f64::from(u32::try_from(usage.len()).unwrap_or(u32::MAX));
        return Ok(Proposal {
            replicas: replicas(seen.ratio * count),
            current,
        });
    }
    // Missing samples must not amplify the change: treat those pods as idle when scaling up and as
    // busy when scaling down.
    for name in sorted.missing {
        let assumed = match aim {
            _ if grows => 0,
            UsageTarget::Utilization { percent, .. } => {
                let request = requests.get(name).copied().unwrap_or_default();
                request.saturating_mul(i64::from(*percent).max(100)) / 100
            }
            UsageTarget::Average { milli, .. } => *milli,
        };
        usage.insert(name, assumed);
    }
    if grows {
        usage.extend(sorted.unready.into_iter().map(|name| (name, 0)));
    }
    let assumed = usage_ratio(aim, &usage, &requests)?.ratio;
    let turned = (assumed > 1.0) != grows;
    if target.tolerance.covers(assumed) || turned {
        return Ok(stay());
    }
    let wanted = replicas(assumed * f64::from(u32::try_from(usage.len()).unwrap_or(u32::MAX)));
    if (grows && wanted < target.replicas) || (!grows && wanted > target.replicas) {
        return Ok(stay());
    }
    Ok(Proposal {
        replicas: wanted,
        current,
    })
}

/// Pods grouped by whether their samples are usable. Terminating pods are omitted.
#[derive(Default)]
struct Sorted<'a> {
    measured: HashMap<&'a str, i64>,
    unready: Vec<&'a str>,
    missing: Vec<&'a str>,
}

fn sort<'a>(
    aim: &UsageTarget<'_>,
    samples: &HashMap<String, Sample>,
    target: &Target<'a>,
) -> Sorted<'a> {
    let mut sorted = Sorted::default();
    let resource = match aim {
        UsageTarget::Utilization { resource, .. } => Some(*resource),
        UsageTarget::Average { resource, .. } => *resource,
    };
    for pod in target.pods {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        if pods::is_terminating(pod) || pods::phase(pod) == "Failed" {
            continue;
        }
        if pods::phase(pod) == "Pending" {
            sorted.unready.push(name);
            continue;
        }
        match samples.get(name) {
            None => sorted.missing.push(name),
            Some(sample) if resource == Some("cpu") && is_warming_up(pod, sample, target.now) => {
                sorted.unready.push(name);
            }
            Some(sample) => drop(sorted.measured.insert(name, sample.milli)),
        }
    }
    sorted
}

fn is_warming_up(pod: &Pod, sample: &Sample, now: Timestamp) -> bool {
    let started = pod
        .status
        .as_ref()
        .and_then(|status| status.start_time.as_ref());
    let (Some(ready), Some(started)) = (pods::condition(pod, pods::READY), started) else {
        return true;
    };
    let changed = ready
        .last_transition_time
        .as_ref()
        .map_or(started.0, |time| time.0);
    let after =
        |time: Timestamp, pause: Duration| time.checked_add(pause).unwrap_or(Timestamp::MAX);
    if after(started.0, CPU_WARMS_UP) > now {
        return ready.status == "False" || sample.at < after(changed, sample.window);
    }
    ready.status == "False" && after(started.0, FIRST_READY) > changed
}

/// Each pod's request for a resource.
fn requests<'a>(
    pods: &'a [Arc<Pod>],
    resource: &str,
    container: Option<&str>,
) -> Result<HashMap<&'a str, i64>, String> {
    let mut requests = HashMap::new();
    for pod in pods {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        let Some(spec) = &pod.spec else { continue };
        let sidecars = spec.init_containers.iter().flatten();
        let sidecars = sidecars.filter(|c| c.restart_policy.as_deref() == Some("Always"));
        let counted = spec.containers.iter().chain(sidecars);
        let mut sum = 0i64;
        for one in counted.filter(|one| container.is_none_or(|name| one.name == name)) {
            let request = request(one, resource).ok_or_else(|| {
                format!(
                    "missing request for {resource} in container {} of Pod {name}",
                    one.name
                )
            })?;
            sum = sum.saturating_add(request);
        }
        requests.insert(name, sum);
    }
    Ok(requests)
}

fn request(container: &Container, resource: &str) -> Option<i64> {
    let requests = container.resources.as_ref()?.requests.as_ref()?;
    parse_milli(requests.get(resource)?)
}

struct Usage {
    ratio: f64,
    status: MetricValueStatus,
}

fn usage_ratio(
    aim: &UsageTarget<'_>,
    usage: &HashMap<&str, i64>,
    requests: &HashMap<&str, i64>,
) -> Result<Usage, String> {
    let total = usage.values().copied().fold(0, i64::saturating_add);
    let mean = total / i64::try_from(usage.len()).unwrap_or(i64::MAX).max(1);
    let mut status = average(mean);
    let ratio = match aim {
        UsageTarget::Average { milli, .. } => ratio(mean, *milli),
        UsageTarget::Utilization { percent, .. } => {
            let of = |name: &&str| requests.get(*name).copied();
            let requested = usage.keys().filter_map(of).fold(0, i64::saturating_add);
            if requested == 0 {
                return Err("no metrics returned matched known pods".to_owned());
            }
            let used = i128::from(total) * 100 / i128::from(requested);
            let used = i32::try_from(used).unwrap_or(i32::MAX);
            status.average_utilization = Some(used);
            self::ratio(i64::from(used), i64::from(*percent))
        }
    };
    Ok(Usage { ratio, status })
}

/// The proposal for a single-valued metric with a `Value` target of `wanted`.
pub(super) fn of_whole(is: i64, wanted: i64, target: &Target<'_>) -> Result<Proposal, String> {
    let ratio = ratio(is, wanted);
    let wanted = if target.replicas == 0 {
        // No tolerance applies at zero replicas, so any load scales up.
        replicas(ratio)
    } else if target.tolerance.covers(ratio) {
        target.replicas
    } else {
        if target.pods.is_empty() {
            return Err("no pods returned by selector while calculating replica count".to_owned());
        }
        let ready = |pod: &&Arc<Pod>| pods::phase(pod) == "Running" && pods::is_ready(pod);
        let ready = target.pods.iter().filter(ready).count();
        replicas(ratio * f64::from(u32::try_from(ready).unwrap_or(u32::MAX)))
    };
    Ok(Proposal {
        replicas: wanted,
        current: value(is),
    })
}

/// The proposal for a single-valued metric with an `AverageValue` target of `wanted` per pod.
pub(super) fn of_share(is: i64, wanted: i64, target: &Target<'_>) -> Proposal {
    let there = i64::from(target.observed);
    let stays = there > 0
        && target
            .tolerance
            .covers(ratio(is, wanted.saturating_mul(there)));
    let replicas = if stays {
        target.observed
    } else {
        replicas(ratio(is, wanted))
    };
    let share = is / there.max(1) + i64::from(is % there.max(1) > 0);
    Proposal {
        replicas,
        current: average(share),
    }
}
