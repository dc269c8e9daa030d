//! A new member queries the others for its ID, and to check that it has not run before.

use std::time::Duration;

use futures::future::join_all;
use raft_store::{Member, Start};
use raft_store_peer::{Group, PeerConfig, ask_members};
use tokio::time::{Instant, sleep, timeout};

use super::{MemberConfig, MemberError};

/// How long to retry: a recent `member add` may not have reached the queried members yet.
const ASK_FOR: Duration = Duration::from_secs(30);
/// The pause between rounds of queries.
const ASK_PAUSE: Duration = Duration::from_millis(250);

/// Refuses to bootstrap a member that another one has seen running before. Its data directory was
/// lost, with its votes and acknowledged entries, so rejoining under the same ID could lose an
/// acknowledged write.
pub(super) async fn check_unseen(
    peer: &PeerConfig,
    config: &MemberConfig,
) -> Result<(), MemberError> {
    let own = config.own_peer_urls();
    let asked = others(config).map(|url| async move {
        let answer = timeout(peer.connect_timeout, ask_members(url, peer.clone()));
        Some((url, answer.await.ok()?.ok()?))
    });
    for (url, group) in join_all(asked).await.into_iter().flatten() {
        let known = myself(&group, own).filter(|member| !member.client_urls.is_empty());
        if let Some(member) = known {
            return Err(MemberError::Forgotten {
                id: member.id,
                own: own.join(", "),
                by: url.clone(),
            });
        }
    }
    Ok(())
}

/// The peer urls of the others.
fn others(config: &MemberConfig) -> impl Iterator<Item = &String> {
    let members = config.initial_cluster.iter();
    members
        .filter(|(name, _)| *name != config.store.name)
        .flat_map(|(_, urls)| urls)
}

/// Asks the other members, one after the other, until one knows a member with this one's peer url.
pub(super) async fn ask(peer: &PeerConfig, config: &MemberConfig) -> Result<Start, MemberError> {
    let own = config.own_peer_urls();
    let others: Vec<&String> = others(config).collect();
    let mut last = "no other member is listed in the initial cluster".to_owned();
    let deadline = Instant::now() + ASK_FOR;
    while !others.is_empty() {
        for url in &others {
            match ask_members(url, peer.clone()).await {
                Ok(group) => match myself(&group, own).map(|member| member.id) {
                    Some(member_id) => {
                        return Ok(Start::Join {
                            cluster_id: group.cluster_id,
                            member_id,
                            members: group.members,
                        });
                    }
                    None => last = format!("the member at {url} does not list this member"),
                },
                Err(error) => last = error.to_string(),
            }
        }
        if Instant::now() >= deadline {
            break;
        }
        tracing::info!("not a member yet: {last}");
        sleep(ASK_PAUSE).await;
    }
    Err(MemberError::NotAdded {
        own: own.join(", "),
        last,
    })
}

/// The member that has one of these peer urls.
fn myself<'a>(group: &'a Group, own: &[String]) -> Option<&'a Member> {
    let mut members = group.members.iter();
    members.find(|member| {
        let mut urls = member.peer_urls.iter();
        urls.any(|url| own.iter().any(|own| same(own, url)))
    })
}

/// Compares URLs, ignoring a trailing slash.
fn same(a: &str, b: &str) -> bool {
    a.trim_end_matches('/') == b.trim_end_matches('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_finds_itself_by_any_of_its_urls() {
        let member = |id, urls: &[&str]| raft_store::Member {
            id,
            peer_urls: urls.iter().map(|url| (*url).to_owned()).collect(),
            ..raft_store::Member::default()
        };
        let group = Group {
            cluster_id: 1,
            members: vec![
                member(1, &["http://10.0.0.1:2380"]),
                member(2, &["http://10.0.0.2:2380/", "http://10.1.0.2:2380"]),
            ],
        };
        let check = |own: &[&str], expect: Option<u64>| {
            let own: Vec<String> = own.iter().map(|url| (*url).to_owned()).collect();
            let found = myself(&group, &own).map(|member| member.id);
            assert_eq!(found, expect, "{own:?}");
        };
        check(&["http://10.0.0.1:2380"], Some(1));
        check(&["http://10.9.0.2:2380", "http://10.0.0.2:2380"], Some(2));
        check(&["http://10.1.0.2:2380/"], Some(2));
        check(&["http://10.0.0.3:2380"], None);
        check(&["https://10.0.0.1:2380"], None);
        check(&[], None);
    }
}
