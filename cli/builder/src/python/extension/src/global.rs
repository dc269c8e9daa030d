//! Mutable statics.

use core::cell::Cell;

pub struct Global<T>(Cell<T>);

// SAFETY: The guest has one thread.
unsafe impl<T> Sync for Global<T> {}

impl<T: Copy> Global<T> {
    pub const fn new(value: T) -> Self {
        Self(Cell::new(value))
    }

    pub fn get(&self) -> T {
        self.0.get()
    }

    pub fn replace(&self, value: T) -> T {
        self.0.replace(value)
    }
}
