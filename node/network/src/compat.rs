//! Names of earlier releases. A type alias cannot stand for a trait, a function, a constructor or imported
//! variants, so those are re-exports, which Rust cannot deprecate.

#[doc(hidden)]
pub use crate::gateway::ListenPort as PortWish;
#[doc(hidden)]
pub use crate::table::Location as Place;

/// The former name of [`crate::WarmStandby`].
#[deprecated(since = "0.2.0", note = "renamed to `WarmStandby`")]
pub type StandIn = crate::standby::WarmStandby;

/// The former name of [`crate::WarmStandbys`].
#[deprecated(since = "0.2.0", note = "renamed to `WarmStandbys`")]
pub type StandIns = crate::standby::WarmStandbys;

/// The former name of [`crate::EgressClient`].
#[deprecated(since = "0.2.0", note = "renamed to `EgressClient`")]
pub type OutsideClient = crate::outside::EgressClient;

impl crate::table::ServiceTable {
    /// The former name of [`Self::standbys`].
    #[deprecated(since = "0.2.0", note = "renamed to `standbys`")]
    pub fn stand_ins(&self) -> &crate::standby::WarmStandbys {
        self.standbys()
    }
}
