//! Lists and watches a collection into a [`Cache`]. It handles objects as text, so it is compiled once for all kinds.
//!
//! Follows <https://kubernetes.io/docs/reference/using-api/api-concepts/#efficient-detection-of-changes>.

use std::pin::pin;
use std::time::Duration;

use euston_retry::Backoff;
use futures::AsyncBufReadExt;
use http::HeaderValue;
use http::header::ACCEPT_ENCODING;
use kube::api::{ListParams, WatchParams};
use kube::core::Status;
use kube::core::watch::BookmarkMeta;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::api::{Collection, RawList};
use crate::contact::pause;

/// The first retry comes quickly (an in-process server that is just starting), later ones spare a
/// server that is down.
const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MOST: Duration = Duration::from_secs(10);

/// Objects per list request, as in client-go.
const PAGE_SIZE: u32 = 500;

/// The server ends a watch after this long.
const WATCH_SECONDS: u32 = 290;

/// The longest wait for a response or an event. It exceeds the duration of a watch.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 5);

/// Decodes and stores the objects. A method that fails changes nothing.
pub(crate) trait Cache: Send {
    /// Discards the objects of an unfinished list.
    fn start_list(&mut self);
    fn add_to_list(&mut self, object: &str) -> serde_json::Result<()>;
    /// Replaces the content with the listed objects.
    fn finish_list(&mut self);
    /// Adds or replaces an object, and returns its resourceVersion.
    fn apply(&mut self, object: &str) -> serde_json::Result<Option<String>>;
    /// Removes an object, and returns its resourceVersion.
    fn delete(&mut self, object: &str) -> serde_json::Result<Option<String>>;
    /// Called when a watch has begun, and when it has ended.
    fn set_watching(&mut self, _is_watching: bool) {}
    /// Called once, last.
    fn close(&mut self);
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Request(#[from] kube::Error),
    #[error("no response within {RESPONSE_TIMEOUT:?}")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("the response has no resourceVersion")]
    NoResourceVersion,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum EventType {
    Added,
    Modified,
    Deleted,
    Bookmark,
    Error,
}

/// The result of one watch event.
enum Progress {
    /// The cache is current up to this resourceVersion.
    Reached(Option<String>),
    Failed(Box<Status>),
}

pub(crate) struct Reflector {
    /// For log lines.
    kind: String,
    collection: Collection,
    labels: Option<String>,
    fields: Option<String>,
    cache: Box<dyn Cache>,
    backoff: Backoff,
    /// Where the next watch starts; `None` if a list is needed first.
    resource_version: Option<String>,
    /// See [`InformerBuilder::optional`](crate::InformerBuilder::optional).
    pub(crate) is_optional: bool,
    has_listed: bool,
}

impl Reflector {
    pub(crate) fn new(
        kind: String,
        collection: Collection,
        labels: Option<String>,
        fields: Option<String>,
        cache: Box<dyn Cache>,
    ) -> Self {
        Self {
            kind,
            collection,
            labels,
            fields,
            cache,
            backoff: Backoff::new(RETRY_FIRST, RETRY_MOST),
            resource_version: None,
            is_optional: false,
            has_listed: false,
        }
    }

    /// Runs in a new task until `shutdown`.
    pub(crate) fn spawn(mut self, shutdown: CancellationToken) {
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = shutdown.cancelled() => {}
                () = self.run() => {}
            }
            self.cache.close();
        });
    }

    async fn run(&mut self) {
        loop {
            let result = match self.resource_version.clone() {
                None => self.list().await,
                Some(version) => self.watch(&version).await,
            };
            self.cache.set_watching(false);
            let Err(error) = result else { continue };
            // 410 Gone: the server is up, but no longer has the history since this version, as after a restart.
            if matches!(&error, Error::Request(kube::Error::Api(status)) if status.code == 410)
                && self.resource_version.take().is_some()
            {
                self.backoff.reset();
            }
            let is_absent = self.is_optional
                && matches!(&error, Error::Request(kube::Error::Api(status)) if matches!(status.code, 403 | 404));
            // Once a server has listed the kind, another's refusal is no reason to forget its objects.
            if is_absent && !std::mem::replace(&mut self.has_listed, true) {
                self.cache.start_list();
                self.cache.finish_list();
            }
            let delay = self.backoff.next_delay();
            if delay > Duration::from_secs(1) && !is_absent {
                warn!(kind = self.kind, %error, ?delay, "cannot list or watch; trying again");
            } else {
                debug!(kind = self.kind, %error, ?delay, "list or watch interrupted; trying again");
            }
            pause(delay).await;
        }
    }

    async fn list(&mut self) -> Result<(), Error> {
        let mut params = ListParams {
            label_selector: self.labels.clone(),
            field_selector: self.fields.clone(),
            limit: Some(PAGE_SIZE),
            ..ListParams::default()
        };
        self.cache.start_list();
        loop {
            let body = timeout(RESPONSE_TIMEOUT, self.collection.list(&params)).await??;
            let page = RawList::parse(&body)?;
            for object in page.items() {
                let added = self.cache.add_to_list(object);
                added.map_err(kube::Error::SerdeError)?;
            }
            params.continue_token = non_empty(page.metadata.continue_);
            if params.continue_token.is_none() {
                self.advance(page.metadata.resource_version)?;
                self.cache.finish_list();
                self.has_listed = true;
                return Ok(());
            }
        }
    }

    /// Returns `Ok` when the watch ends normally.
    async fn watch(&mut self, version: &str) -> Result<(), Error> {
        let params = WatchParams {
            label_selector: self.labels.clone(),
            field_selector: self.fields.clone(),
            timeout: Some(WATCH_SECONDS),
            bookmarks: true,
            ..WatchParams::default()
        };
        let request = match self.collection.metadata_only {
            true => self.collection.request.watch_metadata(&params, version),
            false => self.collection.request.watch(&params, version),
        };
        let mut request = request.map_err(kube::Error::BuildRequest)?;
        let identity = HeaderValue::from_static("identity");
        request.headers_mut().insert(ACCEPT_ENCODING, identity);
        let response = self.collection.client.request_stream(request);
        let mut events = pin!(timeout(RESPONSE_TIMEOUT, response).await??);

        self.cache.set_watching(true);
        let started = Instant::now();
        let mut line = Vec::new();
        loop {
            line.clear();
            match timeout(RESPONSE_TIMEOUT, events.read_until(b'\n', &mut line)).await {
                Ok(Ok(0)) | Err(_) => return Ok(()),
                Ok(Ok(_)) => {}
                Ok(Err(error)) => {
                    // A load balancer may close idle watches. That must not lengthen the delay each time.
                    if started.elapsed() > RETRY_MOST {
                        self.backoff.reset();
                    }
                    return Err(kube::Error::ReadEvents(error).into());
                }
            }
            match handle_line(self.cache.as_mut(), &line) {
                Ok(Progress::Reached(version)) => self.advance(version)?,
                Ok(Progress::Failed(status)) => return Err(kube::Error::Api(status).into()),
                // The response ended within this event. The next watch repeats it.
                Err(_) if !line.ends_with(b"\n") => {}
                // Another watch would return the same event, and block all later ones.
                Err(error) => warn!(kind = self.kind, %error, "skipping an invalid watch event"),
            }
        }
    }

    fn advance(&mut self, version: Option<String>) -> Result<(), Error> {
        self.resource_version = non_empty(version);
        if self.resource_version.is_none() {
            return Err(Error::NoResourceVersion);
        }
        self.backoff.reset();
        Ok(())
    }
}

fn non_empty(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.is_empty())
}

fn handle_line(cache: &mut dyn Cache, line: &[u8]) -> serde_json::Result<Progress> {
    #[derive(Deserialize)]
    struct Event<'a> {
        r#type: EventType,
        #[serde(borrow)]
        object: &'a RawValue,
    }

    let line = str::from_utf8(line).map_err(serde::de::Error::custom)?;
    if let Some((event, object)) = split_compact(line)
        && let Ok(progress) = handle(cache, event, object)
    {
        return Ok(progress);
    }
    let event: Event<'_> = serde_json::from_str(line)?;
    handle(cache, event.r#type, event.object.get())
}

/// Finds the object in an event that is formatted as API servers format it, which saves one pass over the object.
fn split_compact(line: &str) -> Option<(EventType, &str)> {
    let inner = line.strip_suffix("}\n")?;
    [
        (EventType::Modified, r#"{"type":"MODIFIED","object":"#),
        (EventType::Added, r#"{"type":"ADDED","object":"#),
        (EventType::Deleted, r#"{"type":"DELETED","object":"#),
    ]
    .into_iter()
    .find_map(|(event, prefix)| Some((event, inner.strip_prefix(prefix)?)))
}

fn handle(cache: &mut dyn Cache, event: EventType, object: &str) -> serde_json::Result<Progress> {
    #[derive(Deserialize)]
    struct Bookmark {
        metadata: BookmarkMeta,
    }

    Ok(match event {
        EventType::Added | EventType::Modified => Progress::Reached(cache.apply(object)?),
        EventType::Deleted => Progress::Reached(cache.delete(object)?),
        EventType::Bookmark => {
            let Bookmark { metadata } = serde_json::from_str(object)?;
            Progress::Reached(Some(metadata.resource_version))
        }
        EventType::Error => Progress::Failed(serde_json::from_str(object)?),
    })
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};
    use serde_json::Value;

    use super::*;

    /// Records each change, and whether it is a deletion.
    #[derive(Default)]
    struct Recorder(Vec<(bool, Value)>);

    impl Cache for Recorder {
        fn start_list(&mut self) {}
        fn finish_list(&mut self) {}
        fn close(&mut self) {}

        fn add_to_list(&mut self, _: &str) -> serde_json::Result<()> {
            Ok(())
        }

        fn apply(&mut self, object: &str) -> serde_json::Result<Option<String>> {
            self.0.push((false, serde_json::from_str(object)?));
            Ok(None)
        }

        fn delete(&mut self, object: &str) -> serde_json::Result<Option<String>> {
            self.0.push((true, serde_json::from_str(object)?));
            Ok(None)
        }
    }

    #[test]
    fn splitting_a_compact_event_gives_the_same_result_as_parsing_it() {
        let lines = [
            r#"{"type":"ADDED","object":{"a":[1,"}"]}}"#,
            r#"{"type":"MODIFIED","object":{"a":{}},"extra":{}}"#,
            r#"{"type":"DELETED","object":{"type":"ADDED"}}"#,
        ];
        let changes = |line: &[u8]| {
            let mut cache = Recorder::default();
            (handle_line(&mut cache, line).is_ok(), cache.0)
        };
        for seed in 0..5000 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut line = format!("{}\n", lines[random.random_range(0..lines.len())]).into_bytes();
            let edits = random.random_range(0..3);
            for _ in 0..edits {
                let at = random.random_range(0..line.len());
                match b"{}\",: 1\xff".get(random.random_range(0..12)) {
                    Some(byte) => line.insert(at, *byte),
                    None => drop(line.remove(at)),
                }
            }
            let result = changes(&line);
            assert!(edits > 0 || result.1.len() == 1, "seed {seed}");
            // Leading white space disables the split.
            assert_eq!(result, changes(&[b" ", &line[..]].concat()), "seed {seed}");
        }
    }
}
