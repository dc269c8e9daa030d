//! The API group `keyvalue.euston.dev`.

mod bucket;

use euston_model::kind::{Kind, Subresource, VirtualSource};

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    let mut kind = Kind::new(bucket::BucketStrategy, "bucket", true)
        .virtual_source(VirtualSource::Server)
        .with(&[Subresource::Data]);
    kind.verbs = &["delete", "deletecollection", "get", "list"];
    vec![kind]
}
