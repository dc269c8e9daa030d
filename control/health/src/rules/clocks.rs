//! Machines whose clocks disagree with the majority.

use euston_clock::{Offset, majority};
use jiff::SignedDuration;

use super::Facts;
use crate::report::{Problem, Severity, Subject};

/// Beyond this difference, one side rejects the other's new certificates.
const SKEW_MAX: SignedDuration = SignedDuration::from_mins(5);
const REMEDY: &str = "check its time synchronization with `timedatectl`";

type Clock = (Subject, Offset);

pub(super) fn check(facts: &Facts, out: &mut Vec<Problem>) {
    let all = &facts.servers.all;
    let servers = (all.iter()).filter_map(|one| Some((one.subject(), one.local()?.clock.offset?)));
    // A server's node has the server's clock.
    let agents = (facts.nodes.iter())
        .filter(|node| !facts.servers.is_dev && all.iter().all(|one| one.name != node.name()))
        .filter_map(|node| {
            let subject = Subject::new("", "Node", node.name());
            Some((subject, node.reported()?.clock.offset?))
        });
    let jump = all.first().and_then(|own| own.local()?.clock.jump);
    let (servers, agents) = (Vec::from_iter(servers), Vec::from_iter(agents));
    out.extend(problems(&servers, &agents, jump));
}

/// The offsets are from the cluster time, which has recently made `jump`.
fn problems(servers: &[Clock], agents: &[Clock], jump: Option<SignedDuration>) -> Vec<Problem> {
    let all = [servers, agents].concat();
    let agreed = |clocks: &[Clock]| majority(clocks.iter().map(|one| one.1), clocks.len());
    let agreed = agreed(servers).or_else(|| agreed(&all));
    let (reference, name) = match (agreed, jump) {
        (Some(median), _) => (median, "the other machines"),
        // The jump may have been a correction, so this is only a warning.
        (None, Some(jump)) => (Offset::exact(-jump), "the time before a recent jump"),
        (None, None) => (Offset::default(), "the cluster time"),
    };
    let problem = |(machine, offset): &Clock| {
        let offset = Some(offset.relative_to(reference)).filter(|one| one.is_skewed())?;
        let severity = Severity::failure_if(agreed.is_some() && offset.ahead.abs() > SKEW_MAX);
        let message = format!("its clock is {offset} {name}");
        Some(machine.problem(severity, "ClockSkew", &message, REMEDY))
    };
    all.iter().filter_map(problem).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(servers: &[i64], agents: &[i64], jump: Option<i64>, expect: &str) {
        let clocks = |prefix, seconds: &[i64]| {
            Vec::from_iter(seconds.iter().zip(1..).map(|(seconds, number)| {
                let subject = Subject::new("", "", &format!("{prefix}{number}"));
                (subject, Offset::exact(SignedDuration::from_secs(*seconds)))
            }))
        };
        let jump = jump.map(SignedDuration::from_secs);
        let found = problems(&clocks("s", servers), &clocks("w", agents), jump);
        let found = (found.iter()).map(|one| format!("{} {:?}", one.subject.name, one.severity));
        assert_eq!(Vec::from_iter(found).join(", "), expect);
    }

    #[test]
    fn the_machine_that_disagrees_with_the_majority_is_named() {
        check(&[0, 4, -4], &[5], None, "");
        check(&[3600, 0, 0], &[-120], None, "s1 Failure, w1 Warning");
        check(&[0], &[-3600, -3600], None, "s1 Failure");
        check(&[0, -3600], &[], None, "s2 Warning");
        check(&[0], &[], Some(3600), "s1 Warning");
        check(&[0], &[-3600], Some(3600), "s1 Warning");
        check(&[0], &[0], Some(3600), "");
    }
}
