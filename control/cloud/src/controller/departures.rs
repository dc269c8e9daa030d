//! Delays the deletion of machines until they have left the load balancers.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};

use super::{Controller, signed};
use crate::notice::Notice;
use crate::pool::{NodePool, Phase};
use crate::targets::{Departure, REMOVAL_TIMEOUT};

/// A removal that takes longer is reported.
const REPORT_AFTER: SignedDuration = SignedDuration::from_secs(10);

impl Controller {
    /// Follows the machines that are leaving, and returns those that must not be deleted yet. Those that are `gone` never wait.
    pub(super) fn follow_departures(
        &mut self,
        pools: &[NodePool],
        gone: &BTreeSet<String>,
        now: Timestamp,
        notices: &mut Vec<Notice>,
    ) -> BTreeSet<String> {
        let delay = signed(self.calls.provider.deregistration_delay());
        let previous = std::mem::take(&mut self.departures);
        let recorded = pools.iter().flat_map(|pool| {
            let machines = pool.status.machines.iter();
            machines
                .filter(|one| one.phase >= Phase::Draining && one.provider_id.is_some())
                .map(move |machine| (&machine.name, Some(pool)))
        });
        let targets = self.targets.lock();
        let mut waiting = BTreeSet::new();
        for (name, pool) in recorded.chain(self.orphans.iter().map(|name| (name, None))) {
            let departure = targets.departure(name, previous.get(name), now);
            let has_ended = gone.contains(name)
                || self
                    .listing
                    .of_machine(name)
                    .map(|instance| instance.terminated)
                    .min()
                    == Some(true);
            if !has_ended && !departure.is_complete(delay, now) {
                waiting.insert(name.clone());
                if let Some(pool) = pool
                    && let Departure::Registered {
                        service: Some(service),
                        since,
                    } = &departure
                    && now.duration_since(*since) >= REPORT_AFTER
                {
                    let message = format!(
                        "Machine {name} is kept for up to {REMOVAL_TIMEOUT:#}, because it has not left the load balancer of the Service {service}"
                    );
                    notices.push(Notice::warning(pool, "MachineKept", message));
                }
            }
            self.departures.insert(name.clone(), departure);
        }
        waiting
    }
}
