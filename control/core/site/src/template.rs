//! A destination or a header's value, with placeholders.

use percent_encoding::{AsciiSet, utf8_percent_encode};

use crate::names::IN_PATH;
use crate::pattern::leading_name;

/// Also escapes what separates parameters, and the elements of a header.
const IN_VALUE: &AsciiSet = &IN_PATH
    .add(b'&')
    .add(b'=')
    .add(b'+')
    .add(b';')
    .add(b',')
    .add(b'\'');

/// The result of the rules exceeds its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the site's rules yield too long a destination or too many headers for this request")]
#[non_exhaustive]
pub struct TooLarge;

pub(crate) struct Template {
    pub(crate) start: String,
    /// The index of each placeholder's capture, and the text that follows it.
    rest: Vec<(usize, String)>,
}

impl Template {
    /// A colon that none of the `names` follows is text.
    pub(crate) fn parse(text: &str, names: &[String]) -> Self {
        let mut parts = text.split(':');
        let mut start = parts.next().unwrap_or_default().to_owned();
        let mut rest = Vec::<(usize, String)>::new();
        for part in parts {
            let known = names
                .iter()
                .enumerate()
                .rev()
                .filter(|(_, name)| part.starts_with(*name));
            match known.max_by_key(|(_, name)| name.len()) {
                Some((index, name)) => rest.push((index, part[name.len()..].to_owned())),
                None => rest
                    .last_mut()
                    .map_or(&mut start, |last| &mut last.1)
                    .extend([":", part]),
            }
        }
        Self { start, rest }
    }

    pub(crate) fn is_literal(&self) -> bool {
        self.rest.is_empty()
    }

    /// A name in a URL that is written as a placeholder, and is none.
    pub(crate) fn unknown_name(&self) -> Option<&str> {
        let texts = self.rest.iter().map(|(_, text)| text).chain([&self.start]);
        let parts = texts.flat_map(|text| text.split(['/', '=']));
        parts
            .filter_map(|part| part.strip_prefix(':').map(leading_name))
            .find(|name| !name.is_empty())
    }

    /// Captures are escaped, so that a client cannot add a parameter or a directive.
    pub(crate) fn expand(
        &self,
        captures: &[&str],
        is_url: bool,
        bytes_max: usize,
    ) -> Result<String, TooLarge> {
        if self.start.len() + self.rest.len() > bytes_max {
            return Err(TooLarge);
        }
        let mut text = self.start.clone();
        let mut is_path = is_url && !text.contains('?');
        for (index, literal) in &self.rest {
            let escaped = if is_path { IN_PATH } else { IN_VALUE };
            text.extend(utf8_percent_encode(captures[*index], escaped));
            text += literal;
            is_path &= !literal.contains('?');
            if text.len() > bytes_max {
                return Err(TooLarge);
            }
        }
        Ok(text)
    }
}
