//! When a node is short of something: the thresholds of the kubelet's `evictionHard`
//! (<https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/>).

use euston_api::quantity::Quantity;
use std::fmt;
use std::str::FromStr;

/// What a node may be short of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Signal {
    /// Memory for guests: of the machine, or of their own budget, whichever is less.
    Memory,
    /// Room where logs, images and volumes are kept.
    Disk,
    /// Free inodes on that file system.
    Inodes,
}

impl Signal {
    const ALL: [(&'static str, Signal); 5] = [
        ("memory.available", Signal::Memory),
        ("nodefs.available", Signal::Disk),
        ("nodefs.inodesFree", Signal::Inodes),
        // Images and volumes share one file system here.
        ("imagefs.available", Signal::Disk),
        ("imagefs.inodesFree", Signal::Inodes),
    ];

    /// As messages name the resource.
    pub(crate) fn resource(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "ephemeral-storage",
            Self::Inodes => "inodes",
        }
    }

    /// The least usage for which evicting a pod helps. Thousands of pods with a few small files
    /// each must not be evicted because something else has filled the disk.
    pub(crate) fn least(self) -> u64 {
        match self {
            Self::Memory => 1,
            Self::Disk => 1 << 20,
            Self::Inodes => 100,
        }
    }
}

/// A resource's available amount and capacity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Reading {
    pub(crate) available: u64,
    pub(crate) capacity: u64,
}

/// The readings of all resources that have thresholds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Readings {
    pub(crate) memory: Reading,
    pub(crate) disk: Reading,
    pub(crate) inodes: Reading,
}

impl Readings {
    pub(crate) fn of(&self, signal: Signal) -> Reading {
        match signal {
            Signal::Memory => self.memory,
            Signal::Disk => self.disk,
            Signal::Inodes => self.inodes,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Limit {
    Amount(u64),
    /// Of the capacity.
    Percent(f64),
}

impl Limit {
    fn amount(self, capacity: u64) -> u64 {
        match self {
            Self::Amount(amount) => amount,
            Self::Percent(percent) => (capacity as f64 * percent / 100.0) as u64,
        }
    }
}

/// The minimum free amount of each resource, written as in the kubelet's flag:
/// `memory.available<100Mi,nodefs.available<10%`.
#[derive(Debug, Clone, PartialEq)]
pub struct EvictionThresholds(Vec<(Signal, Limit)>);

impl Default for EvictionThresholds {
    /// The kubelet's.
    fn default() -> Self {
        Self(vec![
            (Signal::Memory, Limit::Amount(100 << 20)),
            (Signal::Disk, Limit::Percent(10.0)),
            (Signal::Inodes, Limit::Percent(5.0)),
        ])
    }
}

/// A threshold that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid threshold {term:?}: {why}")]
pub struct BadThreshold {
    term: String,
    why: String,
}

impl FromStr for EvictionThresholds {
    type Err = BadThreshold;

    /// An empty text is no thresholds at all.
    fn from_str(text: &str) -> Result<Self, BadThreshold> {
        let terms = text.split(',').filter(|term| !term.trim().is_empty());
        let read = |term: &str| {
            let bad = |why: String| BadThreshold {
                term: term.to_owned(),
                why,
            };
            let (name, limit) = term.split_once('<').ok_or_else(|| {
                bad("expected SIGNAL<AMOUNT, as in memory.available<100Mi".into())
            })?;
            let (_, signal) = Signal::ALL
                .into_iter()
                .find(|(known, _)| *known == name.trim())
                .ok_or_else(|| {
                    let known = Signal::ALL.map(|(name, _)| name).join(", ");
                    bad(format!("the signals are {known}"))
                })?;
            let limit = limit.trim();
            let limit = match limit.strip_suffix('%') {
                Some(percent) => percent
                    .parse()
                    .ok()
                    .filter(|percent| (0.0..=100.0).contains(percent))
                    .map(Limit::Percent)
                    .ok_or_else(|| bad("a percentage is from 0% to 100%".into()))?,
                None => Quantity::parse(limit)
                    .ok()
                    .and_then(|quantity| u64::try_from(quantity.value()).ok())
                    .map(Limit::Amount)
                    .ok_or_else(|| bad("an amount is a quantity, such as 100Mi, or 10%".into()))?,
            };
            Ok((signal, limit))
        };
        terms.map(read).collect::<Result<_, _>>().map(Self)
    }
}

/// A resource that is below its threshold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shortage {
    pub(crate) signal: Signal,
    pub(crate) threshold: u64,
    pub(crate) available: u64,
}

impl EvictionThresholds {
    /// The threshold of a resource with this capacity; 0 if it has none.
    pub(crate) fn of(&self, signal: Signal, capacity: u64) -> u64 {
        let limits = self.0.iter().filter(|(own, _)| *own == signal);
        limits
            .map(|(_, limit)| limit.amount(capacity))
            .max()
            .unwrap_or(0)
    }

    /// What is below its threshold, memory first: it runs out within moments.
    pub(crate) fn shortages(&self, readings: &Readings) -> Vec<Shortage> {
        let short = |(signal, limit): &(Signal, Limit)| {
            let reading = readings.of(*signal);
            let threshold = limit.amount(reading.capacity);
            (reading.available < threshold).then_some(Shortage {
                signal: *signal,
                threshold,
                available: reading.available,
            })
        };
        let mut shortages: Vec<_> = self.0.iter().filter_map(short).collect();
        shortages.sort_by_key(|shortage| shortage.signal != Signal::Memory);
        shortages
    }
}

impl fmt::Display for Shortage {
    /// As the kubelet begins the message of an eviction.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let amount = |amount: u64| match self.signal {
            Signal::Inodes => amount.to_string(),
            _ => amount_of(amount),
        };
        write!(
            f,
            "The node was low on resource: {}. Threshold quantity: {}, available: {}.",
            self.signal.resource(),
            amount(self.threshold),
            amount(self.available)
        )
    }
}

/// Formats bytes as a quantity in Mi or Ki.
pub(crate) fn amount_of(bytes: u64) -> String {
    match bytes {
        0 => "0".into(),
        bytes if bytes.is_multiple_of(1 << 20) => format!("{}Mi", bytes >> 20),
        bytes => format!("{}Ki", bytes.div_ceil(1 << 10)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn readings(memory: u64, disk: u64) -> Readings {
        let of = |available| Reading {
            available,
            capacity: 1 << 30,
        };
        Readings {
            memory: of(memory << 20),
            disk: of(disk << 20),
            inodes: of(1 << 29),
        }
    }

    #[test]
    fn thresholds_are_the_kubelets() {
        for (text, memory, disk, expect) in [
            ("memory.available<100Mi", 100, 1, &[][..]),
            ("memory.available<100Mi", 99, 1, &["memory"]),
            ("nodefs.available<10%", 1, 103, &[]),
            ("nodefs.available<10%", 1, 102, &["ephemeral-storage"]),
            (
                "imagefs.available<10%, memory.available<1Gi",
                1,
                1,
                &["memory", "ephemeral-storage"],
            ),
            ("", 0, 0, &[]),
        ] {
            let thresholds: EvictionThresholds = text.parse().unwrap();
            let shortages = thresholds.shortages(&readings(memory, disk));
            let names: Vec<_> = shortages.iter().map(|s| s.signal.resource()).collect();
            assert_eq!(names, expect, "{text} {memory} {disk}");
        }
        let usual = EvictionThresholds::default();
        let first = usual.shortages(&readings(50, 500))[0].to_string();
        assert_eq!(
            first,
            "The node was low on resource: memory. Threshold quantity: 100Mi, available: 50Mi."
        );
    }

    #[test]
    fn what_cannot_be_read_is_explained() {
        for (text, expect) in [
            ("memory.available=1", "expected SIGNAL<AMOUNT"),
            ("pid.available<1", "the signals are memory.available,"),
            ("memory.available<lots", "an amount is a quantity"),
            ("nodefs.available<110%", "from 0% to 100%"),
        ] {
            let error = text.parse::<EvictionThresholds>().unwrap_err().to_string();
            assert!(error.contains(expect), "{error}");
        }
    }
}
