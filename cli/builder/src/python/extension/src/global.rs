//! Mutable statics.

use core::cell::Cell;

#[repr(transparent)]
pub struct Global<T>(Cell<T>);

// SAFETY: One thread runs at a time, and none switches within a method.
unsafe impl<T> Sync for Global<T> {}

impl<T> Global<T> {
    pub const fn new(value: T) -> Self {
        Self(Cell::new(value))
    }

    /// `change` must not use this variable, or switch to another stack.
    pub fn with<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        // SAFETY: There is no other reference, as stated above.
        change(unsafe { &mut *self.0.as_ptr() })
    }
}

impl<T: Copy> Global<T> {
    pub fn get(&self) -> T {
        self.0.get()
    }

    pub fn replace(&self, value: T) -> T {
        self.0.replace(value)
    }
}
