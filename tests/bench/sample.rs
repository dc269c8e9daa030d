//! One server under load: its throughput, and what a request costs its process.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;

use crate::counters::{Counters, SystemCalls};
use crate::load::{self, Load};
use crate::wrk::Wrk;

/// Before every sample, so that pools are full and the scheduler has classified the load.
const WARM_UP: Duration = Duration::from_secs(3);
/// The extra run that counts system calls.
const TRACED: Duration = Duration::from_secs(1);

/// How samples are taken.
pub(crate) struct Sampler {
    /// `None` for the built-in load generator.
    pub(crate) wrk: Option<Wrk>,
    /// Without it, system calls are not counted.
    pub(crate) perf: Option<PathBuf>,
    pub(crate) seconds: Duration,
    pub(crate) rounds: u32,
}

/// The requests of a sample, and the process that serves them.
#[derive(Clone, Copy)]
pub(crate) struct Target {
    pub(crate) pid: u32,
    pub(crate) address: SocketAddr,
    pub(crate) path: &'static str,
    pub(crate) connections: usize,
}

#[derive(Clone, Serialize)]
pub(crate) struct Sample {
    #[serde(flatten)]
    pub(crate) load: Load,
    #[serde(flatten)]
    pub(crate) cost: Cost,
    /// In the order of the rounds.
    pub(crate) rounds_requests_per_second: Vec<f64>,
}

/// The usage of the server's whole process. For Euston that includes both nodes and the control plane.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Cost {
    pub(crate) cpu_micros_per_request: f64,
    pub(crate) context_switches_per_request: f64,
    pub(crate) page_faults_per_request: f64,
    pub(crate) system_calls_per_request: Option<f64>,
}

impl Sampler {
    /// Warms the target up and measures it. System calls are counted in round 0 only, as they hardly vary.
    pub(crate) async fn sample(&self, target: Target, round: u32) -> anyhow::Result<Sample> {
        self.sample_after(WARM_UP, target, round).await
    }

    /// The same with another warm-up.
    pub(crate) async fn sample_after(
        &self,
        warm_up: Duration,
        target: Target,
        round: u32,
    ) -> anyhow::Result<Sample> {
        self.load(target, warm_up).await?;
        let before = Counters::read(target.pid)?;
        let load = self.load(target, self.seconds).await?;
        let usage = Counters::read(target.pid)?.since(&before);
        let system_calls_per_request = match &self.perf {
            Some(perf) if round == 0 => {
                let calls = SystemCalls::start(perf, target.pid).await?;
                let traced = self.load(target, TRACED).await?;
                Some(per_request(calls.stop().await?, &traced))
            }
            _ => None,
        };
        Ok(Sample {
            cost: Cost {
                cpu_micros_per_request: per_request(usage.cpu_micros, &load),
                context_switches_per_request: per_request(usage.context_switches, &load),
                page_faults_per_request: per_request(usage.page_faults, &load),
                system_calls_per_request,
            },
            rounds_requests_per_second: vec![load.requests_per_second],
            load,
        })
    }

    async fn load(&self, target: Target, seconds: Duration) -> anyhow::Result<Load> {
        let Target {
            address,
            path,
            connections,
            ..
        } = target;
        match &self.wrk {
            Some(wrk) => Box::pin(wrk.run(address, path, connections, seconds)).await,
            None => {
                let load =
                    load::run_after(Duration::ZERO, address, path, connections, seconds, None);
                Box::pin(load).await
            }
        }
    }
}

/// The longest time that one target is under load in all rounds.
pub(crate) fn load_time(seconds: Duration, rounds: u32) -> Duration {
    (WARM_UP + seconds) * rounds + TRACED
}

fn per_request(total: u64, load: &Load) -> f64 {
    total as f64 / load.requests as f64
}

impl Sample {
    /// The median of each figure, with the failures of all rounds. `None` without rounds.
    pub(crate) fn median(rounds: &[Self]) -> Option<Self> {
        let first = &rounds.first()?.load;
        let of = |figure: fn(&Load) -> f64| median(rounds.iter().map(|round| figure(&round.load)));
        let rates = rounds.iter().map(|round| round.load.requests_per_second);
        Some(Self {
            load: Load {
                path: first.path,
                connections: first.connections,
                requests: of(|load| load.requests as f64)? as u64,
                failures: rounds.iter().map(|round| round.load.failures).sum(),
                requests_per_second: of(|load| load.requests_per_second)?,
                p50_micros: of(|load| load.p50_micros as f64)? as u64,
                p99_micros: of(|load| load.p99_micros as f64)? as u64,
                generator_cpu_percent: of(|load| load.generator_cpu_percent)?,
            },
            cost: Cost::median(&Vec::from_iter(rounds.iter().map(|round| round.cost)))?,
            rounds_requests_per_second: rates.collect(),
        })
    }

    /// The cells under [`SAMPLE_COLUMNS`] in a Markdown table.
    pub(crate) fn cells(&self) -> String {
        let rates = self.rounds_requests_per_second.iter().copied();
        let [lowest, _, highest] = spread(rates.collect());
        format!(
            "{:.0} ({lowest:.0} to {highest:.0}) | {:.1} | {} | {}",
            self.load.requests_per_second,
            Duration::from_micros(self.load.p99_micros).as_secs_f64() * 1e3,
            self.load.failures,
            self.cost.cells()
        )
    }
}

/// Seven columns. The last four are per request.
pub(crate) const SAMPLE_COLUMNS: &str =
    "Requests/s | p99 ms | Failed | CPU µs | Context switches | Page faults | System calls";

impl Cost {
    /// The median of each figure. `None` without rounds.
    pub(crate) fn median(rounds: &[Self]) -> Option<Self> {
        let of = |figure: fn(&Self) -> f64| median(rounds.iter().map(figure));
        let system_calls = rounds
            .iter()
            .filter_map(|cost| cost.system_calls_per_request);
        Some(Self {
            cpu_micros_per_request: of(|cost| cost.cpu_micros_per_request)?,
            context_switches_per_request: of(|cost| cost.context_switches_per_request)?,
            page_faults_per_request: of(|cost| cost.page_faults_per_request)?,
            system_calls_per_request: median(system_calls),
        })
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        let system_calls = self
            .system_calls_per_request
            .zip(other.system_calls_per_request);
        Self {
            cpu_micros_per_request: self.cpu_micros_per_request - other.cpu_micros_per_request,
            context_switches_per_request: self.context_switches_per_request
                - other.context_switches_per_request,
            page_faults_per_request: self.page_faults_per_request - other.page_faults_per_request,
            system_calls_per_request: system_calls.map(|(own, other)| own - other),
        }
    }

    /// Four cells of a Markdown table.
    pub(crate) fn cells(&self) -> String {
        let system_calls = self.system_calls_per_request;
        format!(
            "{:.1} | {:.2} | {:.2} | {}",
            self.cpu_micros_per_request,
            self.context_switches_per_request,
            self.page_faults_per_request,
            system_calls.map_or_else(String::new, |calls| format!("{calls:.1}"))
        )
    }
}

/// `items` in their order for a round. Odd rounds are reversed, so that a drift of the machine favours none.
pub(crate) fn in_round<T>(items: &[T], round: u32) -> Vec<&T> {
    match round % 2 {
        0 => items.iter().collect(),
        _ => items.iter().rev().collect(),
    }
}

fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let values: Vec<f64> = values.collect();
    (!values.is_empty()).then(|| spread(values)[1])
}

/// Minimum, median and maximum of at least one value.
pub(crate) fn spread(mut values: Vec<f64>) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    let last = values.len() - 1;
    let median = f64::midpoint(values[last / 2], values[last.div_ceil(2)]);
    [values[0], median, values[last]]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_figure_has_its_own_median() {
        let cost = |cpu, switches, system_calls| Cost {
            cpu_micros_per_request: cpu,
            context_switches_per_request: switches,
            page_faults_per_request: 0.0,
            system_calls_per_request: system_calls,
        };
        let rounds = [
            cost(90.0, 2.0, Some(4.0)),
            cost(20.0, 3.0, None),
            cost(30.0, 1.0, None),
        ];
        assert_eq!(Cost::median(&rounds), Some(cost(30.0, 2.0, Some(4.0))));
        assert_eq!(Cost::median(&[]), None);
    }
}
