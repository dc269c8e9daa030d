//! Divides the pod network into one range per node. Does no I/O.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::net::Ipv4Addr;

use euston_api::names::parse_cidr;
use ipnet::IpNet;

/// A pod network: its address, its prefix length, and the prefix length of one node's range.
#[derive(Clone, Copy, Debug)]
pub(super) struct Network {
    pub(super) address: Ipv4Addr,
    pub(super) prefix: u8,
    pub(super) node_prefix: u8,
}

impl Network {
    /// How many ranges there are.
    fn ranges(&self) -> u64 {
        1 << self.node_prefix.saturating_sub(self.prefix)
    }

    fn range(&self, index: u64) -> String {
        let offset = index << (32 - u32::from(self.node_prefix));
        let address = u64::from(u32::from(self.address)) + offset;
        // Within 32 bits: the index is below the number of ranges.
        format!(
            "{}/{}",
            Ipv4Addr::from(u32::try_from(address).unwrap_or(u32::MAX)),
            self.node_prefix
        )
    }

    /// The ranges that `cidr` overlaps, first and last; `None` if it lies outside or cannot be read.
    fn overlapped(&self, cidr: &str) -> Option<(u64, u64)> {
        let IpNet::V4(range) = parse_cidr(cidr)?.into() else {
            return None;
        };
        let first = u64::from(range.network().to_bits());
        let last = u64::from(range.broadcast().to_bits());
        let base = u64::from(u32::from(self.address));
        let end = base + (1u64 << (32 - u32::from(self.prefix)));
        let (from, to) = (first.max(base), (last + 1).min(end));
        let step = 1u64 << (32 - u32::from(self.node_prefix));
        (from < to).then(|| ((from - base) / step, (to - 1 - base) / step))
    }
}

/// The allocation of ranges to nodes. Adding a node is cheap at any cluster size.
pub(super) struct Ranges {
    network: Network,
    /// The first and the last range that a node's addresses lie in, by its uid.
    nodes: HashMap<String, (u64, u64)>,
    /// The number of nodes that use each range. Manually assigned CIDRs may overlap.
    taken: BTreeMap<u64, u32>,
}

impl Ranges {
    pub(super) fn new(network: Network) -> Self {
        Self {
            network,
            nodes: HashMap::new(),
            taken: BTreeMap::new(),
        }
    }

    /// Records a node's CIDR, however it was assigned. A CIDR outside the network takes no range.
    pub(super) fn set(&mut self, node: &str, cidr: &str) {
        let ranges = self.network.overlapped(cidr);
        if self.nodes.get(node).copied() == ranges {
            return;
        }
        self.remove(node);
        if let Some((first, last)) = ranges {
            for range in first..=last {
                *self.taken.entry(range).or_default() += 1;
            }
            self.nodes.insert(node.to_owned(), (first, last));
        }
    }

    /// Frees a node's ranges.
    pub(super) fn remove(&mut self, node: &str) {
        let Some((first, last)) = self.nodes.remove(node) else {
            return;
        };
        for range in first..=last {
            if let Entry::Occupied(mut count) = self.taken.entry(range) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        }
    }

    /// Allocates the lowest free range to a node. Repeated calls return the same range. `None` if
    /// all are taken.
    pub(super) fn give(&mut self, node: &str) -> Option<String> {
        if let Some((range, _)) = self.nodes.get(node) {
            return Some(self.network.range(*range));
        }
        let all = 0..self.network.ranges();
        // The first gap in the sorted indexes.
        let free = all
            .zip(self.taken.keys().map(Some).chain(std::iter::repeat(None)))
            .find(|(range, taken)| *taken != Some(range))
            .map(|(range, _)| range)?;
        self.taken.insert(free, 1);
        self.nodes.insert(node.to_owned(), (free, free));
        Some(self.network.range(free))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    fn ranges() -> Ranges {
        Ranges::new(Network {
            address: Ipv4Addr::new(240, 0, 0, 0),
            prefix: 5,
            node_prefix: 18,
        })
    }

    #[test]
    fn the_lowest_free_range_is_given() {
        for (taken, expect) in [
            (vec![], "240.0.0.0/18"),
            (vec!["240.0.0.0/18"], "240.0.64.0/18"),
            (vec!["240.0.64.0/18"], "240.0.0.0/18"),
            (
                vec!["240.0.0.0/18", "240.0.64.0/18", "240.0.192.0/18"],
                "240.0.128.0/18",
            ),
            (vec!["240.0.0.0/16"], "240.1.0.0/18"),
            (vec!["240.0.3.0/24"], "240.0.64.0/18"),
            (vec!["240.0.0.0/4"], "none"),
            (
                vec![
                    // A range assigned by an earlier version.
                    "10.128.0.0/18",
                    "nonsense",
                    "240.0.0.0",
                    "240.0.0.0/40",
                    "",
                ],
                "240.0.0.0/18",
            ),
        ] {
            let mut ranges = ranges();
            for (node, cidr) in taken.iter().enumerate() {
                ranges.set(&node.to_string(), cidr);
            }
            let given = ranges.give("new");
            assert_eq!(given.as_deref().unwrap_or("none"), expect, "{taken:?}");
            assert_eq!(ranges.give("new"), given, "the same again");
        }
    }

    #[test]
    fn all_ranges_are_given_once_and_again_when_they_are_free() {
        let mut ranges = ranges();
        let given: HashSet<String> = (0..8192)
            .map(|node| ranges.give(&node.to_string()).unwrap())
            .collect();
        assert_eq!(given.len(), 8192);
        assert!(given.contains("247.255.192.0/18"));
        assert_eq!(ranges.give("more"), None);
        // Observing the allocated range changes nothing.
        ranges.set("7", "240.1.192.0/18");
        assert_eq!(ranges.give("more"), None);
        ranges.remove("7");
        ranges.remove("7");
        assert_eq!(ranges.give("more").as_deref(), Some("240.1.192.0/18"));
    }

    #[test]
    fn a_range_of_two_nodes_is_free_when_both_are_gone() {
        let mut ranges = ranges();
        ranges.set("a", "240.0.0.0/17");
        ranges.set("b", "240.0.0.0/18");
        ranges.remove("a");
        assert_eq!(ranges.give("c").as_deref(), Some("240.0.64.0/18"));
        ranges.set("b", "240.1.0.0/18");
        assert_eq!(ranges.give("d").as_deref(), Some("240.0.0.0/18"));
    }
}
