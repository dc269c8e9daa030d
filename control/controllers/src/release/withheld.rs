//! The filters of undone releases, whose events a Trigger keeps for a release that subscribes to them again. No I/O.

use std::collections::BTreeMap;

use euston_api::release::{Declaration, annotate};
use euston_events::Filter;
use serde_json::{Value, json};

use super::order::annotation;

/// Annotation on a Trigger: a JSON list of former values of `filter.attributes`, the latest first.
const WITHHELD: &str = "euston.dev/withheld";
const FILTERS_MAX: usize = 16;

type Attributes = BTreeMap<String, String>;

fn read(object: &Value) -> Vec<Attributes> {
    let all = annotation(object, WITHHELD).and_then(|text| serde_json::from_str(text).ok());
    let mut all: Vec<Attributes> = all.unwrap_or_default();
    all.truncate(FILTERS_MAX);
    all
}

fn attributes(declared: &Declaration) -> Attributes {
    serde_json::from_value(declared.spec["filter"]["attributes"].clone()).unwrap_or_default()
}

/// For a Trigger that gets the filter of `new`. `undone` is its former declaration, if that one's release was undone.
pub(super) fn update(object: &mut Value, new: &Declaration, undone: Option<&Declaration>) {
    let (mut all, new) = (read(object), attributes(new));
    if let Some(undone) = undone.map(attributes) {
        all.retain(|one| *one != undone);
        all.insert(0, undone);
    }
    all.retain(|one| *one != new);
    all.truncate(FILTERS_MAX);
    let text = (!all.is_empty()).then(|| json!(all).to_string());
    annotate(object, WITHHELD, text.as_deref());
}

/// As the dispatcher takes them.
pub(crate) fn withheld_filters(object: &Value) -> Vec<Filter> {
    let compare = |(name, text): (String, String)| match text.is_empty() {
        true => Filter::Prefix(name, text),
        false => Filter::Exact(name, text),
    };
    let filter = |all: Attributes| Filter::All(all.into_iter().map(compare).collect());
    read(object).into_iter().map(filter).collect()
}
