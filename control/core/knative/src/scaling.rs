//! How a revision scales: its `autoscaling.knative.dev/` annotations over the values of `config-autoscaler`.

use std::ops::RangeInclusive;
use std::time::Duration;

use euston_api::field::Path;

use crate::settings::{Autoscaler, Settings};
use crate::values::{COUNT_MAX, Map, Reader, Report};

/// The prefix of the annotations.
pub const PREFIX: &str = "autoscaling.knative.dev/";
pub(crate) const KPA: &str = "kpa.autoscaling.knative.dev";
pub(crate) const HPA: &str = "hpa.autoscaling.knative.dev";
pub(crate) const TARGETS: RangeInclusive<f64> = 0.01..=1e9;
pub(crate) const UNSUPPORTED: &str = "Euston does not support this key";

const WINDOW_SECONDS_MAX: u64 = 3600;
/// Knative's default targets per pod, and the percentage of them that the autoscaler aims at.
const CONCURRENCY: f64 = 100.0;
const RPS: f64 = 200.0;
const UTILIZATION: f64 = 70.0;
/// The default of a HorizontalPodAutoscaler.
const CPU_PERCENTAGE: f64 = 80.0;

/// The metric that a revision scales by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Metric {
    /// Requests in flight.
    Concurrency,
    /// Requests per second.
    Rps,
    /// CPU usage, in percent of the request.
    Cpu,
    /// Memory usage, in MiB.
    Memory,
    /// A pod metric of the custom metrics API.
    Custom(String),
}

impl Metric {
    /// Whether a HorizontalPodAutoscaler scales by it, instead of the request-based autoscaler.
    pub fn needs_hpa(&self) -> bool {
        !matches!(self, Self::Concurrency | Self::Rps)
    }
}

/// The effective values for one revision.
#[derive(Clone, Debug, PartialEq)]
pub struct Scaling {
    /// What is measured.
    pub metric: Metric,
    /// The value of the metric per pod that the autoscaler aims at.
    pub target: f64,
    /// Minimum replicas while a Route refers to the revision.
    pub min: u32,
    /// Maximum replicas; 0 for no limit.
    pub max: u32,
    /// Replicas before the first request.
    pub initial: u32,
    /// Minimum replicas while there are requests.
    pub activation: u32,
    /// The period over which load is averaged.
    pub window: Duration,
    /// The window, if an annotation sets it. Only that applies to a HorizontalPodAutoscaler.
    pub hpa_window: Option<Duration>,
    /// The panic window, in percent of the window.
    pub panic_window: f64,
    /// Required pods, in percent of the ready ones, that start panic mode.
    pub panic_threshold: f64,
    /// How long fewer pods must have sufficed before scaling down.
    pub down_delay: Duration,
    /// How long the last pods remain after an idle window.
    pub retention: Duration,
    /// The largest factor by which one decision increases the replicas.
    pub up_rate: f64,
    /// The largest factor by which one decision reduces them.
    pub down_rate: f64,
}

impl Default for Scaling {
    fn default() -> Self {
        Self {
            metric: Metric::Concurrency,
            target: CONCURRENCY * UTILIZATION / 100.0,
            min: 0,
            max: 0,
            initial: 1,
            activation: 1,
            window: Duration::from_secs(60),
            hpa_window: None,
            panic_window: 10.0,
            panic_threshold: 200.0,
            down_delay: Duration::ZERO,
            retention: Duration::ZERO,
            up_rate: 1000.0,
            down_rate: 2.0,
        }
    }
}

impl Scaling {
    /// Reads the annotations at `path`. Invalid ones are reported and have their defaults, so the result is always usable.
    /// `concurrency` is the revision's limit per pod.
    pub fn read(
        annotations: Option<&Map>,
        concurrency: Option<i64>,
        settings: &Settings,
        path: Path,
    ) -> (Self, Report) {
        let config = &settings.autoscaler;
        let mut keys = Reader::new(annotations, PREFIX, path);
        let mut scaling = config.base.clone();
        scaling.hpa_window = scaling.read_shared_keys(&mut keys, "window");
        scaling.activation = keys.count("activation-scale", 1..=COUNT_MAX).unwrap_or(1);
        scaling.validate_bounds(&mut keys, config);
        (scaling.metric, scaling.target) = metric(&mut keys, concurrency, config);
        if scaling.metric.needs_hpa() {
            for name in [
                "activation-scale",
                "panic-window-percentage",
                "panic-threshold-percentage",
                "scale-down-delay",
                "scale-to-zero-pod-retention-period",
                "target-utilization-percentage",
            ] {
                keys.ignore(name, "it applies only to the metrics concurrency and rps");
            }
        }
        keys.parse("target-burst-capacity", "-1 or at least 0", |text| {
            text.parse().ok().filter(|n: &f64| *n >= 0.0 || *n == -1.0)
        });
        keys.ignore("target-burst-capacity", "nodes always buffer requests");

        if scaling.metric.needs_hpa() || config.keeps_one_pod {
            scaling.min = scaling.min.max(1);
        }
        if scaling.max > 0 {
            scaling.max = scaling.max.max(scaling.min);
        }
        if let Some(limit) = config.max_scale_limit
            && !(1..=limit).contains(&scaling.max)
        {
            scaling.max = limit;
        }
        scaling.initial = scaling.initial.max(scaling.min);
        if scaling.max > 0 {
            scaling.min = scaling.min.min(scaling.max);
            scaling.initial = scaling.initial.min(scaling.max);
        }
        (scaling, keys.finish(UNSUPPORTED))
    }

    /// Reads the keys that the annotations and the ConfigMap have in common. Returns the window, if it is set.
    pub(crate) fn read_shared_keys(
        &mut self,
        keys: &mut Reader<'_>,
        window: &str,
    ) -> Option<Duration> {
        for (name, value) in [
            ("min-scale", &mut self.min),
            ("max-scale", &mut self.max),
            ("initial-scale", &mut self.initial),
        ] {
            *value = keys.count(name, 0..=COUNT_MAX).unwrap_or(*value);
        }
        for (name, value) in [
            ("scale-down-delay", &mut self.down_delay),
            ("scale-to-zero-pod-retention-period", &mut self.retention),
        ] {
            *value = keys
                .duration(name, 0..=WINDOW_SECONDS_MAX)
                .unwrap_or(*value);
        }
        let panic = keys.number("panic-window-percentage", 1.0..=100.0);
        self.panic_window = panic.unwrap_or(self.panic_window);
        let threshold = keys.number("panic-threshold-percentage", 110.0..=1000.0);
        self.panic_threshold = threshold.unwrap_or(self.panic_threshold);
        let window = keys.duration(window, 2..=WINDOW_SECONDS_MAX);
        self.window = window.unwrap_or(self.window);
        window
    }

    /// Rejects the keys whose values contradict others.
    pub(crate) fn validate_bounds(&self, keys: &mut Reader<'_>, config: &Autoscaler) {
        let (min, max) = (self.min, self.max);
        if max > 0 && max < min {
            keys.reject("max-scale", format!("must be at least min-scale, {min}"));
        }
        if let Some(limit) = config.max_scale_limit
            && !(1..=limit).contains(&max)
        {
            let detail = format!("must be from 1 to the cluster's max-scale-limit, {limit}");
            keys.reject("max-scale", detail);
        }
        if config.max_scale_limit.is_some_and(|limit| min > limit) {
            keys.reject("min-scale", "must not exceed the cluster's max-scale-limit");
        }
        if self.activation > 1 && (self.activation < min || max > 0 && self.activation > max) {
            keys.reject("activation-scale", "must be from min-scale to max-scale");
        }
        if self.initial == 0 && config.forbids_zero_initial_scale {
            keys.reject("initial-scale", "allow-zero-initial-scale is false");
        }
    }
}

/// The metric and its target. Without a class, the metric selects the autoscaler.
fn metric(keys: &mut Reader<'_>, concurrency: Option<i64>, config: &Autoscaler) -> (Metric, f64) {
    let class = keys.parse("class", "", Some);
    match class {
        None | Some(KPA | HPA) => {}
        Some(other) if other.ends_with(".knative.dev") => {
            keys.reject("class", format!("must be {KPA} or {HPA}"));
        }
        Some(_) => keys.ignore("class", "a built-in autoscaler scales the revision"),
    }
    let class = class.filter(|class| [KPA, HPA].contains(class));
    let hpa = class.map_or(config.hpa, |class| class == HPA);
    let expected = match class {
        Some(KPA) => format!("concurrency or rps with the class {KPA}"),
        Some(_) => format!("cpu, memory or a custom metric with the class {HPA}"),
        None => "concurrency, rps, cpu or memory".to_owned(),
    };
    let metric = keys.parse("metric", &expected, |name| {
        let metric = match name {
            "concurrency" => Metric::Concurrency,
            "rps" => Metric::Rps,
            "cpu" => Metric::Cpu,
            "memory" => Metric::Memory,
            name if hpa && !name.is_empty() => Metric::Custom(name.to_owned()),
            _ => return None,
        };
        (class.is_none() || metric.needs_hpa() == hpa).then_some(metric)
    });
    let metric = metric.unwrap_or(if hpa {
        Metric::Cpu
    } else {
        Metric::Concurrency
    });
    let target = keys.number("target", TARGETS);
    let utilization = keys.number("target-utilization-percentage", 1.0..=100.0);
    match (metric, target) {
        (Metric::Concurrency, target) => {
            // A target above the limit would only queue requests.
            let target = match concurrency.filter(|n| *n > 0).map(|n| n as f64) {
                Some(limit) => target.map_or(limit, |target| target.min(limit)),
                None => target.or(config.concurrency_target).unwrap_or(CONCURRENCY),
            };
            let utilization = utilization.or(config.concurrency_percentage);
            let target = target * utilization.unwrap_or(UTILIZATION) / 100.0;
            (Metric::Concurrency, target)
        }
        (Metric::Rps, target) => {
            let target = target.or(config.rps_target).unwrap_or(RPS);
            (
                Metric::Rps,
                target * utilization.unwrap_or(UTILIZATION) / 100.0,
            )
        }
        (metric, Some(target)) => (metric, target),
        (metric, None) => {
            if metric != Metric::Cpu {
                keys.reject("metric", format!("requires {PREFIX}target"));
            }
            (Metric::Cpu, CPU_PERCENTAGE)
        }
    }
}

#[cfg(test)]
mod tests {
    use rand_xoshiro::Xoshiro256PlusPlus;
    use rand_xoshiro::rand_core::{RngCore, SeedableRng};

    use super::*;

    /// `annotations` and `config` are `key=value` pairs, separated by spaces.
    fn read(annotations: &str, concurrency: i64, config: &str) -> (Scaling, Report) {
        let map = |text: &str, prefix: &str| -> Map {
            let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
            let pairs = pairs.map(|(key, value)| (format!("{prefix}{key}"), value.to_owned()));
            pairs.collect()
        };
        let mut settings = Settings::default();
        settings.read("config-autoscaler", Some(&map(config, "")));
        let annotations = map(annotations, PREFIX);
        Scaling::read(
            Some(&annotations),
            Some(concurrency),
            &settings,
            Path::default(),
        )
    }

    #[test]
    fn annotations_take_precedence_over_the_config_map() {
        use Metric::{Concurrency, Cpu, Custom, Memory, Rps};
        let target =
            "container-concurrency-target-default=10 container-concurrency-target-percentage=0.5";
        for (annotations, concurrency, config, expect) in [
            ("", 0, "", (Concurrency, 70.0, 0, 0, 60)),
            ("", 10, "", (Concurrency, 7.0, 0, 0, 60)),
            (
                "target=20 targetUtilizationPercentage=100",
                50,
                "",
                (Concurrency, 20.0, 0, 0, 60),
            ),
            ("metric=rps", 5, "", (Rps, 140.0, 0, 0, 60)),
            ("", 0, target, (Concurrency, 5.0, 0, 0, 60)),
            (
                "",
                0,
                "min-scale=1 max-scale=3 stable-window=9s",
                (Concurrency, 70.0, 1, 3, 9),
            ),
            (
                "minScale=0 max-scale=0 window=5m",
                0,
                "min-scale=1 max-scale=3",
                (Concurrency, 70.0, 0, 0, 300),
            ),
            (
                "",
                0,
                "enable-scale-to-zero=false max-scale-limit=4",
                (Concurrency, 70.0, 1, 4, 60),
            ),
            ("metric=cpu target=50", 0, "", (Cpu, 50.0, 1, 0, 60)),
            ("metric=memory target=75", 0, "", (Memory, 75.0, 1, 0, 60)),
            (
                "",
                0,
                "pod-autoscaler-class=hpa.autoscaling.knative.dev",
                (Cpu, 80.0, 1, 0, 60),
            ),
            (
                "class=hpa.autoscaling.knative.dev metric=jobs target=3",
                0,
                "",
                (Custom("jobs".into()), 3.0, 1, 0, 60),
            ),
        ] {
            let (got, report) = read(annotations, concurrency, config);
            assert!(
                report.errors.is_empty() && report.warnings.is_empty(),
                "{report:?}"
            );
            let got = (
                got.metric,
                got.target,
                got.min,
                got.max,
                got.window.as_secs(),
            );
            assert_eq!(got, expect, "{annotations}; {config}");
        }
    }

    #[test]
    fn an_invalid_annotation_is_reported_with_its_key() {
        for (annotations, config) in [
            ("max-scale=five", ""),
            ("minScale=-1", ""),
            ("max-scale=1 min-scale=2", ""),
            ("max-scale=9", "max-scale-limit=4"),
            ("initial-scale=0", "allow-zero-initial-scale=false"),
            ("activation-scale=3 max-scale=2", ""),
            ("window=60", ""),
            ("scaleDownDelay=2h", ""),
            ("target=0", ""),
            ("target-utilization-percentage=101", ""),
            ("target-burst-capacity=-2", ""),
            ("panic-threshold-percentage=100", ""),
            ("class=hap.autoscaling.knative.dev", ""),
            ("metric=latency", ""),
            ("metric=memory", ""),
            ("metric=cpu class=kpa.autoscaling.knative.dev", ""),
        ] {
            let (_, report) = read(annotations, 0, config);
            let paths: Vec<_> = report.errors.iter().map(|e| e.path.to_string()).collect();
            let key = annotations.split('=').next().unwrap();
            assert_eq!(paths, [format!("[{PREFIX}{key}]")], "{annotations}");
        }
    }

    #[test]
    fn any_input_gives_usable_values() {
        let keys = "min-scale max-scale max-scale-limit initial-scale window stable-window target metric class enable-scale-to-zero";
        let values =
            "0 1 2 9 -1 2147483648 1e400 NaN 3s 9h cpu memory false é hpa.autoscaling.knative.dev ";
        for seed in 0..2000 {
            let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
            let mut pick = |words: &'static str| {
                let words: Vec<_> = words.split(' ').collect();
                words[random.next_u32() as usize % words.len()]
            };
            let mut pairs = || {
                [(); 5]
                    .map(|()| format!("{}={}", pick(keys), pick(values)))
                    .join(" ")
            };
            let (got, _) = read(&pairs(), 0, &pairs());
            let max = if got.max == 0 { COUNT_MAX } else { got.max };
            let is_usable = got.min <= got.initial
                && got.initial <= max
                && got.target.is_normal()
                && (2..=3600).contains(&got.window.as_secs())
                && (got.min > 0 || !got.metric.needs_hpa());
            assert!(is_usable, "seed {seed}: {got:?}");
        }
    }
}
