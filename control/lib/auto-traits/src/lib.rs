//! Checked implementations of `Send` and `Sync`, which shorten builds.
//!
//! To prove that a future is `Send`, rustc visits every type that it can reach. In an `#[async_trait]` method the results are not
//! cached, so one reference to a node's shared state costs seconds. An explicit implementation ends the search at that type.

#![doc(hidden)]

/// Implements `Send` and `Sync` for a struct. It compiles only if every field is listed and has both traits.
#[macro_export]
macro_rules! send_and_sync {
    ($name:ident: $($field:ident),+ $(,)?) => {
        const _: fn(&$name) = |value| {
            fn check(_: &(impl Send + Sync)) {}
            let $name { $($field),+ } = value;
            $(check($field);)+
        };
        // SAFETY: the check above is the condition under which the compiler would implement both traits.
        #[allow(unsafe_code)]
        unsafe impl Send for $name {}
        #[allow(unsafe_code)]
        unsafe impl Sync for $name {}
    };
}
