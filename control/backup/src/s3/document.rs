//! The XML documents that S3 responds with. Namespaces are ignored, as by the AWS SDKs.
//!
//! A fuzz target includes this file, so it imports nothing from the crate.

use quick_xml::events::Event;
use serde::Deserialize;

/// The elements that backups need, of any kind of response.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Document {
    #[serde(skip)]
    root: String,
    pub(super) code: String,
    pub(super) message: String,
    pub(super) upload_id: String,
    is_truncated: Option<bool>,
    next_continuation_token: String,
    encoding_type: String,
    contents: Vec<Object>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Object {
    key: String,
    #[serde(default)]
    size: u64,
}

/// A page of a listing.
#[derive(Debug, PartialEq)]
pub(super) struct Page {
    /// Keys and sizes.
    pub(super) objects: Vec<(String, u64)>,
    /// The continuation token, unless this is the last page.
    pub(super) next: Option<String>,
}

impl Document {
    pub(super) fn parse(xml: &str) -> Result<Self, quick_xml::DeError> {
        let mut reader = quick_xml::Reader::from_str(xml);
        let root = loop {
            match reader.read_event()? {
                Event::Start(tag) | Event::Empty(tag) => break tag.local_name().to_string(),
                Event::Eof => return Err(quick_xml::DeError::UnexpectedEof),
                _ => {}
            }
        };
        let document = quick_xml::de::from_str(xml)?;
        Ok(Self { root, ..document })
    }

    pub(super) fn is_error(&self) -> bool {
        self.root == "Error"
    }

    /// `None` if this is no listing, or a truncated one that cannot be continued.
    pub(super) fn into_page(self) -> Option<Page> {
        let next = match (self.is_truncated, self.next_continuation_token.is_empty()) {
            (Some(true), true) => return None,
            (Some(false), _) | (None, true) => None,
            (_, false) => Some(self.next_continuation_token),
        };
        let object = |Object { key, size }| match self.encoding_type.as_str() {
            "url" => (url_decoded(&key), size),
            _ => (key, size),
        };
        let objects = self.contents.into_iter().map(object).collect();
        (self.root == "ListBucketResult").then_some(Page { objects, next })
    }
}

/// S3 encodes a space in a key as `+`.
fn url_decoded(key: &str) -> String {
    let key = key.replace('+', " ");
    let decoded = percent_encoding::percent_decode_str(&key);
    decoded.decode_utf8_lossy().into_owned()
}
