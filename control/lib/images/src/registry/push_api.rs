//! Accepts manifests.

use std::collections::{BTreeSet, HashSet};
use std::time::SystemTime;

use axum::body::Body;
use axum::response::{AppendHeaders, IntoResponse, Response};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName};
use jiff::Timestamp;
use tokio::time::timeout;

use super::Registry;
use super::copies::Missing;
use super::error::OciError;
use super::protocol::created;
use super::repository::{self, Entry, Push};
use crate::layout::{DOCKER_LIST, DOCKER_MANIFEST, INDEX, MANIFEST, Manifest};
use crate::{Algorithm, Digest, Version};

/// Tells a client that it need not maintain a list of referrers under a tag.
const SUBJECT: HeaderName = HeaderName::from_static("oci-subject");

/// What the registry needs to know of a manifest.
struct Described {
    entry: Entry,
    /// The manifests that it lists.
    parts: Vec<Digest>,
    /// The references that are only non-distributable layers, and so may be absent.
    optional: HashSet<Digest>,
    subject: Option<Digest>,
}

impl Registry {
    pub(super) async fn put_manifest(
        &self,
        name: &str,
        version: &Version,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<Response, OciError> {
        let tenant = euston_shares::Tenant::namespace(super::uploads::team_of(name));
        let _place = self.inner.pushes.try_acquire(&tenant, 1).ok_or_else(|| {
            OciError::too_many("too many pushes are in progress; try again shortly".to_owned())
        })?;
        let bytes = self.manifest_bytes(body).await?;
        let digest = version.digest_of(&bytes);
        if let Version::Digest(expected) = version
            && *expected != digest
        {
            return Err(OciError::digest_invalid(format!(
                "the manifest's digest is {digest} and not {expected}"
            )));
        }
        let content_type = headers
            .get(CONTENT_TYPE)
            .and_then(|v| v.to_str().ok())
            .map(|v| v.split(';').next().unwrap_or(v).trim());
        let Described {
            mut entry,
            parts,
            optional,
            subject,
        } = describe(&bytes, content_type)?;
        let index = &self.inner.index;
        let is_sha512 = |digest: &Digest| digest.algorithm() == Algorithm::Sha512;
        if (is_sha512(&digest) || entry.references.iter().any(is_sha512)) && !index.accepts_sha512()
        {
            let why = "sha512 digests are refused until every server is upgraded and has been reached; see `euston member list`";
            return Err(OciError::digest_invalid(why.to_owned()));
        }
        let tag = match version {
            Version::Tag(tag) if repository::is_reserved(tag) => {
                let why = format!("the tag {tag:?} is reserved");
                return Err(OciError::manifest_invalid(why));
            }
            Version::Tag(tag) => Some(tag.as_str()),
            Version::Digest(_) => None,
        };
        let peers = self.inner.copies.peers.list();
        let absent = self.place(digest, &bytes, &entry, &optional).await?;
        entry.references.retain(|blob| !absent.contains(blob));
        let push = Push {
            tag,
            digest,
            entry: &entry,
            subject,
            at: Timestamp::now().as_second(),
        };
        let put = index.put(name, &push, &parts, self.recent_since()).await;
        put.map_err(|e| OciError::index(name, e))?;
        // The removal of a server protects only the blobs that the index had by then.
        if self.inner.copies.peers.list() != peers {
            self.place(digest, &bytes, &entry, &optional).await?;
        }
        let subject = AppendHeaders(subject.map(|subject| (SUBJECT, subject.to_string())));
        let created = created(&format!("/v2/{name}/manifests/{digest}"), digest);
        Ok((subject, created).into_response())
    }

    /// Stores a manifest and everything that it refers to on this server and on a majority, where
    /// they are kept until the index refers to them. Returns those of the `optional` blobs that no server has.
    async fn place(
        &self,
        digest: Digest,
        bytes: &[u8],
        entry: &Entry,
        optional: &HashSet<Digest>,
    ) -> Result<HashSet<Digest>, OciError> {
        let (copies, limits) = (&self.inner.copies, &self.inner.limits);
        // Wall-clock time, which advances during suspend, as the age of blobs does.
        let began = SystemTime::now();
        copies.store(digest, bytes).await?;
        let mut needed = BTreeSet::from([digest]);
        needed.extend(&entry.references);
        let mut absent = HashSet::new();
        let work = async {
            let mut present = Vec::new();
            for blob in needed {
                match copies.bring(blob).await {
                    Ok(()) => present.push(blob),
                    Err(Missing::Nowhere) if optional.contains(&blob) => {
                        absent.insert(blob);
                    }
                    Err(Missing::Nowhere) => return Err(OciError::manifest_blob_unknown(&blob)),
                    Err(unreachable) => return Err(OciError::missing(&blob, unreachable)),
                }
            }
            let spread = copies.spread(&present).await;
            spread.map_err(|e| OciError::unavailable(e.to_string()))
        };
        timeout(limits.push_max, work).await.map_err(|_| {
            let max = limits.push_max;
            OciError::unavailable(format!("the other servers took longer than {max:?}"))
        })??;
        // The blobs' grace period must not expire before the index refers to them.
        if began.elapsed().is_ok_and(|took| took < limits.grace / 2) {
            return Ok(absent);
        }
        let why = "the push took so long that its blobs may be gone";
        Err(OciError::unavailable(why.to_owned()))
    }

    async fn manifest_bytes(&self, body: Body) -> Result<Bytes, OciError> {
        let limits = &self.inner.limits;
        let max = limits.manifest_bytes_max;
        let whole = axum::body::to_bytes(body, max);
        match timeout(limits.body_idle, whole).await {
            Ok(Ok(bytes)) => Ok(bytes),
            Ok(Err(e)) => Err(OciError::too_large(format!(
                "cannot read the manifest, which may have at most {max} bytes: {e}"
            ))),
            Err(_) => Err(OciError::manifest_invalid(format!(
                "the manifest did not arrive within {:?}",
                limits.body_idle
            ))),
        }
    }
}

fn describe(bytes: &[u8], content_type: Option<&str>) -> Result<Described, OciError> {
    let manifest: Manifest = serde_json::from_slice(bytes)
        .map_err(|e| OciError::manifest_invalid(format!("the manifest cannot be read: {e}")))?;
    if manifest.schema_version != 2 {
        return Err(OciError::manifest_invalid(format!(
            "schemaVersion is {} and 2 is expected",
            manifest.schema_version
        )));
    }
    let named = manifest.media_type.as_deref();
    let given = content_type.filter(|t| *t != "application/json");
    if let (Some(named), Some(given)) = (named, given)
        && named != given
    {
        return Err(OciError::manifest_invalid(format!(
            "mediaType is {named} and Content-Type is {given}"
        )));
    }
    let fallback = if manifest.config.is_some() {
        MANIFEST
    } else {
        INDEX
    };
    // BuildKit's cache lists layers in an index.
    let types = [MANIFEST, INDEX, DOCKER_MANIFEST, DOCKER_LIST];
    let parts = manifest.manifests.iter();
    let parts = parts.filter(|part| types.contains(&part.media_type.as_str()));
    let entry = Entry {
        media_type: named.or(given).unwrap_or(fallback).to_owned(),
        size: bytes.len() as u64,
        references: manifest.references().map(|d| d.digest).collect(),
    };
    let mut optional: HashSet<Digest> = manifest.layers.iter().map(|layer| layer.digest).collect();
    let layers = manifest.layers.iter();
    let required = layers.filter(|layer| !layer.is_non_distributable());
    for blob in required.chain(&manifest.config).chain(&manifest.manifests) {
        optional.remove(&blob.digest);
    }
    Ok(Described {
        entry,
        parts: parts.map(|part| part.digest).collect(),
        optional,
        subject: manifest.subject.as_ref().map(|subject| subject.digest),
    })
}
