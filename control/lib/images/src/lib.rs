//! The built-in image registry, and the client that pushes to it and pulls from it.
//!
//! [`Registry`] is an OCI Distribution registry (`/v2/...`) over a folder of content-addressed
//! blobs; any OCI client can push to it. Several servers form one registry by sharing a [`Catalog`]
//! and replicating blobs as [`RegistryPeers`]. [`ImageClient`] uses the same protocol through a
//! `kube::Client`, since the registry is served on the API port, behind the same authentication.
//! [`Puller`] reads images from any registry, with credentials from a [`Keyring`].
//!
//! An image is a single Wasm binary, a file system or a Spin application ([`Layout`]).
//! [`Found::unpack`] turns any of them into a [`Bundle`] on disk.

mod bundle;
mod client;
mod compat;
mod config;
mod contents;
mod credentials;
mod digest;
mod file_layer;
mod files;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
mod layout;
mod listing;
mod package;
mod reference;
mod registry;
mod requirements;
mod roles;
mod rootfs;
mod spin;

pub use bundle::{Bundle, ProgramError};
pub use client::{
    CredentialProviders, Found, FoundFiles, ImageClient, ImageError, Inspected, Listed, Mirror,
    Opened, ProviderConfigError, Pulled, Puller, Pushed, RegistryCa, RegistrySettings,
    names_server,
};
pub use compat::*;
pub use config::{RunConfig, SearchPath};
pub use contents::{Contents, Kind, NotWasm};
pub use credentials::{Credential, Keyring};
pub use digest::{Algorithm, Digest, Hasher};
pub use euston_interfaces::policy::Capabilities;
pub use files::{Entry, Files};
pub use layout::{Layout, LayoutError};
pub use package::Package;
pub use reference::{Reference, ReferenceError, Version};
pub use registry::{
    AutoPruner, BlobStream, Catalog, CatalogError, HttpPeers, ImageNames, Inventory, Limits,
    NoPeers, OpenError, PeerBody, PeerError, PruneError, Registry, RegistryPeers, Stored, Swap,
    Usage, UsageError,
};
pub use requirements::{ImageRequirements, world};
pub use spin::SpinBundle;

/// Items for the other crates of this workspace.
#[doc(hidden)]
pub mod internal {
    pub use crate::file_layer::{FileLayer, PackedLayer};
    pub use crate::roles::{
        FileRoles, READ_ONLY_MAX, RESERVED_DIRECTORY, SITE_DIRECTORY, SiteSettings,
    };
}
