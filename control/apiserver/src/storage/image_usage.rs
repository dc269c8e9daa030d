//! Finds the images that stored objects refer to.
//!
//! It searches the stored JSON of every kind, so it also covers revisions, statuses, annotations and custom resources,
//! whether or not this server has a cache for them. A digest that is merely mentioned counts as used.

use std::collections::HashSet;

use bytes::Bytes;
use euston_images::{Algorithm, Digest, ImageNames, Reference, Version};
use euston_model::error::{ApiError, Result};
use raft_store::{KeyRange, KeyValue, RangeRequest};

use super::{ROOT, Storage, from};

/// Objects that are read at a time.
const PAGE: usize = 2000;
/// Groups and resources that do not count: a Node lists its cache, an Event the past, and a Secret is encoded.
const IGNORED: [(&str, &str); 3] = [("core", "nodes"), ("core", "events"), ("core", "secrets")];
/// The fields that hold a reference: of a container or SpinApp, and of an image volume.
const REFERENCE_FIELDS: [&str; 2] = [r#""image":""#, r#""reference":""#];

/// Where an object is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// Empty for the core group.
    pub group: String,
    /// The plural name of its kind.
    pub resource: String,
    /// Empty for a cluster-wide kind.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

impl Storage {
    /// Every digest in an object.
    ///
    /// # Errors
    /// The store's.
    pub async fn image_digests(&self) -> Result<HashSet<Digest>> {
        let visit = |found: &mut HashSet<Digest>, _: &str, json: &str| found.extend(digests(json));
        self.fold_objects(HashSet::new(), visit).await
    }

    /// The objects that refer to an image.
    ///
    /// # Errors
    /// The store's.
    pub async fn image_users(&self, image: ImageNames) -> Result<Vec<Location>> {
        let visit = move |found: &mut Vec<Location>, key: &str, json: &str| {
            if refers_to(json, &image) {
                found.extend(locate(key));
            }
        };
        self.fold_objects(Vec::new(), visit).await
    }

    /// Visits the key and JSON of every object that counts, as of one revision, on a blocking thread.
    async fn fold_objects<T: Send + 'static>(
        &self,
        mut state: T,
        visit: impl Fn(&mut T, &str, &str) + Clone + Send + 'static,
    ) -> Result<T> {
        let (mut start, mut at_revision) = (Bytes::from_static(ROOT.as_bytes()), None);
        loop {
            let request = RangeRequest {
                at_revision,
                limit: PAGE,
                ..RangeRequest::new(from(KeyRange::prefix(ROOT), start))
            };
            let page = self.store.range(request).await?;
            at_revision.get_or_insert(page.revision);
            let last = page.kvs.last().filter(|_| page.more);
            let next = last.map(|last| [&last.key[..], b"\0"].concat());
            let visit = visit.clone();
            let search = tokio::task::spawn_blocking(move || {
                for KeyValue { key, value, .. } in &page.kvs {
                    let key = String::from_utf8_lossy(key);
                    if counts(&key) {
                        visit(&mut state, &key, &String::from_utf8_lossy(value));
                    }
                }
                state
            });
            let failed = |error| ApiError::internal(format!("the search failed: {error}"));
            state = search.await.map_err(failed)?;
            match next {
                Some(next) => start = next.into(),
                None => return Ok(state),
            }
        }
    }
}

fn counts(key: &str) -> bool {
    let mut parts = key.strip_prefix(ROOT).unwrap_or(key).split('/');
    let kind = parts.next().zip(parts.next());
    kind.is_none_or(|kind| !IGNORED.contains(&kind))
}

fn locate(key: &str) -> Option<Location> {
    let (group, rest) = key.strip_prefix(ROOT)?.split_once('/')?;
    let (resource, rest) = rest.split_once('/')?;
    let (namespace, name) = rest.split_once('/').unwrap_or(("", rest));
    Some(Location {
        group: if group == "core" { "" } else { group }.to_owned(),
        resource: resource.to_owned(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    })
}

fn digests(json: &str) -> impl Iterator<Item = Digest> {
    Algorithm::ALL.into_iter().flat_map(move |algorithm| {
        let length = algorithm.name().len() + 1 + algorithm.hex_digits();
        json.match_indices(algorithm.name())
            .filter_map(move |(at, _)| json.get(at..at + length)?.parse().ok())
    })
}

/// A tag counts in the fields for references, and a digest in any string.
fn refers_to(json: &str, image: &ImageNames) -> bool {
    let is_image = |text: &str| {
        text.parse::<Reference>().is_ok_and(|found| {
            // The address of an API server has a port.
            found.name == image.repository
                && found.host.is_none_or(|host| host.contains(':'))
                && match &found.version {
                    Version::Tag(tag) => image.tags.contains(tag),
                    Version::Digest(digest) => image.digest == Some(*digest),
                }
        })
    };
    let in_field = |field: &&str| {
        let values = json.split(*field).skip(1);
        values
            .filter_map(|rest| rest.split('"').next())
            .any(is_image)
    };
    // The backslash ends a string of JSON within an annotation.
    let mut pinned = json.split(['"', '\\']).filter(|text| text.contains('@'));
    json.contains(&image.repository)
        && (REFERENCE_FIELDS.iter().any(in_field) || pinned.any(is_image))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn an_object_refers_to_an_image_by_tag_or_digest() {
        let digest = Digest::of(b"app");
        let image = ImageNames {
            repository: "team/app".to_owned(),
            tags: vec!["v1".to_owned(), "latest".to_owned()],
            digest: Some(digest),
        };
        let check = |object: Value, expect: bool| {
            assert_eq!(refers_to(&object.to_string(), &image), expect, "{object}");
        };
        check(json!({"image": "team/app:v1"}), true);
        check(json!({"image": "team/app"}), true);
        check(json!({"image": "10.0.0.1:6443/team/app:v1"}), true);
        check(json!({"image": {"reference": "team/app:v1"}}), true);
        check(json!({"imageID": format!("team/app@{digest}")}), true);
        check(json!({"image": format!("team/app:v9@{digest}")}), true);
        check(json!({"image": "team/app:v10"}), false);
        check(json!({"image": "other/team/app:v1"}), false);
        check(json!({"image": "ghcr.io/team/app:v1"}), false);
        check(json!({"name": "team/app"}), false);
        check(json!({"image": format!("copy@{digest}")}), false);
    }

    #[test]
    fn keys_name_their_objects() {
        let pod = locate("/registry/core/pods/shop/web").unwrap();
        assert_eq!(
            [pod.group, pod.resource, pod.namespace, pod.name],
            ["", "pods", "shop", "web"]
        );
        let wide = locate("/registry/example.com/things/one").unwrap();
        assert_eq!(
            [wide.group, wide.namespace, wide.name],
            ["example.com", "", "one"]
        );
        assert!(counts("/registry/core/pods/nodes/events"));
        assert!(counts("/registry/example.com/nodes/a"));
        assert!(!counts("/registry/core/nodes/a"));
    }

    proptest! {
        #![proptest_config(Config { cases: 500, rng_seed: RngSeed::Fixed(29), failure_persistence: None, ..Config::default() })]

        #[test]
        fn a_digest_is_found_in_any_text(
            before in r"(sha256:|[a-f0-9]{0,70}|\PC{0,4}){0,4}",
            after in r"(sha256:|[a-f0-9]{0,70}|\PC{0,4}){0,4}",
        ) {
            for algorithm in Algorithm::ALL {
                let digest = algorithm.digest(before.as_bytes());
                let text = format!("{before}{digest}{after}");
                prop_assert!(digests(&text).any(|found| found == digest));
            }
        }
    }
}
