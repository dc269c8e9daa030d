//! One repository: its tags and manifests. Pure; what a catalogue keeps of it is JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Digest, Version};

const FORMAT: u32 = 1;
/// [`Repository::pushed`] is stored as tags of the form `_pushed.SECONDS.HEX`, because earlier releases reject unknown fields.
const PUSHED_TAG: &str = "_pushed.";

/// A repository as a catalogue keeps it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Repository {
    /// The version of the stored format.
    version: u32,
    pub(super) tags: BTreeMap<String, Digest>,
    pub(super) manifests: BTreeMap<Digest, Entry>,
    /// The Unix time of manifests that were pushed by digest, until a tag or an index refers to them.
    #[serde(skip)]
    pushed: BTreeMap<Digest, i64>,
}

/// The subject of each manifest that has one.
pub(super) type Subjects = BTreeMap<Digest, Digest>;

/// A manifest that a client pushes.
pub(super) struct Push<'a> {
    pub(super) tag: Option<&'a str>,
    pub(super) digest: Digest,
    pub(super) entry: &'a Entry,
    pub(super) subject: Option<Digest>,
    /// The Unix time.
    pub(super) at: i64,
}

/// Whether clients may not use this tag, because it is part of the stored format.
pub(super) fn is_reserved(tag: &str) -> bool {
    parse_pushed(tag).is_some()
}

fn parse_pushed(tag: &str) -> Option<(Digest, i64)> {
    let (seconds, hex) = tag.strip_prefix(PUSHED_TAG)?.split_once('.')?;
    Some((Digest::from_hex(hex)?, seconds.parse().ok()?))
}

/// A manifest: its bytes are the blob of the same digest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Entry {
    pub(super) media_type: String,
    pub(super) size: u64,
    /// What it refers to, so that nothing has to be read again to know which blobs are in use.
    pub(super) references: Vec<Digest>,
}

impl Default for Repository {
    fn default() -> Self {
        Self {
            version: FORMAT,
            tags: BTreeMap::new(),
            manifests: BTreeMap::new(),
            pushed: BTreeMap::new(),
        }
    }
}

impl Repository {
    pub(super) fn decode(bytes: &[u8]) -> io::Result<Self> {
        let mut repository: Self = serde_json::from_slice(bytes)?;
        if repository.version != FORMAT {
            let found = repository.version;
            let why = format!("its format is {found} and this program knows {FORMAT}");
            return Err(io::Error::other(why));
        }
        let pushed = repository.tags.keys().filter_map(|tag| parse_pushed(tag));
        repository.pushed = pushed.collect();
        repository.tags.retain(|tag, _| !is_reserved(tag));
        Ok(repository)
    }

    pub(super) fn encode(&self) -> io::Result<Bytes> {
        let mut stored = self.clone();
        for (digest, at) in &self.pushed {
            let tag = format!("{PUSHED_TAG}{at}.{}", digest.hex());
            stored.tags.insert(tag, *digest);
        }
        Ok(serde_json::to_vec(&stored)?.into())
    }

    pub(super) fn find(&self, version: &Version) -> Option<(Digest, &Entry)> {
        let digest = match version {
            Version::Tag(tag) => *self.tags.get(tag)?,
            Version::Digest(digest) => *digest,
        };
        Some((digest, self.manifests.get(&digest)?))
    }

    /// This one with one manifest more, and a tag that points to it.
    pub(super) fn with(&self, tag: Option<&str>, digest: Digest, entry: &Entry) -> Self {
        let mut next = self.clone();
        next.manifests.insert(digest, entry.clone());
        if let Some(tag) = tag {
            next.tags.insert(tag.to_owned(), digest);
        }
        next
    }

    /// This one after a push. Forgets the pushes by digest that are not after `recent_since`.
    pub(super) fn after(&self, push: &Push<'_>, recent_since: i64) -> Self {
        let mut next = self.with(push.tag, push.digest, push.entry);
        next.pushed.retain(|digest, at| {
            *at > recent_since && *digest != push.digest && !push.entry.references.contains(digest)
        });
        // A referrer stays as long as its subject, and needs no record of its own.
        if push.tag.is_none() && !self.has(push.subject.as_ref()) {
            next.pushed.insert(push.digest, push.at);
        }
        next
    }

    /// Whether there is a subject, and it is one of the manifests.
    pub(super) fn has(&self, subject: Option<&Digest>) -> bool {
        subject.is_some_and(|subject| self.manifests.contains_key(subject))
    }

    /// The manifests that have no tag, were not pushed by digest after `recent_since`, are not selected by `keep`,
    /// and are neither part of an index that stays nor referrers of a manifest that stays.
    pub(super) fn unused(
        &self,
        recent_since: i64,
        subjects: &Subjects,
        keep: impl Fn(&Digest) -> bool,
    ) -> BTreeSet<Digest> {
        let mut unused: BTreeSet<Digest> = self.manifests.keys().copied().collect();
        let recent = self.pushed.iter().filter(|(_, at)| **at > recent_since);
        let mut staying: Vec<&Digest> = (self.manifests.keys().filter(|digest| keep(digest)))
            .chain(self.tags.values())
            .chain(recent.map(|(digest, _)| digest))
            .collect();
        let mut referrers: BTreeMap<&Digest, Vec<&Digest>> = BTreeMap::new();
        for (referrer, subject) in subjects {
            referrers.entry(subject).or_default().push(referrer);
        }
        while let Some(digest) = staying.pop() {
            if unused.remove(digest)
                && let Some(entry) = self.manifests.get(digest)
            {
                staying.extend(&entry.references);
                staying.extend(referrers.remove(digest).unwrap_or_default());
            }
        }
        unused
    }

    /// This one without these manifests and their tags.
    pub(super) fn without_all(&self, digests: &BTreeSet<Digest>) -> Self {
        let mut next = self.clone();
        next.manifests.retain(|digest, _| !digests.contains(digest));
        next.tags.retain(|_, digest| !digests.contains(digest));
        next.pushed.retain(|digest, _| !digests.contains(digest));
        next
    }

    /// Every manifest with its tags, except the untagged ones that are part of an index.
    pub(super) fn images(&self) -> BTreeMap<Digest, Vec<String>> {
        let mut images: BTreeMap<_, _> = (self.manifests.keys())
            .map(|digest| (*digest, Vec::new()))
            .collect();
        for part in self.manifests.values().flat_map(|entry| &entry.references) {
            images.remove(part);
        }
        for (tag, digest) in &self.tags {
            images.entry(*digest).or_default().push(tag.clone());
        }
        images
    }

    /// The [images](Self::images) that contain a blob or manifest, as `NAME:TAG` or else `NAME@DIGEST`.
    pub(super) fn images_with(&self, name: &str, blob: &Digest) -> Vec<String> {
        let mut containing = BTreeSet::from([*blob]);
        let mut pending = vec![*blob];
        while let Some(part) = pending.pop() {
            for (digest, entry) in &self.manifests {
                if entry.references.contains(&part) && containing.insert(*digest) {
                    pending.push(*digest);
                }
            }
        }
        let mut names = Vec::new();
        for (digest, tags) in self.images() {
            if containing.contains(&digest) {
                names.extend(tags.is_empty().then(|| format!("{name}@{digest}")));
                names.extend(tags.iter().map(|tag| format!("{name}:{tag}")));
            }
        }
        names
    }

    /// This one without a tag, or without a manifest and every tag that points to it. `None` if
    /// there is no such thing.
    pub(super) fn without(&self, version: &Version) -> Option<Self> {
        match version {
            Version::Tag(tag) => {
                let mut next = self.clone();
                next.tags.remove(tag).map(|_| next)
            }
            Version::Digest(digest) => (self.manifests.contains_key(digest))
                .then(|| self.without_all(&BTreeSet::from([*digest]))),
        }
    }

    /// This one with what only `other` has. A tag of both stays as it is here.
    pub(super) fn joined(&self, other: &Self) -> Self {
        let mut next = other.clone();
        next.tags.extend(self.tags.clone());
        next.manifests.extend(self.manifests.clone());
        next.pushed.extend(self.pushed.clone());
        next
    }

    /// Every blob that it needs, its manifests among them.
    pub(super) fn references(&self) -> impl Iterator<Item = Digest> {
        self.manifests
            .iter()
            .flat_map(|(digest, entry)| std::iter::once(digest).chain(&entry.references))
            .copied()
    }
}

#[cfg(test)]
mod tests;
