//! Parses the scaling annotations of a Deployment.

use std::time::Duration;

use euston_api::cron::duration;
use euston_api::owners::controller_of;
use euston_api::scaling::{
    REPLICAS_MAX, REPLICAS_MIN, REQUESTS_PER_POD, SCALE_TO_ZERO, SUBSCRIPTIONS,
};
use k8s_openapi::api::apps::v1::Deployment;

use super::annotations::{
    ACTIVATION, DOWN_DELAY, DOWN_RATE, METRIC, PANIC_THRESHOLD, PANIC_WINDOW, RETENTION, UP_RATE,
};
use super::decider::Settings;

/// The default target concurrency per pod: Knative's 70 % of 100.
const PER_POD: f64 = 70.0;
/// A shorter idle time is too short to be meaningful.
const IDLE_MIN: Duration = Duration::from_secs(2);
/// Knative's maximum. The window is kept in memory as one sample per second.
const IDLE_MAX: Duration = Duration::from_secs(3600);

/// The metric that drives scaling.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Measure {
    /// Requests in flight.
    Concurrency,
    /// Requests per second.
    Rate,
}

/// The scaling parameters of a Deployment.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ScalingConfig {
    idle: Duration,
    per_pod: f64,
    min: u32,
    max: Option<u32>,
    pub(super) measure: Measure,
    /// A fraction of the stable window. `panic_threshold` is a multiple of the current pods.
    panic_window: f64,
    panic_threshold: f64,
    down_delay: Duration,
    linger: Duration,
    activation: u32,
    up_rate: Option<f64>,
    down_rate: Option<f64>,
}

impl ScalingConfig {
    /// Parses the annotations; `None` if scaling is not enabled.
    ///
    /// # Errors
    /// A message about the first invalid annotation.
    pub(super) fn read(deployment: &Deployment) -> Result<Option<Self>, String> {
        let annotations = deployment.metadata.annotations.as_ref();
        let text = |name: &str| {
            annotations
                .and_then(|all| all.get(name))
                .map(String::as_str)
        };
        let Some(idle) = text(SCALE_TO_ZERO) else {
            return Ok(None);
        };
        let read = |text: &str| {
            let nanos = duration(text).ok()?;
            u64::try_from(nanos).ok().map(Duration::from_nanos)
        };
        let time = |name: &str| match text(name) {
            None => Ok(Duration::ZERO),
            Some(text) => read(text)
                .filter(|time| *time <= IDLE_MAX)
                .ok_or_else(|| format!("{name}: {text:?} is not a duration from 0s to 1h")),
        };
        let percentage = |name: &str, usual: f64, least: f64, most: f64| match text(name) {
            None => Ok(usual / 100.0),
            Some(text) => match text.parse::<f64>() {
                Ok(number) if (least..=most).contains(&number) => Ok(number / 100.0),
                _ => Err(format!(
                    "{name}: {text:?} is not a number from {least} to {most}"
                )),
            },
        };
        let rate = |name: &str| match text(name) {
            None => Ok(None),
            Some(text) => match text.parse::<f64>() {
                Ok(rate) if rate.is_finite() && rate > 1.0 => Ok(Some(rate)),
                _ => Err(format!("{name}: {text:?} is not a number greater than 1")),
            },
        };
        let measure = match text(METRIC) {
            None | Some("concurrency") => Measure::Concurrency,
            Some("rps") => Measure::Rate,
            Some(other) => {
                return Err(format!(
                    "{METRIC}: {other:?} is neither concurrency nor rps"
                ));
            }
        };
        let idle = read(idle)
            .filter(|idle| (IDLE_MIN..=IDLE_MAX).contains(idle))
            .ok_or_else(|| {
                format!(
                    "{SCALE_TO_ZERO}: {idle:?} is not a duration from 2s to 1h, such as 60s or 5m"
                )
            })?;
        let number = |name: &str, least: u32| match text(name) {
            None => Ok(None),
            Some(text) => match text.parse::<u32>() {
                Ok(number) if number >= least => Ok(Some(number)),
                _ => Err(format!(
                    "{name}: {text:?} is not a number of at least {least}"
                )),
            },
        };
        Ok(Some(Self {
            idle,
            per_pod: number(REQUESTS_PER_POD, 1)?.map_or(PER_POD, f64::from),
            min: (number(REPLICAS_MIN, 0)?.unwrap_or(0)).max(needs_pod(deployment).into()),
            max: number(REPLICAS_MAX, 1)?,
            measure,
            panic_window: percentage(PANIC_WINDOW, 10.0, 1.0, 100.0)?,
            panic_threshold: percentage(PANIC_THRESHOLD, 200.0, 110.0, 1000.0)?,
            down_delay: time(DOWN_DELAY)?,
            linger: time(RETENTION)?,
            activation: number(ACTIVATION, 1)?.unwrap_or(1),
            up_rate: rate(UP_RATE)?,
            down_rate: rate(DOWN_RATE)?,
        }))
    }

    /// The decider's settings for a Deployment that has `awake` replicas when it is not idle.
    pub(super) fn settings(&self, awake: u32) -> Settings {
        let (min, max) = self.max.map_or((awake, awake), |max| (1, max));
        let usual = Settings::new(self.idle, self.per_pod);
        Settings {
            idle: self.min,
            min: min.max(self.min).max(self.activation.min(max)),
            max: max.max(self.min),
            // At least one sampling interval.
            panic: self
                .idle
                .mul_f64(self.panic_window)
                .max(Duration::from_secs(1)),
            panic_threshold: self.panic_threshold,
            down_delay: self.down_delay,
            linger: self.linger,
            up_max: self.up_rate.unwrap_or(usual.up_max),
            down_max: self.down_rate.unwrap_or(usual.down_max),
            ..usual
        }
    }
}

/// A subscription ends with its last pod, and a message cannot start one. A Knative revision sets its own minimum.
pub(super) fn needs_pod(deployment: &Deployment) -> bool {
    let template = deployment.spec.template.metadata.as_ref();
    let annotations = template.and_then(|meta| meta.annotations.as_ref());
    annotations.is_some_and(|all| all.contains_key(SUBSCRIPTIONS))
        && controller_of(&deployment.metadata).is_none_or(|owner| owner.kind != "Revision")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn annotations_are_read_or_named() {
        let check = |annotations: Value, expect: Result<Option<(u64, f64, u32, u32)>, &str>| {
            let object = json!({"metadata": {"annotations": annotations}});
            let got = ScalingConfig::read(&serde_json::from_value(object).unwrap());
            match (got, expect) {
                (Ok(got), Ok(expect)) => {
                    let got = got.map(|wish| wish.settings(3));
                    let got = got.map(|s| (s.stable.as_secs(), s.target, s.min, s.max));
                    assert_eq!(got, expect, "{annotations}");
                }
                (Err(got), Err(expect)) => assert!(got.contains(expect), "{got}"),
                (got, _) => panic!("{annotations}: {got:?}"),
            }
        };
        check(json!({}), Ok(None));
        check(json!({(REPLICAS_MAX): "5"}), Ok(None));
        check(json!({(SCALE_TO_ZERO): "60s"}), Ok(Some((60, 70.0, 3, 3))));
        check(
            json!({(SCALE_TO_ZERO): "5m", (REPLICAS_MAX): "9", (REQUESTS_PER_POD): "1"}),
            Ok(Some((300, 1.0, 1, 9))),
        );
        check(
            json!({(SCALE_TO_ZERO): "60s", (REPLICAS_MAX): "9", (ACTIVATION): "4"}),
            Ok(Some((60, 70.0, 4, 9))),
        );
        check(
            json!({(SCALE_TO_ZERO): "60s", (PANIC_THRESHOLD): "100"}),
            Err("from 110 to 1000"),
        );
        check(
            json!({(SCALE_TO_ZERO): "60s", (METRIC): "memory"}),
            Err("neither concurrency nor rps"),
        );
        check(
            json!({(SCALE_TO_ZERO): "true"}),
            Err("\"true\" is not a duration"),
        );
        check(
            json!({(SCALE_TO_ZERO): "60s", (UP_RATE): "1"}),
            Err("greater than 1"),
        );
        check(json!({(SCALE_TO_ZERO): "1s"}), Err("from 2s to 1h"));
        check(
            json!({(SCALE_TO_ZERO): "60s", (REPLICAS_MAX): "0"}),
            Err("replicas-max: \"0\" is not a number"),
        );
    }
}
