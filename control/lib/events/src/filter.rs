//! The filters of Triggers.

use crate::Event;

/// A condition on an event's attributes. A comparison with a missing attribute is false.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Filter {
    /// The attribute has this value.
    Exact(String, String),
    /// The attribute's value begins with this text.
    Prefix(String, String),
    /// The attribute's value ends with this text.
    Suffix(String, String),
    /// True if it is empty.
    All(Vec<Filter>),
    /// False if it is empty.
    Any(Vec<Filter>),
    /// The opposite.
    Not(Box<Filter>),
}

impl Filter {
    /// Whether the event passes.
    pub fn matches(&self, event: &Event) -> bool {
        match self {
            Self::Exact(name, value) => event.get(name) == Some(value),
            Self::Prefix(name, text) => event.get(name).is_some_and(|v| v.starts_with(text)),
            Self::Suffix(name, text) => event.get(name).is_some_and(|v| v.ends_with(text)),
            Self::All(filters) => filters.iter().all(|filter| filter.matches(event)),
            Self::Any(filters) => filters.iter().any(|filter| filter.matches(event)),
            Self::Not(filter) => !filter.matches(event),
        }
    }

    /// The `type` that every passing event has, if the filter plainly requires one.
    pub fn required_type(&self) -> Option<&str> {
        match self {
            Self::Exact(name, value) if name == "type" => Some(value),
            Self::All(filters) => filters.iter().find_map(Self::required_type),
            _ => None,
        }
    }
}
