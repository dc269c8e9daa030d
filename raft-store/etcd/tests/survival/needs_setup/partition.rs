//! Network partitions between members, while clients reach all of them.
//!
//! In the test's network namespace, the members are different users,
//! and routing rules drop what one user sends to another member's address. A member sends on
//! connections that it opened itself, so a rule cuts only one direction.

use std::process::{Command, Output};

use crate::*;

/// The first member's user id. No account is needed for it.
const FIRST_USER: u32 = 61_340;

/// A partition, relative to the leader.
#[derive(Clone, Copy, Debug)]
enum Cut {
    /// It can neither send nor receive.
    Alone,
    /// It receives, but cannot send.
    Mute,
    /// It sends, but cannot receive.
    Deaf,
    /// It is cut off from one member; the third reaches both.
    OneLink,
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_cannot_hear_one_another_lose_nothing_and_answer_as_one_store() {
    if !test_support::isolation::can_configure_network() {
        return test_support::missing("root and a network namespace");
    }
    // Move the local rule, which delivers everything, behind the rules to be added.
    ip("rule add pref 100 lookup local");
    ip("rule del pref 0");
    let dir = tempfile::tempdir().unwrap();
    let group = Group::start_apart(dir.path(), 35, MEMBERS, FIRST_USER);
    let mut test = Test::start(group).await;
    let clients = Clients::start(
        CLIENTS,
        VALUE_BYTES,
        &test.group.addresses(),
        &test.record,
        0,
    );
    let mut said = String::new();
    for cut in [Cut::Alone, Cut::Mute, Cut::Deaf, Cut::OneLink] {
        let (leader, term) = test.leader().await;
        test.more_writes().await;
        let others: Vec<usize> = (0..usize::from(MEMBERS))
            .filter(|at| *at != leader)
            .collect();
        let from_leader = others.iter().map(|other| (leader, *other));
        let to_leader = others.iter().map(|other| (*other, leader));
        let ways: Vec<(usize, usize)> = match cut {
            Cut::Alone => from_leader.chain(to_leader).collect(),
            Cut::Mute => from_leader.collect(),
            Cut::Deaf => to_leader.collect(),
            Cut::OneLink => vec![(leader, others[0]), (others[0], leader)],
        };
        for way in &ways {
            rule("add", &test.group, *way);
        }
        let began = Instant::now();
        if !matches!(cut, Cut::OneLink) {
            let first = until("a write in a later term", async || {
                test.record.first_after(term)
            })
            .await;
            let pause = first.saturating_duration_since(began);
            said += &format!("{cut:?} leader: the next write of another after {pause:?}\n");
        }
        test.more_writes().await;
        for way in &ways {
            rule("del", &test.group, *way);
        }
    }
    test.leader().await;
    clients.stop().await;
    let answers = test.check().await;
    test.members_are_equal().await;
    said += &format!("{answers} answers, none wrong and none lost\n");
    std::io::stderr().write_all(said.as_bytes()).unwrap();
}

/// Adds or deletes the rule that drops one member's outgoing connections to another.
fn rule(change: &str, group: &Group, (from, to): (usize, usize)) {
    let user = FIRST_USER + u32::try_from(from).unwrap();
    let to = std::net::Ipv4Addr::from(group.ip(to));
    ip(&format!(
        "rule {change} pref 10 uidrange {user}-{user} to {to}/32 blackhole"
    ));
}

fn ip(arguments: &str) {
    let Output { status, stderr, .. } = Command::new("ip")
        .args(arguments.split(' '))
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&stderr);
    assert!(status.success(), "ip {arguments}: {status}: {stderr}");
}
