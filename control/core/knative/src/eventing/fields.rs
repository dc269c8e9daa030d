//! Reads typed values from a spec. An invalid value is reported and read as absent.

use euston_api::field::Path;
use euston_api::names::Problems;
use serde_json::Value;

use crate::Report;

/// The limit of a short text, such as an attribute's value.
pub(super) const TEXT_BYTES_MAX: usize = 2048;

pub(super) struct Field<'a> {
    pub(super) value: &'a Value,
    pub(super) path: Path,
}

impl<'a> Field<'a> {
    pub(super) fn new(value: &'a Value, path: Path) -> Self {
        Self { value, path }
    }

    pub(super) fn child(&self, name: &str) -> Self {
        Self::new(&self.value[name], self.path.child(name))
    }

    /// Empty values count as absent, as in Go's types.
    pub(super) fn is_set(&self) -> bool {
        match self.value {
            Value::Null => false,
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => !items.is_empty(),
            Value::Object(fields) => !fields.is_empty(),
            _ => true,
        }
    }

    pub(super) fn reject(&self, detail: impl Into<String>, report: &mut Report) {
        report.errors.invalid(self.path.clone(), self.value, detail);
    }

    pub(super) fn no_effect(&self, reason: &str, report: &mut Report) {
        if self.is_set() {
            report.no_effect(&self.path, reason);
        }
    }

    pub(super) fn long_text(&self, bytes_max: usize, report: &mut Report) -> Option<&'a str> {
        match self.value {
            Value::Null => {}
            Value::String(text) if text.len() > bytes_max => {
                report.errors.too_long(self.path.clone(), bytes_max);
            }
            Value::String(text) => return Some(text.as_str()).filter(|text| !text.is_empty()),
            _ => self.reject("must be a string", report),
        }
        None
    }

    pub(super) fn text(&self, report: &mut Report) -> Option<&'a str> {
        self.long_text(TEXT_BYTES_MAX, report)
    }

    pub(super) fn required(&self, report: &mut Report) -> Option<&'a str> {
        if self.value.is_null() || self.value == "" {
            report.errors.required(self.path.clone(), "");
        }
        self.text(report)
    }

    /// A required text that passes `check`.
    pub(super) fn name(&self, check: fn(&str) -> Problems, report: &mut Report) -> Option<&'a str> {
        let name = self.required(report)?;
        let problems = check(name);
        let is_valid = problems.is_empty();
        report.errors.invalid_each(&self.path, name, problems);
        is_valid.then_some(name)
    }

    pub(super) fn items(&self, report: &mut Report) -> Vec<Self> {
        if !self.value.is_null() && !self.value.is_array() {
            self.reject("must be a list", report);
        }
        let items = self.value.as_array().into_iter().flatten().enumerate();
        Vec::from_iter(items.map(|(index, item)| Self::new(item, self.path.index(index))))
    }

    pub(super) fn entries(&self, report: &mut Report) -> Vec<(&'a str, Self)> {
        if !self.value.is_null() && !self.value.is_object() {
            self.reject("must be an object", report);
        }
        let entries = self.value.as_object().into_iter().flatten();
        let entries = entries.map(|(key, value)| (&**key, Self::new(value, self.path.key(key))));
        entries.collect()
    }
}
