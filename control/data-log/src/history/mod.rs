//! The I/O behind history: [`recording`] it, reading a [`past`] content, and the [`survey`] by which the [`budget`] and the
//! [`disk`] bound it.

pub(crate) mod budget;
pub(crate) mod disk;
pub(crate) mod past;
pub(crate) mod recording;
pub(crate) mod survey;
