//! Limits the files that guests have open.
//!
//! Each uses a file descriptor of the node's process, which could neither accept a connection nor
//! write a log without any left. wasmtime opens the files and has only a per-sandbox limit, so they
//! are counted during file system calls, per container and per node.

use euston_platform::descriptors::{self, Class};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use wasmtime::component::ResourceTable;
use wasmtime_wasi::filesystem::Descriptor;

/// Files that a sandbox may always have open, including its volumes.
const ALWAYS: usize = 8;
/// Files are recounted after `open / PART` calls, each of which may have opened one.
const PART: usize = 4;

/// A node's count of open files, and its limit.
#[derive(Debug, Default)]
pub(crate) struct NodeFiles {
    open: AtomicUsize,
    max: usize,
}

impl NodeFiles {
    pub(crate) fn new(max: usize) -> Self {
        Self {
            open: AtomicUsize::new(0),
            max,
        }
    }

    /// Allows half of the process's file descriptor limit.
    pub(crate) fn detect() -> Self {
        Self::new(descriptors::limit() / 2)
    }
}

/// The counts of a container and of its node.
#[derive(Debug, Clone, Default)]
pub(crate) struct FileAccounts {
    container: Arc<AtomicUsize>,
    node: Arc<NodeFiles>,
}

impl FileAccounts {
    pub(crate) fn new(node: Arc<NodeFiles>) -> Self {
        Self {
            container: Arc::default(),
            node,
        }
    }
}

/// A sandbox's count of open files.
#[derive(Debug)]
pub(crate) struct OpenFiles {
    accounts: FileAccounts,
    held: usize,
    calls_left: usize,
}

impl OpenFiles {
    pub(crate) fn new(accounts: FileAccounts) -> Self {
        Self {
            accounts,
            held: 0,
            calls_left: 0,
        }
    }

    /// Called before a file system call. If the sandbox is over the limit, closes all its handles
    /// so that the call traps, and returns the reason.
    pub(crate) fn look(&mut self, table: &mut ResourceTable) -> Option<String> {
        if self.calls_left > 0 {
            self.calls_left -= 1;
            return None;
        }
        let files = table
            .iter_mut()
            .filter_map(|entry| entry.downcast_ref::<Descriptor>());
        let (open, highest) = files.fold((0, 0), |(open, highest), descriptor| {
            let number = match descriptor {
                Descriptor::File(file) => file.file.as_raw_fd(),
                Descriptor::Dir(dir) => dir.dir.as_raw_fd(),
            };
            (open + 1, number.max(highest))
        });
        self.calls_left = open / PART;
        let why = self.count(open).or_else(|| {
            let reserved = descriptors::admit(&highest, Class::Application).err()?;
            Some(reserved.to_string())
        })?;
        *table = ResourceTable::new();
        self.count(0);
        Some(why)
    }

    /// Updates the counts. A container may have as many files open as remain free for all others.
    fn count(&mut self, open: usize) -> Option<String> {
        let (before, node) = (self.held, &self.accounts.node);
        self.held = open;
        let update = |all: &AtomicUsize| {
            if open >= before {
                all.fetch_add(open - before, Ordering::Relaxed) + (open - before)
            } else {
                all.fetch_sub(before - open, Ordering::Relaxed) - (before - open)
            }
        };
        let (container, all) = (update(&self.accounts.container), update(&node.open));
        let free = node.max.saturating_sub(all);
        (open > ALWAYS && container > free).then(|| {
            format!(
                "too many open files: the container has {container}, and all guests of this node have {all} of {}",
                node.max
            )
        })
    }
}

impl Drop for OpenFiles {
    fn drop(&mut self) {
        self.count(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_may_have_as_many_files_as_are_left_for_others() {
        let node = Arc::new(NodeFiles::new(100));
        let container = || FileAccounts::new(Arc::clone(&node));
        let accounts = container();
        let mut one = OpenFiles::new(accounts.clone());
        let mut two = OpenFiles::new(accounts);
        assert_eq!(one.count(40), None);
        assert_eq!(two.count(10), None);
        let why = two.count(11).expect("more than are free");
        assert!(
            why.contains("has 51, and all guests of this node have 51 of 100"),
            "{why}"
        );
        assert_eq!(two.count(8), None, "so many are always free");
        let mut other = OpenFiles::new(container());
        assert_eq!(other.count(26), None);
        assert!(other.count(27).is_some());
        drop((one, two));
        assert_eq!(other.count(50), None);
        drop(other);
        assert_eq!(node.open.load(Ordering::Relaxed), 0);
    }
}
