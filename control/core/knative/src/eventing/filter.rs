//! A Trigger's `filter` and `filters`.

use super::fields::Field;
use crate::Report;

/// A filter runs for every event that its Broker accepts, so its cost is bounded.
const DEPTH_MAX: usize = 8;
const TERMS_MAX: usize = 200;
const DIALECTS: [&str; 6] = ["exact", "prefix", "suffix", "all", "any", "not"];

/// A condition on an event's attributes. A comparison has an attribute's name and a text, and is false without that attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // The variants are the dialects of the CloudEvents Subscriptions API.
pub enum Filter {
    Exact(String, String),
    Prefix(String, String),
    Suffix(String, String),
    All(Vec<Filter>),
    Any(Vec<Filter>),
    Not(Box<Filter>),
}

impl Default for Filter {
    /// Matches every event.
    fn default() -> Self {
        Self::All(Vec::new())
    }
}

impl Filter {
    pub(super) fn read(spec: &Field, report: &mut Report) -> Self {
        let errors = report.errors.len();
        let (filters, attributes) = (
            spec.child("filters"),
            spec.child("filter").child("attributes"),
        );
        let mut reader = Reader { report, terms: 0 };
        let (filter, path) = if filters.is_set() {
            attributes.no_effect("spec.filters replaces it", reader.report);
            (Self::All(reader.list(&filters, 1)), filters.path)
        } else {
            let compare = |name, value: String| match value.is_empty() {
                // The attribute must be present, with any value.
                true => Self::Prefix(name, value),
                false => Self::Exact(name, value),
            };
            (reader.comparisons(&attributes, compare), attributes.path)
        };
        if reader.terms > TERMS_MAX {
            let detail = format!("must have at most {TERMS_MAX} expressions and attributes");
            report.errors.broken(path, detail);
        }
        match report.errors.len() > errors {
            true => Self::Any(Vec::new()),
            false => filter,
        }
    }
}

struct Reader<'a> {
    report: &'a mut Report,
    terms: usize,
}

impl Reader<'_> {
    fn admit(&mut self) -> bool {
        self.terms += 1;
        self.terms <= TERMS_MAX
    }

    fn list(&mut self, field: &Field, depth: usize) -> Vec<Filter> {
        let items = field.items(self.report);
        Vec::from_iter(items.iter().filter_map(|item| self.expression(item, depth)))
    }

    fn expression(&mut self, field: &Field, depth: usize) -> Option<Filter> {
        self.admit().then_some(())?;
        let mut dialects = field.entries(self.report);
        dialects.retain(|(_, content)| content.is_set());
        let detail = match dialects[..] {
            _ if depth > DEPTH_MAX => format!("must be nested at most {DEPTH_MAX} levels deep"),
            [(name, _)] => return self.dialect(name, &field.child(name), depth),
            _ => format!("must have exactly one of {}", DIALECTS.join(", ")),
        };
        self.report.errors.broken(field.path.clone(), detail);
        None
    }

    fn dialect(&mut self, name: &str, field: &Field, depth: usize) -> Option<Filter> {
        let compare = match name {
            "exact" => Filter::Exact,
            "prefix" => Filter::Prefix,
            "suffix" => Filter::Suffix,
            "all" => return Some(Filter::All(self.list(field, depth + 1))),
            "any" => return Some(Filter::Any(self.list(field, depth + 1))),
            "not" => return Some(Filter::Not(Box::new(self.expression(field, depth + 1)?))),
            _ => {
                let detail = format!("not supported; the dialects are {}", DIALECTS.join(", "));
                self.report.errors.forbidden(field.path.clone(), detail);
                return None;
            }
        };
        let mut values = field.value.as_object().into_iter().flatten();
        if let Some((name, _)) = values.find(|(_, value)| value.is_null() || *value == "") {
            self.report.errors.required(field.path.key(name), "");
        }
        Some(self.comparisons(field, compare))
    }

    fn comparisons(&mut self, field: &Field, compare: fn(String, String) -> Filter) -> Filter {
        let mut all = Vec::new();
        for (name, value) in field.entries(self.report) {
            if !self.admit() {
                break;
            }
            let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
            if !name.starts_with(|c: char| c.is_ascii_lowercase()) || !name.chars().all(is_allowed)
            {
                let detail =
                    "a name must start with a letter, and have only lowercase letters and digits";
                self.report.errors.invalid(value.path.clone(), name, detail);
            }
            let text = value.text(self.report).unwrap_or_default();
            all.push(compare(name.to_owned(), text.to_owned()));
        }
        match <[_; 1]>::try_from(all) {
            Ok([only]) => only,
            Err(all) => Filter::All(all),
        }
    }
}
