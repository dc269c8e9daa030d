//! Which of the other servers has a blob.

use std::io;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Copies, majority, within};
use crate::Digest;
use crate::registry::peers::PeerError;

/// Why a blob was not found.
#[derive(Clone, Debug)]
pub(in crate::registry) enum Missing {
    /// There is none.
    Nowhere,
    /// A server that may have it was unreachable or failed to send it. The text names the server
    /// and the cause.
    Unreachable(String),
}

impl From<io::Error> for Missing {
    fn from(e: io::Error) -> Self {
        Self::Unreachable(format!("this server's disk: {e}"))
    }
}

/// When a search gives up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::registry) enum SearchLimit {
    /// When every server has answered or timed out. A blob that was just uploaded is on only one.
    All,
    /// Soon after most have said that they lack the blob. For a client that will then upload it, which repairs it although a
    /// server is down.
    Majority,
}

/// The responses so far.
#[derive(Debug)]
struct SearchResponses {
    /// The number of servers, including this one.
    servers: usize,
    /// Those that do not have it.
    without: usize,
    /// The errors of servers that did not respond, or failed to send the blob.
    failed: Vec<String>,
    /// Whether the index refers to it, so that some server has it.
    referenced: bool,
}

impl SearchResponses {
    /// The result, if it is certain or the remaining responses are unlikely to change it.
    ///
    /// An unreferenced blob counts as missing once a majority lacks it, so that a client's check
    /// before a push does not wait long for a server that is down. A referenced blob exists, so
    /// that shortcut would be wrong.
    fn verdict(&self, all_answered: bool) -> Option<Missing> {
        let most = self.without >= majority(self.servers);
        if !self.referenced && most || all_answered && self.failed.is_empty() {
            Some(Missing::Nowhere)
        } else if all_answered {
            Some(Missing::Unreachable(self.failed.join("; ")))
        } else {
            None
        }
    }
}

/// A server that has the blob.
pub(in crate::registry) struct Holder {
    pub(super) peer: String,
    pub(in crate::registry) size: u64,
}

type PeerResponse = (String, Result<Option<u64>, PeerError>);

/// A search in progress on all other servers.
pub(super) struct Search {
    /// Tasks, so that the requests proceed while the caller fetches from a server that has responded.
    asked: JoinSet<PeerResponse>,
    tally: SearchResponses,
    /// How long to wait for remaining responses that are unlikely to matter.
    patience: Duration,
}

impl Copies {
    /// Queries all other servers concurrently for a blob that this one lacks.
    pub(super) fn search(&self, digest: Digest, effort: SearchLimit) -> Search {
        let peers = self.peers.list();
        let tally = SearchResponses {
            servers: peers.len() + 1,
            without: 1,
            failed: Vec::new(),
            referenced: effort == SearchLimit::All && self.referenced().contains(&digest),
        };
        let ask = |peer: String| {
            let (peers, limit) = (self.peers.clone(), self.limits.sibling_idle);
            async move {
                let answer = within(limit, peers.has(&peer, digest)).await;
                (peer, answer)
            }
        };
        Search {
            asked: peers.into_iter().map(ask).collect(),
            tally,
            patience: match effort {
                SearchLimit::All => self.limits.sibling_idle,
                SearchLimit::Majority => self.limits.sibling_idle / 10,
            },
        }
    }
}

impl Search {
    /// The next server that has the blob, in order of response.
    pub(super) async fn next(&mut self) -> Result<Holder, Missing> {
        loop {
            let verdict = self.tally.verdict(self.asked.is_empty());
            let answer = match verdict {
                None => self.asked.join_next().await,
                Some(missing) => match timeout(self.patience, self.asked.join_next()).await {
                    Ok(Some(answer)) => Some(answer),
                    Ok(None) | Err(_) => return Err(missing),
                },
            };
            match answer {
                Some(Ok((peer, Ok(Some(size))))) => return Ok(Holder { peer, size }),
                Some(Ok((_, Ok(None)))) => self.tally.without += 1,
                Some(Ok((peer, Err(e)))) => self.failed(&peer, &e),
                Some(Err(panic)) => self.tally.failed.push(panic.to_string()),
                None => {}
            }
        }
    }

    /// Records that a server failed to send a blob that it has.
    pub(super) fn failed(&mut self, peer: &str, why: &PeerError) {
        self.tally.failed.push(format!("{peer}: {why}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blob_is_given_up_when_no_answer_is_likely_to_change_that() {
        let check = |servers, without, failed: usize, referenced, all, expect: Option<bool>| {
            let failed = vec!["x".to_owned(); failed];
            let tally = SearchResponses {
                servers,
                without,
                failed,
                referenced,
            };
            let found = tally
                .verdict(all)
                .map(|missing| matches!(missing, Missing::Nowhere));
            assert_eq!(found, expect, "{tally:?} {all}");
        };
        let (nowhere, unreachable, open) = (Some(true), Some(false), None);
        check(1, 1, 0, false, true, nowhere);
        check(1, 1, 0, true, true, nowhere);
        check(3, 1, 0, false, false, open);
        check(3, 2, 0, false, false, nowhere);
        check(3, 2, 0, true, false, open);
        check(3, 2, 1, true, true, unreachable);
        check(3, 3, 0, true, true, nowhere);
        check(3, 1, 2, false, true, unreachable);
        check(5, 3, 2, false, true, nowhere);
        check(2, 1, 1, false, true, unreachable);
    }
}
