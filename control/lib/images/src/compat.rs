//! Names of earlier releases. A type alias cannot stand for a trait, a function, a constructor or imported
//! variants, so those are re-exports, which Rust cannot deprecate.

#[doc(hidden)]
pub use crate::RegistryPeers as Siblings;

#[doc(hidden)]
pub use crate::NoPeers as Alone;

/// The former name of [`crate::ImageRequirements`].
#[deprecated(since = "0.2.0", note = "renamed to `ImageRequirements`")]
pub type Needs = crate::ImageRequirements;

/// The former name of [`crate::PeerError`].
#[deprecated(since = "0.2.0", note = "renamed to `PeerError`")]
pub type SiblingError = crate::PeerError;

/// The former name of [`crate::PeerBody`].
#[deprecated(since = "0.2.0", note = "renamed to `PeerBody`")]
pub type SiblingBody = crate::PeerBody;

/// The former name of [`crate::HttpPeers`].
#[deprecated(since = "0.2.0", note = "renamed to `HttpPeers`")]
pub type HttpSiblings<L, S> = crate::HttpPeers<L, S>;

impl crate::Registry {
    /// The former name of [`Self::peer_router`].
    #[deprecated(since = "0.2.0", note = "renamed to `peer_router`")]
    pub fn sibling_router(
        &self,
        may: impl Fn(&http::Extensions) -> bool + Send + Sync + 'static,
    ) -> axum::Router {
        self.peer_router(may)
    }
}
