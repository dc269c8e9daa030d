//! Reads typed values from a TOML document, and finds the keys that were not read.

use std::ops::{Range, RangeInclusive};

use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// The Jaro similarity above which a key is suggested.
const SIMILARITY_MIN: f64 = 0.8;

/// An error in a document. It never quotes a line, which may hold a credential.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct Invalid {
    /// Starts at 1.
    pub line: usize,
    /// The key and the cause.
    pub message: String,
}

type Result<T> = std::result::Result<T, Invalid>;
pub(crate) type Value<'a> = Spanned<DeValue<'a>>;

fn invalid(text: &str, span: Range<usize>, message: String) -> Invalid {
    let before = text.bytes().take(span.start);
    Invalid {
        line: 1 + before.filter(|byte| *byte == b'\n').count(),
        message,
    }
}

pub(crate) fn parse(text: &str) -> Result<DeTable<'_>> {
    let table = DeTable::parse(text).map(Spanned::into_inner);
    table.map_err(|error| {
        let span = error.span().unwrap_or_default();
        invalid(text, span, error.message().to_owned())
    })
}

pub(crate) fn field<'a>(table: &'a DeTable<'a>, name: &str) -> Option<&'a Value<'a>> {
    let found = table.iter().find(|(key, _)| key.get_ref() == name);
    found.map(|(_, value)| value)
}

fn integer(value: &DeValue) -> Option<i64> {
    let integer = value.as_integer()?;
    i64::from_str_radix(integer.as_str(), integer.radix()).ok()
}

/// A key is `NAME` or `TABLE.NAME`.
pub(crate) struct Reader<'a> {
    text: &'a str,
    root: &'a DeTable<'a>,
    known: Vec<&'static str>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(text: &'a str, root: &'a DeTable<'a>) -> Self {
        Self {
            text,
            root,
            known: Vec::new(),
        }
    }

    fn error(&self, key: &str, value: &Value, why: &str) -> Invalid {
        invalid(self.text, value.span(), format!("{key}: {why}"))
    }

    fn table(&self, key: &str, value: &'a Value<'a>) -> Result<&'a DeTable<'a>> {
        let table = value.get_ref().as_table();
        table.ok_or_else(|| self.error(key, value, &format!("expected a table, as in [{key}]")))
    }

    fn find(&mut self, key: &'static str) -> Result<Option<&'a Value<'a>>> {
        self.known.push(key);
        let Some((parent, name)) = key.split_once('.') else {
            return Ok(field(self.root, key));
        };
        match field(self.root, parent) {
            Some(value) => Ok(field(self.table(parent, value)?, name)),
            None => Ok(None),
        }
    }

    /// Does not count as reading the key.
    pub(crate) fn is_table(&mut self, key: &'static str) -> Result<bool> {
        let value = self.find(key)?;
        self.known.pop();
        Ok(value.is_some_and(|value| value.get_ref().as_table().is_some()))
    }

    /// Does not count as reading the key.
    pub(crate) fn is_list(&mut self, key: &'static str) -> Result<bool> {
        let value = self.find(key)?;
        self.known.pop();
        Ok(value.is_some_and(|value| value.get_ref().as_array().is_some()))
    }

    /// Does not count as reading the key.
    pub(crate) fn has(&mut self, key: &'static str) -> Result<bool> {
        let value = self.find(key)?;
        self.known.pop();
        Ok(value.is_some())
    }

    fn parsed<T>(
        &self,
        key: &str,
        value: &Value,
        parse: impl Fn(&str) -> std::result::Result<T, String>,
    ) -> Result<T> {
        let text = value.get_ref().as_str();
        let text = text.ok_or_else(|| self.error(key, value, "expected a string in quotes"))?;
        parse(text).map_err(|why| self.error(key, value, &why))
    }

    pub(crate) fn string<T>(
        &mut self,
        key: &'static str,
        parse: fn(&str) -> std::result::Result<T, String>,
    ) -> Result<Option<T>> {
        let value = self.find(key)?;
        value.map(|one| self.parsed(key, one, parse)).transpose()
    }

    pub(crate) fn list<T>(
        &mut self,
        key: &'static str,
        parse: fn(&str) -> std::result::Result<T, String>,
    ) -> Result<Vec<T>> {
        let Some(value) = self.find(key)? else {
            return Ok(Vec::new());
        };
        let Some(items) = value.get_ref().as_array() else {
            return Err(self.error(key, value, "expected a list, as in [\"a\", \"b\"]"));
        };
        let items = items.iter();
        items.map(|item| self.parsed(key, item, parse)).collect()
    }

    /// An array of tables. `read` returns the name of a required key that is missing.
    pub(crate) fn tables<T>(
        &mut self,
        key: &'static str,
        mut read: impl FnMut(&mut Self) -> Result<std::result::Result<T, &'static str>>,
    ) -> Result<Vec<T>> {
        let Some(value) = self.find(key)? else {
            return Ok(Vec::new());
        };
        let expected = || self.error(key, value, &format!("expected tables, as in [[{key}]]"));
        let mut all = Vec::new();
        for item in value.get_ref().as_array().ok_or_else(expected)?.iter() {
            let mut keys = Self::new(self.text, item.get_ref().as_table().ok_or_else(expected)?);
            let one = read(&mut keys)?;
            keys.reject_unknown()?;
            all.push(one.map_err(|name| self.error(key, item, &format!("requires `{name}`")))?);
        }
        Ok(all)
    }

    pub(crate) fn has_table(&self, name: &str) -> bool {
        field(self.root, name).is_some()
    }

    /// A table whose keys the user chooses. Integers and booleans count as their text.
    pub(crate) fn entries<T>(
        &mut self,
        key: &'static str,
        parse: fn(&str, &str) -> std::result::Result<T, String>,
    ) -> Result<Vec<T>> {
        let Some(value) = self.find(key)? else {
            return Ok(Vec::new());
        };
        let entries = self.table(key, value)?.iter().map(|(name, value)| {
            let (name, plain) = (name.get_ref(), value.get_ref());
            let key = format!("{key}.{}", name.escape_debug());
            let number = integer(plain).map(|number| number.to_string());
            match number.or(plain.as_bool().map(|flag| flag.to_string())) {
                Some(text) => parse(name, &text).map_err(|why| self.error(&key, value, &why)),
                None => self.parsed(&key, value, |text| parse(name, text)),
            }
        });
        entries.collect()
    }

    pub(crate) fn number<T: TryFrom<i64>>(
        &mut self,
        key: &'static str,
        range: RangeInclusive<i64>,
    ) -> Result<Option<T>> {
        let Some(value) = self.find(key)? else {
            return Ok(None);
        };
        let number = integer(value.get_ref()).filter(|number| range.contains(number));
        let number = number.and_then(|number| T::try_from(number).ok());
        let (min, max) = range.into_inner();
        let why = format!("expected a whole number from {min} to {max}");
        number.map(Some).ok_or_else(|| self.error(key, value, &why))
    }

    /// False if it is absent.
    pub(crate) fn boolean(&mut self, key: &'static str) -> Result<bool> {
        let Some(value) = self.find(key)? else {
            return Ok(false);
        };
        let flag = value.get_ref().as_bool();
        flag.ok_or_else(|| self.error(key, value, "expected true or false"))
    }

    /// Fails if the document has `key` and the condition does not hold.
    pub(crate) fn require(&mut self, key: &'static str, condition: bool, why: &str) -> Result<()> {
        match self.find(key)? {
            Some(value) if !condition => Err(self.error(key, value, why)),
            _ => Ok(()),
        }
    }

    /// Fails at the first key that was not read.
    pub(crate) fn reject_unknown(&self) -> Result<()> {
        let mut unknown = Vec::new();
        for (key, value) in self.root.iter() {
            let (name, prefix) = (key.get_ref(), format!("{}.", key.get_ref()));
            if self.known.iter().any(|known| known.starts_with(&prefix)) {
                let keys = self.table(name, value)?.keys();
                let keys = keys.map(|key| (key.span(), format!("{prefix}{}", key.get_ref())));
                unknown.extend(keys.filter(|(_, key)| !self.known.contains(&key.as_str())));
            } else if name.contains('.') || !self.known.iter().any(|known| *known == &**name) {
                unknown.push((key.span(), name.to_string()));
            }
        }
        let Some((span, key)) = unknown.into_iter().min_by_key(|(span, _)| span.start) else {
            return Ok(());
        };
        let message = format!("unknown key {key:?}; {}", self.suggestion(&key));
        Err(invalid(self.text, span, message))
    }

    /// The most similar key or table, wherever it belongs; else the keys of the same table.
    fn suggestion(&self, key: &str) -> String {
        let (table, name) = key.split_once('.').unwrap_or(("", key));
        let name = name.to_ascii_lowercase().replace('_', "-");
        let mut places = Vec::new();
        for known in &self.known {
            let (parent, leaf) = known.split_once('.').unwrap_or(("", *known));
            if !parent.is_empty() && !places.contains(&("", parent)) {
                places.push(("", parent));
            }
            if !places.contains(&(parent, leaf)) {
                places.push((parent, leaf));
            }
        }
        let rank = |(parent, leaf): &(&str, &str)| (strsim::jaro(&name, leaf), *parent == table);
        let best = places.iter().max_by(|a, b| {
            let (a, b) = (rank(a), rank(b));
            a.0.total_cmp(&b.0).then(a.1.cmp(&b.1))
        });
        match best.filter(|best| rank(best).0 >= SIMILARITY_MIN) {
            Some((parent, leaf)) if *parent == table => format!("did you mean `{leaf}`?"),
            Some(("", leaf)) => format!("did you mean `{leaf}`, before the first table?"),
            Some((parent, leaf)) => format!("did you mean `{leaf}` in [{parent}]?"),
            None => {
                let siblings = places.iter().filter(|(parent, _)| *parent == table);
                let names = Vec::from_iter(siblings.map(|(_, leaf)| *leaf));
                format!("expected one of {}", names.join(", "))
            }
        }
    }
}
