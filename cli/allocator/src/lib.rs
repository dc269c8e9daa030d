//! The global allocator: mimalloc, behind a small cache for each thread.
//!
//! glibc's allocator keeps a heap per thread, and returns little memory after a burst of pods with many small allocations on many
//! threads. mimalloc does better, but hands out all free blocks of a page before it reuses one, so most blocks have left the CPU's
//! caches by then. The cache here returns the block that was freed last.
//!
//! Linking this crate installs it. It is a crate of its own so that debug builds can optimise it.

#![doc(hidden)]
#![allow(unsafe_code)] // see SAFETY

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr;
use std::time::Duration;

/// The largest cached block: the size of hyper's read buffer.
const BLOCK_BYTES_MAX: usize = 8 << 10;
/// The alignment of all cached blocks, and the size of the smallest.
const ALIGN: usize = 16;
const CLASSES: usize = Class::of_size(BLOCK_BYTES_MAX).index + 1;
/// A thread keeps at most this many blocks of a class, because each prevents the release of its page.
const BIN_BLOCKS_MAX: usize = 32;
/// And at most this many bytes of a class, which makes less than 400 KiB in total.
const BIN_BYTES_MAX: usize = 16 << 10;
const RELEASE_INTERVAL: Duration = Duration::from_secs(10);

unsafe extern "C" {
    /// mimalloc's, which has no precondition.
    safe fn mi_collect(force: bool);
}

/// Returns free pages to the system at intervals. mimalloc does so only while it allocates, so an idle process would keep them.
pub async fn release_free_pages() {
    loop {
        tokio::time::sleep(RELEASE_INTERVAL).await;
        mi_collect(true);
    }
}

thread_local! {
    static CACHE: Cache = const { Cache([const { Bin::new() }; CLASSES]) };
}

/// A size class. As in mimalloc, there are four for each power of two, so rounding up wastes no further memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Class {
    index: usize,
    bytes: usize,
}

impl Class {
    /// `None` if such blocks are not cached.
    fn of(layout: Layout) -> Option<Self> {
        let fits = layout.size() <= BLOCK_BYTES_MAX && layout.align() <= ALIGN;
        fits.then(|| Self::of_size(layout.size()))
    }

    const fn of_size(size: usize) -> Self {
        let units = size.saturating_sub(1) / ALIGN;
        let shift = (units | 4).ilog2() as usize - 2;
        let step = units >> shift;
        Self {
            index: shift * 4 + step,
            bytes: ((step + 1) << shift) * ALIGN,
        }
    }

    /// What mimalloc is asked for.
    fn layout(self) -> Layout {
        // SAFETY: `ALIGN` is a power of two, and `bytes` is at most `BLOCK_BYTES_MAX`.
        unsafe { Layout::from_size_align_unchecked(self.bytes, ALIGN) }
    }
}

/// A stack of free blocks of one class. Each block begins with a pointer to the next.
struct Bin {
    top: Cell<*mut u8>,
    blocks: Cell<usize>,
}

impl Bin {
    const fn new() -> Self {
        Self {
            top: Cell::new(ptr::null_mut()),
            blocks: Cell::new(0),
        }
    }

    fn pop(&self) -> Option<*mut u8> {
        self.blocks.set(self.blocks.get().checked_sub(1)?);
        // SAFETY: the bin was not empty, so it owns `top`, to which `push` has written a pointer.
        let next = unsafe { self.top.get().cast::<*mut u8>().read() };
        Some(self.top.replace(next))
    }

    /// Returns false if the bin is full.
    ///
    /// # Safety
    /// `block` is an unused allocation of `class`, which is this bin's.
    unsafe fn push(&self, block: *mut u8, class: Class) -> bool {
        let blocks = self.blocks.get() + 1;
        if blocks > BIN_BLOCKS_MAX || blocks * class.bytes > BIN_BYTES_MAX {
            return false;
        }
        // SAFETY: every class has the size and alignment for a pointer.
        unsafe { block.cast::<*mut u8>().write(self.top.replace(block)) };
        self.blocks.set(blocks);
        true
    }
}

struct Cache([Bin; CLASSES]);

impl Drop for Cache {
    fn drop(&mut self) {
        let mut class = Class::of_size(1);
        for bin in &self.0 {
            while let Some(block) = bin.pop() {
                // SAFETY: the block came from mimalloc with this layout, and has no other owner.
                unsafe { MiMalloc.dealloc(block, class.layout()) };
            }
            class = Class::of_size(class.bytes + 1);
        }
    }
}

struct Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

// SAFETY: a block of a cached class always comes from mimalloc with that class's layout, which satisfies every layout of the class.
// It belongs either to one caller or to one bin. Nothing here panics or calls the global allocator, and the standard library's
// thread-local storage does not call it either. Once a thread's cache is destroyed, its calls go to mimalloc directly.
unsafe impl GlobalAlloc for Allocator {
    #[inline(always)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some(class) = Class::of(layout) else {
            return unsafe { MiMalloc.alloc(layout) };
        };
        match CACHE.try_with(|cache| cache.0.get(class.index)?.pop()) {
            Ok(Some(block)) => block,
            _ => unsafe { MiMalloc.alloc(class.layout()) },
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { MiMalloc.alloc_zeroed(Class::of(layout).map_or(layout, Class::layout)) }
    }

    #[inline(always)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let Some(class) = Class::of(layout) else {
            return unsafe { MiMalloc.dealloc(block, layout) };
        };
        let push = |bin: &Bin| unsafe { bin.push(block, class) };
        if CACHE.try_with(|cache| cache.0.get(class.index).is_some_and(push)) != Ok(true) {
            unsafe { MiMalloc.dealloc(block, class.layout()) };
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that this is a valid layout.
        let resized = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
        match (Class::of(layout), Class::of(resized)) {
            (None, None) => unsafe { MiMalloc.realloc(block, layout, size) },
            (old, new) if old == new => block,
            _ => unsafe {
                let moved = self.alloc(resized);
                if !moved.is_null() {
                    ptr::copy_nonoverlapping(block, moved, layout.size().min(size));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hint::black_box;

    #[test]
    fn each_size_has_the_smallest_class_that_holds_it() {
        let mut previous = Class::of_size(1);
        assert_eq!((previous.index, previous.bytes), (0, ALIGN));
        for size in 1..=BLOCK_BYTES_MAX {
            let class = Class::of_size(size);
            if size <= previous.bytes {
                assert_eq!(class, previous, "{size}");
            } else {
                assert_eq!(class.index, previous.index + 1, "{size}");
                assert!((size..size + ALIGN.max(size / 4)).contains(&class.bytes));
            }
            previous = class;
        }
        assert_eq!((previous.index + 1, previous.bytes), (CLASSES, 8 << 10));
    }

    #[test]
    fn a_bin_is_bounded_and_returns_the_block_that_was_freed_last() {
        for (size, expect) in [(24, BIN_BLOCKS_MAX), (BLOCK_BYTES_MAX, 2)] {
            let mut blocks: Vec<_> = (0..100).map(|_| black_box(vec![1_u8; size])).collect();
            let free = |block: Vec<u8>| block.as_ptr().addr();
            let freed = free(blocks.pop().unwrap());
            assert_eq!(free(black_box(vec![2_u8; size])), freed);
            drop(blocks);
            let kept = CACHE.with(|cache| cache.0[Class::of_size(size).index].blocks.get());
            assert_eq!(kept, expect);
        }
    }

    #[test]
    fn blocks_keep_their_content_across_sizes_and_threads() {
        let churn = |mut blocks: Vec<Vec<u8>>, seed: usize| {
            for step in 0..20_000 {
                let random = (step + seed).wrapping_mul(0x9e37_79b9) >> 8;
                let tag = (random % blocks.len()) as u8;
                let block = &mut blocks[usize::from(tag)];
                assert!(*block == vec![tag; block.len()]);
                let size = (random >> 8) % (2 << (step % 14));
                if step % 3 == 0 {
                    *block = vec![0; size];
                    assert!(block.iter().all(|byte| *byte == 0));
                    block.clear();
                }
                block.resize(size, tag);
                block.shrink_to_fit();
            }
            blocks
        };
        let mut blocks = vec![Vec::new(); 200];
        for seed in [1, 1 << 16, 1 << 20] {
            let thread = std::thread::spawn(move || churn(blocks, seed));
            blocks = thread.join().unwrap();
        }
    }

    #[test]
    fn alignments_hold() {
        for align in [1, 8, 16, 32, 4096] {
            for size in [1, 24, 48, 5000, 10_000] {
                let layout = Layout::from_size_align(size, align).unwrap();
                // SAFETY: each block is freed once, with its layout.
                unsafe {
                    for block in [(); 8].map(|()| Allocator.alloc(layout)) {
                        assert_eq!(black_box(block).addr() % align, 0, "{layout:?}");
                        Allocator.dealloc(block, layout);
                    }
                }
            }
        }
    }
}
