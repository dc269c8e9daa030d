//! Runs each test of a program in its own process and network namespace.
//!
//! [`isolate_tests!`](crate::isolate_tests) takes control before the `main` of the standard harness. The program then starts itself once
//! for each selected test. That child enters a namespace, which requires a single thread, and continues into the standard harness.
//!
//! Where namespaces are forbidden, tests use the machine's network, and [`loopback`](crate::loopback) keeps them apart.

#[cfg(target_os = "linux")]
mod namespace;
#[cfg(target_os = "linux")]
mod runner;

#[cfg(target_os = "linux")]
#[doc(hidden)]
pub use runner::before_main;

/// Set in the process of one test, to [`OWN`] or [`SHARED`].
const NETWORK: &str = "EUSTON_TEST_PROCESS_NETWORK";
const OWN: &str = "own";
#[cfg(target_os = "linux")]
const SHARED: &str = "shared";

/// Whether this test has a network namespace, in which loopback is the only interface.
pub fn has_own_network() -> bool {
    std::env::var_os(NETWORK).is_some_and(|network| network == OWN)
}

/// Whether this test may change its network with programs such as `ip`.
pub fn can_configure_network() -> bool {
    has_own_network() && rustix::process::geteuid().is_root()
}

/// Isolates every test of this program. Call it once, in any module.
#[macro_export]
macro_rules! isolate_tests {
    () => {
        // SAFETY: the section holds pointers to C functions, which may ignore their arguments. With glibc, the standard
        // library works before `main`, including `std::env::args`.
        #[cfg(all(target_os = "linux", target_env = "gnu"))]
        #[allow(unsafe_code)]
        #[used]
        #[unsafe(link_section = ".init_array")]
        static ISOLATE_TESTS: extern "C" fn() = $crate::isolation::before_main;
    };
}
