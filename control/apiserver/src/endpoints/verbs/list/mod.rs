//! LIST: a consistent snapshot, whole or in pages.
//!
//! The first page is served from the caches at the store's revision. Later pages
//! are read from the store's history at that same revision, so a list is
//! consistent while writes go on
//! (<https://kubernetes.io/docs/reference/using-api/api-concepts/#retrieving-large-results-sets-in-chunks>).

mod chunks;
mod options;

use std::sync::Arc;
use std::time::Duration;

use euston_model::error::{ApiError, Result};
use euston_types::paging::Continue;

use super::selection::Selection;
use crate::registry::Registry;
use crate::resources::Resource;
use crate::storage::Entry;

pub use chunks::respond;
pub use options::{ListOptions, ListRevision, refuse};

/// How long a read waits for a revision that the client says it has seen.
pub const WAIT_FOR_VERSION: Duration = Duration::from_secs(3);

/// Entries read from the store at a time for a later page.
const HISTORY_PAGE: usize = 1_000;

/// A page of a list.
pub struct Page {
    /// The list's revision.
    pub revision: u64,
    /// What matched.
    pub entries: Vec<Arc<Entry>>,
    token: Option<String>,
    remaining: Option<usize>,
}

impl Page {
    /// A page without objects yet.
    pub fn at(revision: u64) -> Self {
        Page {
            revision,
            entries: Vec::new(),
            token: None,
            remaining: None,
        }
    }
}

/// Selects a page.
///
/// # Errors
/// 410 if the page's revision was compacted, with a token for an inconsistent continuation; 504 if
/// the revision has not been reached.
pub async fn page(
    registry: &Registry,
    resource: Resource<'_>,
    selection: &Selection,
    options: &ListOptions,
) -> Result<Page> {
    let within = selection.key_prefix();
    let mut start = within.clone();
    match &options.moment {
        ListRevision::Continued(text) => {
            let token = Continue::decode(text, &within).ok_or_else(|| {
                ApiError::bad_request(format!("continue key is not valid: {text:?}"))
            })?;
            let revision = token.revision();
            start = token.start;
            match revision {
                Some(revision) => {
                    let read = history(registry, resource, selection, options.limit);
                    return read.page(&within, start, revision, true).await;
                }
                None => registry.storage().fresh().await?,
            }
        }
        &ListRevision::Exact(revision) => {
            let read = history(registry, resource, selection, options.limit);
            return read.page(&within, start, revision, false).await;
        }
        ListRevision::Any => 0,
        ListRevision::MostRecent => {
            registry.fresh(resource).await?;
            0
        }
        &ListRevision::NotOlderThan(version) => {
            let storage = registry.storage();
            storage.wait_for(version, WAIT_FOR_VERSION).await?
        }
    };
    let (snapshot, revision, _) = resource.cache.snapshot_and_cursor();
    selection.convert(resource.cache, &snapshot, false).await?;
    let mut page = Page::at(revision);
    for entry in selection.within(resource.kind, &snapshot, &start) {
        if options.limit > 0 && page.entries.len() == options.limit {
            let key = entry.key.as_str();
            page.token = Some(Continue::encode(Some(revision), key));
            if selection.is_everything() {
                // With a filter this would be a guess, and Kubernetes leaves it out as well.
                page.remaining = Some(selection.within(resource.kind, &snapshot, key).count());
            }
            break;
        }
        page.entries.push(entry.clone());
    }
    Ok(page)
}

/// A read of the store's history.
struct History<'a> {
    registry: &'a Registry,
    resource: Resource<'a>,
    selection: &'a Selection,
    limit: usize,
}

fn history<'a>(
    registry: &'a Registry,
    resource: Resource<'a>,
    selection: &'a Selection,
    limit: usize,
) -> History<'a> {
    History {
        registry,
        resource,
        selection,
        limit,
    }
}

impl History<'_> {
    /// The page at `revision` that begins at `start`. `continued` if it follows others.
    async fn page(
        &self,
        within: &str,
        mut start: String,
        revision: u64,
        continued: bool,
    ) -> Result<Page> {
        let mut page = Page::at(revision);
        loop {
            let read = self
                .registry
                .storage()
                .page_at(self.resource.kind, within, &start, revision, HISTORY_PAGE)
                .await;
            let read = read.map_err(|error| expired(error, continued, &start))?;
            if self.selection.looks_inside() {
                self.resource.cache.convert(&read.entries).await?;
            }
            for (index, entry) in read.entries.iter().enumerate() {
                if !self.selection.matches(self.resource.kind, entry) {
                    continue;
                }
                if self.limit > 0 && page.entries.len() == self.limit {
                    page.token = Some(Continue::encode(Some(revision), entry.key.as_str()));
                    let everything = self.selection.is_everything();
                    page.remaining = everything.then(|| read.count.saturating_sub(index));
                    return Ok(page);
                }
                page.entries.push(entry.clone());
            }
            match read.entries.last() {
                // The smallest key after the last one.
                Some(last) if read.more => start = format!("{}\0", last.key.as_str()),
                _ => return Ok(page),
            }
        }
    }
}

/// Rewrites the error for a compacted revision.
fn expired(mut error: ApiError, continued: bool, start: &str) -> ApiError {
    if error.reason != "Expired" {
        return error;
    }
    if continued {
        // Offer a token that continues at the latest revision, and explain the inconsistency.
        error.message = "The provided continue parameter is too old to display a consistent list result. You can start a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were created, modified, or deleted between the time the first chunk was returned and now may show up in the list.".to_owned();
        error.continue_token = Some(Continue::encode(None, start));
    } else {
        "The resourceVersion for the provided list is too old.".clone_into(&mut error.message);
    }
    error
}
