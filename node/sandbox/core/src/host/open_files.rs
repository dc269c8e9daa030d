//! Limits the files that guests have open.
//!
//! Each uses a file descriptor of the node's process, which could neither accept a connection nor
//! write a log without any left. wasmtime opens the files and has only a per-sandbox limit, so they
//! are counted during file system calls, and the node shares them among its tenants.

use crate::cpu::file_calls;
use euston_platform::descriptors::{self, Class};
use euston_shares::{Ledger, Tenant};
use parking_lot::Mutex;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use wasmtime::component::ResourceTable;
use wasmtime_wasi::filesystem::Descriptor;

/// Files that a namespace may always have open.
const ALWAYS: usize = 8;
/// Files of a sandbox that uses `euston:files`.
const FILES_MAX: usize = 8_192;
/// The descriptor, two streams, and a pollable for each.
const HANDLES_PER_FILE: usize = 5;
pub(crate) const FILE_HANDLES_MAX: usize = FILES_MAX * HANDLES_PER_FILE;
/// Files are recounted after `open / PART` calls, each of which may have opened one.
const PART: usize = 4;

/// A node's count of open files, and its limit.
#[derive(Debug)]
pub(crate) struct NodeFiles {
    open: Mutex<Ledger>,
    max: usize,
}

impl NodeFiles {
    pub(crate) fn new(max: usize) -> Self {
        Self {
            open: Mutex::new(Ledger::new(max, 0)),
            max,
        }
    }

    /// Allows a quarter of the process's file descriptor limit.
    pub(crate) fn detect() -> Self {
        Self::new(descriptors::limit() / 4)
    }
}

/// A container's tenant, and the count of its node.
#[derive(Debug, Clone)]
pub(crate) struct FileAccounts(Arc<(Arc<NodeFiles>, Tenant)>);

impl FileAccounts {
    pub(crate) fn new(node: Arc<NodeFiles>, tenant: Tenant) -> Self {
        Self(Arc::new((node, tenant)))
    }
}

#[cfg(test)]
impl Default for FileAccounts {
    fn default() -> Self {
        Self::new(Arc::new(NodeFiles::detect()), Tenant::CLUSTER)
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
        file_calls::record();
        if self.calls_left > 0 {
            self.calls_left -= 1;
            return None;
        }
        let (open, highest) = scan(table);
        self.calls_left = open / PART;
        let why = self.count(open).or_else(|| {
            let reserved = descriptors::admit(&highest, Class::Application).err()?;
            Some(reserved.to_string())
        })?;
        *table = ResourceTable::new();
        self.count(0);
        Some(why)
    }

    /// A second count for the same container.
    pub(crate) fn another(&self) -> Self {
        Self::new(self.accounts.clone())
    }

    /// The handles that the counted files may need.
    pub(crate) fn handles(&self) -> usize {
        self.held * HANDLES_PER_FILE
    }

    /// Counts a file before it is opened, so that [`Self::look`] does not end the sandbox for it.
    pub(crate) fn reserve_next(&mut self, table: &mut ResourceTable) -> Result<(), String> {
        self.reserve(scan(table).0, 1)?;
        // The call that opens the file would release it again.
        self.calls_left = self.calls_left.max(1);
        Ok(())
    }

    /// Sets the count to `open`, and adds `more` unless it returns the reason against that.
    pub(crate) fn reserve(&mut self, open: usize, more: usize) -> Result<(), String> {
        let refused = match open + more > FILES_MAX {
            true => Some(format!(
                "too many open files: a process can have {FILES_MAX}"
            )),
            false => self.count(open + more),
        };
        refused.map_or(Ok(()), |reason| {
            self.count(open);
            Err(reason)
        })
    }

    /// Updates the count. Returns the reason if it has grown beyond the tenant's share.
    fn count(&mut self, open: usize) -> Option<String> {
        let before = std::mem::replace(&mut self.held, open);
        if open == before {
            return None;
        }
        let (node, tenant) = &*self.accounts.0;
        let mut ledger = node.open.lock();
        let fits = ledger.admits(tenant, open.saturating_sub(before));
        ledger.remove(tenant, before);
        ledger.add(tenant, open);
        let ((namespace, application), all) = (ledger.held(tenant), node.max - ledger.free());
        (!fits && namespace > ALWAYS).then(|| {
            format!(
                "too many open files: the application has {application}, its namespace {namespace}, and all guests of this node {all} of {}",
                node.max
            )
        })
    }
}

/// The number of open files, and their highest descriptor.
fn scan(table: &mut ResourceTable) -> (usize, RawFd) {
    let files = table
        .iter_mut()
        .filter_map(|entry| entry.downcast_ref::<Descriptor>());
    files.fold((0, 0), |(open, highest), descriptor| {
        let number = match descriptor {
            Descriptor::File(file) => file.file.as_raw_fd(),
            Descriptor::Dir(dir) => dir.dir.as_raw_fd(),
        };
        (open + 1, number.max(highest))
    })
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
    fn a_refused_reservation_holds_nothing() {
        let node = Arc::new(NodeFiles::new(160));
        let tenant = Tenant::application("a", "web");
        let mut sandbox = OpenFiles::new(FileAccounts::new(node.clone(), tenant));
        assert_eq!(
            (0..160).find(|open| sandbox.reserve(*open, 1).is_err()),
            Some(120)
        );
        assert_eq!(node.open.lock().free(), 40);
    }

    #[test]
    fn a_namespace_leaves_files_for_others_however_many_sandboxes_it_has() {
        let node = Arc::new(NodeFiles::new(160));
        let open = |namespace, application: usize, count| {
            let tenant = Tenant::application(namespace, application.to_string());
            let mut sandbox = OpenFiles::new(FileAccounts::new(Arc::clone(&node), tenant));
            sandbox.count(count).map_or(Ok(sandbox), Err)
        };
        let flood: Vec<_> = (0..100).flat_map(|n| open("greedy", n, 4)).collect();
        let why = open("greedy", 0, 4).unwrap_err();
        assert!(why.contains("has 8, its namespace 144, and all"), "{why}");
        assert!(open("quiet", 0, 16).is_ok());
        drop(flood);
        assert_eq!(node.open.lock().free(), 160);
    }
}
