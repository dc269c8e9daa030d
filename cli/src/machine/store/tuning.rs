//! Store flags that `euston server` and `euston store` share, named as in etcd where it has them.

use std::time::Duration;

use anyhow::ensure;
use clap::{Args, value_parser};
use raft_store::Config;

/// Flags for the replicated store.
#[derive(Args, Debug, Clone)]
pub(crate) struct StoreOptions {
    /// Milliseconds between the store leader's heartbeats. Use the same value on all members
    #[arg(long, value_name = "MS", default_value_t = 50, value_parser = value_parser!(u64).range(10..=10_000))]
    heartbeat_interval: u64,
    /// Minimum milliseconds without a heartbeat before a leader election; grows with measured latency. Use the same
    /// value on all members [default: 4 heartbeat intervals]
    #[arg(long, value_name = "MS", value_parser = value_parser!(u64).range(40..=50_000))]
    election_timeout: Option<u64>,
    /// Minimum milliseconds that a store request may take; grows with measured latency [default: 5000 plus 2 election
    /// timeouts, at least 10000]
    #[arg(long, value_name = "MS", value_parser = value_parser!(u64).range(100..=600_000))]
    store_request_timeout: Option<u64>,
    /// Store quota: bytes of keys, values and history above which an alarm blocks writes; 0 for no quota
    #[arg(long, value_name = "BYTES", default_value_t = 8 << 30)]
    quota_backend_bytes: u64,
}

impl StoreOptions {
    /// Applies the flags to the configuration of a store.
    ///
    /// # Errors
    /// When the election timeout is too short for the heartbeat interval.
    pub(crate) fn apply(&self, config: &mut Config) -> anyhow::Result<()> {
        let heartbeat = self.heartbeat_interval;
        let election = self.election_timeout.unwrap_or(4 * heartbeat);
        ensure!(
            election >= 4 * heartbeat,
            "--election-timeout is {election} ms, but must be at least 4 times --heartbeat-interval ({heartbeat} ms)"
        );
        config.tick = Duration::from_millis(heartbeat) / 2;
        config.election_timeout = Some(Duration::from_millis(election));
        let request = self.store_request_timeout;
        config.request_timeout =
            Duration::from_millis(request.unwrap_or((5_000 + 2 * election).max(10_000)));
        config.db_bytes_max = self.quota_backend_bytes;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        store: StoreOptions,
    }

    #[test]
    fn timeouts_derive_from_the_flags_that_are_given() {
        let check = |flags: &str, expect: Result<[u64; 3], &str>| {
            let mut config = Config::new("a", "a");
            let flags =
                Flags::try_parse_from(["euston"].into_iter().chain(flags.split_whitespace()));
            let applied = flags
                .map_err(anyhow::Error::from)
                .and_then(|flags| flags.store.apply(&mut config));
            match expect {
                Ok(millis) => {
                    applied.unwrap();
                    let found = [
                        config.tick,
                        config.election_timeout.unwrap(),
                        config.request_timeout,
                    ];
                    assert_eq!(found, millis.map(Duration::from_millis));
                }
                Err(text) => assert!(applied.unwrap_err().to_string().contains(text), "{text}"),
            }
        };
        check("", Ok([25, 200, 10_000]));
        check("--heartbeat-interval 100", Ok([50, 400, 10_000]));
        check("--election-timeout 5000", Ok([25, 5_000, 15_000]));
        check("--store-request-timeout 3000", Ok([25, 200, 3_000]));
        check("--election-timeout 100", Err("at least 4 times"));
        check("--heartbeat-interval 0", Err("10..=10000"));
    }
}
