//! Operating the members of the store.
