//! The recent output of each workload, in memory. It outlasts pods and includes warm standbys, so it can be read after
//! scaling to zero.

mod access;
mod buffer;
pub(crate) mod clock;
mod output;

use ahash::AHashMap;
use buffer::{Buffer, Origin};
use euston_api::logs::NodeLogs;
use euston_client::Informer;
use euston_network::traffic::Workload;
use euston_sandbox::Output;
use euston_shares::{Ledger, Tenant};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use output::RecordedOutput;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The limit for all workloads. Beyond it the largest buffers of the largest namespaces shrink.
const BYTES_MAX: usize = 16 << 20;
/// Workloads without a container here that one namespace keeps, such as finished Jobs. Those that wrote last stay.
const ENDED_MAX: usize = 1000;
/// Ended workloads are counted after this many new ones.
const SWEEP_INTERVAL: usize = 256;

/// The buffers of this node.
#[derive(Default)]
pub(crate) struct RecentLogs {
    /// Locked before any buffer.
    index: Mutex<Index>,
    /// At least the size of all buffers. It is exact after a sweep, and then only grows.
    bytes: AtomicUsize,
}

#[derive(Default)]
struct Index {
    /// By `NAMESPACE/KIND/NAME`. Each container of the workload holds another reference.
    buffers: AHashMap<Box<str>, Arc<Mutex<Buffer>>>,
    added: usize,
}

impl RecentLogs {
    /// Wraps the output of a pod's container, so that it is also kept here.
    pub(crate) fn record_pod<O: Output>(
        self: &Arc<Self>,
        pod: &ObjectMeta,
        container: &str,
        inner: Arc<O>,
    ) -> Arc<RecordedOutput<O>> {
        let origin = Origin {
            pod: pod.name.as_deref().unwrap_or_default().into(),
            container: container.into(),
            standby: false,
        };
        self.record(pod, origin, inner)
    }

    /// The same for the warm standby that a pod of the ReplicaSet `set` leaves.
    pub(crate) fn record_standby<O: Output>(
        self: &Arc<Self>,
        pod: &ObjectMeta,
        (set, container): (&str, &str),
        inner: Arc<O>,
    ) -> Arc<RecordedOutput<O>> {
        let origin = Origin {
            pod: set.into(),
            container: container.into(),
            standby: true,
        };
        self.record(pod, origin, inner)
    }

    fn record<O: Output>(
        self: &Arc<Self>,
        pod: &ObjectMeta,
        origin: Origin,
        inner: Arc<O>,
    ) -> Arc<RecordedOutput<O>> {
        let buffer = self.buffer(Workload::of_pod(pod).parts());
        Arc::new(RecordedOutput::new(self.clone(), buffer, origin, inner))
    }

    /// That of a namespace, kind and name. It is kept at least while the result is held.
    fn buffer(&self, workload: [&str; 3]) -> Arc<Mutex<Buffer>> {
        let key = workload.join("/");
        let index = &mut *self.index.lock();
        let buffer = index.buffers.entry(key.into()).or_insert_with(|| {
            index.added += 1;
            Arc::default()
        });
        let buffer = buffer.clone();
        if index.added >= SWEEP_INTERVAL {
            index.forget_ended();
        }
        buffer
    }

    /// Changes a buffer, and accounts for its growth.
    fn change(&self, buffer: &Mutex<Buffer>, change: impl FnOnce(&mut Buffer)) {
        let mut buffer = buffer.lock();
        let before = buffer.bytes();
        change(&mut buffer);
        let growth = buffer.bytes().saturating_sub(before);
        drop(buffer);
        if growth > 0 {
            self.grow(growth);
        }
    }

    /// See [`Buffer::read`]. `workload` is its namespace, kind and name.
    pub(crate) fn read(&self, workload: [&str; 3], after: i64, tail: usize) -> NodeLogs {
        let key = workload.join("/");
        let buffer = self.index.lock().buffers.get(key.as_str()).cloned();
        buffer.map_or_else(NodeLogs::default, |buffer| buffer.lock().read(after, tail))
    }

    /// Drops the output of each namespace that is deleted, because a new one of that name may belong to other users.
    pub(crate) fn follow(self: Arc<Self>, namespaces: &Informer<Namespace>) {
        namespaces.on_change(move |delta| {
            let Some(old) = delta.old.map(|old| &old.metadata) else {
                return;
            };
            if delta.new.is_none_or(|new| new.metadata.uid != old.uid) {
                self.forget_namespace(old.name.as_deref().unwrap_or_default());
            }
        });
    }

    fn forget_namespace(&self, namespace: &str) {
        let prefix = format!("{namespace}/");
        let buffers = &mut self.index.lock().buffers;
        buffers.retain(|key, _| !key.starts_with(&prefix));
    }

    /// Accounts for a buffer's growth. The caller must not hold that buffer's lock.
    fn grow(&self, bytes: usize) {
        if self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= BYTES_MAX {
            return;
        }
        // This runs on a guest's thread. If the index is in use, a later write sweeps.
        let Some(index) = self.index.try_lock() else {
            return;
        };
        let counted = self.bytes.load(Ordering::Relaxed);
        let mut namespaces = AHashMap::<&str, (usize, Vec<&Mutex<Buffer>>)>::new();
        for (key, buffer) in &index.buffers {
            let (bytes, buffers) = namespaces.entry(namespace_of(key)).or_default();
            *bytes += buffer.lock().bytes();
            buffers.push(buffer);
        }
        let mut namespaces: Vec<_> = namespaces.into_values().collect();
        namespaces.sort_unstable_by_key(|(bytes, _)| *bytes);
        // Each namespace keeps an equal part of what the smaller ones leave. The margin keeps sweeps rare.
        let mut total = 0;
        for (done, (_, buffers)) in namespaces.iter().enumerate() {
            total += shrink(
                buffers,
                (BYTES_MAX / 4 * 3 - total) / (namespaces.len() - done),
            );
        }
        let freed = counted.saturating_sub(total);
        self.bytes.fetch_sub(freed, Ordering::Relaxed);
    }
}

impl Index {
    fn forget_ended(&mut self) {
        self.added = 0;
        let has_ended = |buffer: &Arc<Mutex<Buffer>>| Arc::strong_count(buffer) == 1;
        let ended = self.buffers.iter().filter(|(_, buffer)| has_ended(buffer));
        let mut ended: Vec<_> = ended
            .map(|(key, buffer)| (buffer.lock().last(), key.clone()))
            .collect();
        ended.sort_unstable_by(|a, b| b.cmp(a));
        let mut kept = Ledger::new(ENDED_MAX + ENDED_MAX.div_ceil(7), 0);
        for (time, key) in ended {
            // A workload that wrote nothing has the time 0.
            if time == 0 || !kept.try_add(&Tenant::namespace(namespace_of(&key)), 1) {
                self.buffers.remove(&key);
            }
        }
    }
}

fn namespace_of(key: &str) -> &str {
    key.split('/').next().unwrap_or_default()
}

/// Shrinks the largest buffers until all fit into `bytes_max`, and returns their size.
fn shrink(buffers: &[&Mutex<Buffer>], bytes_max: usize) -> usize {
    let (mut limit, mut total) = (buffer::BYTES_MAX, usize::MAX);
    while total > bytes_max {
        let sizes = buffers.iter().map(|buffer| {
            let mut buffer = buffer.lock();
            if buffer.bytes() > limit {
                buffer.shrink_to(limit);
            }
            buffer.bytes()
        });
        total = sizes.sum();
        limit /= 2;
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;
    use euston_sandbox::{LogLevel, StdStream};

    struct Discard;

    impl Output for Discard {
        fn write(&self, _: StdStream, _: &[u8]) {}
    }

    fn pod(logs: &Arc<RecentLogs>, namespace: &str, name: &str) -> Arc<dyn Output> {
        let meta = ObjectMeta {
            namespace: Some(namespace.to_owned()),
            name: Some(name.to_owned()),
            ..ObjectMeta::default()
        };
        logs.record_pod(&meta, "main", Arc::new(Discard))
    }

    fn lines(logs: &RecentLogs, namespace: &str, name: &str) -> Vec<String> {
        let found = logs.read([namespace, "Pod", name], 0, usize::MAX);
        found.lines.into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn output_is_split_into_lines_and_outlasts_its_container_but_not_its_namespace() {
        let logs = Arc::default();
        let output = pod(&logs, "shop", "a");
        output.write(StdStream::Stdout, b"on");
        output.write(StdStream::Stderr, b"panic");
        output.write(StdStream::Stdout, b"e\n\nwasm trap: quoted\nlast");
        output.write(StdStream::Stderr, b"wasm trap: unreachable\n");
        drop(output);
        let expected = "one||wasm trap: quoted|panic|wasm trap: unreachable|last";
        assert_eq!(lines(&logs, "shop", "a").join("|"), expected);
        let traps = logs.read(["shop", "Pod", "a"], 0, 0).traps;
        let traps = Vec::from_iter(traps.iter().map(|trap| trap.output.join("|")));
        assert_eq!(traps, ["panic"]);

        let cron = pod(&logs, "shop", "cron");
        cron.log(LogLevel::Error, "spin", "failed: the handler returned 1");
        cron.log(LogLevel::Error, "spin", "failed: out of memory: 1 GiB");
        assert_eq!(logs.read(["shop", "Pod", "cron"], 0, 0).traps.len(), 1);

        pod(&logs, "shop-2", "a").write(StdStream::Stdout, b"other\n");
        logs.forget_namespace("shop");
        assert_eq!(logs.read(["shop", "Pod", "a"], 0, 9), NodeLogs::default());
        assert_eq!(lines(&logs, "shop-2", "a"), ["other"]);
    }

    #[test]
    fn noisy_workloads_stay_within_the_limit_and_do_not_displace_a_quiet_one() {
        let logs = Arc::default();
        pod(&logs, "a", "quiet").write(StdStream::Stdout, b"kept\n");
        let flood = vec![b'x'; 2 * buffer::BYTES_MAX];
        for n in 0..200 {
            pod(&logs, "b", &n.to_string()).write(StdStream::Stdout, &flood);
            let buffers = &logs.index.lock().buffers;
            let total: usize = buffers.values().map(|one| one.lock().bytes()).sum();
            assert!(total <= BYTES_MAX, "{total} after {n}");
        }
        assert_eq!(lines(&logs, "a", "quiet"), ["kept"]);
    }

    #[test]
    fn the_oldest_ended_workloads_are_forgotten() {
        let logs = Arc::default();
        let running = pod(&logs, "a", "running");
        running.write(StdStream::Stdout, b"first\n");
        for n in 0..3 * ENDED_MAX {
            pod(&logs, "a", &n.to_string()).write(StdStream::Stdout, b"done\n");
        }
        assert!(logs.index.lock().buffers.len() <= ENDED_MAX + SWEEP_INTERVAL + 2);
        assert_eq!(lines(&logs, "a", "running"), ["first"]);
        assert_eq!(lines(&logs, "a", "2999"), ["done"]);
        assert!(lines(&logs, "a", "0").is_empty());
    }

    #[test]
    fn the_many_workloads_of_a_namespace_displace_nothing_of_another() {
        let logs = Arc::default();
        pod(&logs, "quiet", "job").write(StdStream::Stdout, &b"kept\n".repeat(1000));
        for n in 0..2 * ENDED_MAX {
            pod(&logs, "greedy", &n.to_string()).write(StdStream::Stdout, &[b'x'; 32 << 10]);
        }
        assert_eq!(lines(&logs, "quiet", "job").len(), 1000);
    }
}
