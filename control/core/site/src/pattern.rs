//! The URLs that a rule applies to. Matching takes linear time.

use std::borrow::Cow;
use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

use crate::lines::Reason;

/// The longest path that should be matched, and the longest destination.
pub const URL_BYTES_MAX: usize = 8 << 10;
/// Placeholders, `*` and query parameters of one rule.
const VARIABLES_MAX: usize = 16;

/// What rules see of a request.
pub struct Url<'a> {
    is_https: bool,
    host: String,
    /// Decoded, as for the lookup of a file, so that no spelling avoids a rule.
    pub(crate) path: Cow<'a, str>,
    pub(crate) query: &'a str,
    parameters: BTreeMap<Cow<'a, str>, Cow<'a, str>>,
}

impl<'a> Url<'a> {
    /// `path` and `query` are as they were sent, and `host` has no port.
    pub fn new(is_https: bool, host: &str, path: &'a str, query: &'a str) -> Self {
        Self {
            is_https,
            host: host.trim_end_matches('.').to_ascii_lowercase(),
            path: percent_decode_str(path).decode_utf8_lossy(),
            query,
            parameters: form_urlencoded::parse(query.as_bytes()).collect(),
        }
    }
}

/// The name at the start of a text that follows a colon. It is empty if there is none.
pub(crate) fn leading_name(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    match text.starts_with(|c: char| c.is_ascii_alphabetic()) {
        true => &text[..end.unwrap_or(text.len())],
        false => "",
    }
}

/// A path or a host.
struct Pattern {
    separator: char,
    start: String,
    /// For each placeholder, the text that follows it.
    after_placeholders: Vec<String>,
    /// The same for each `*`. Only the first is captured.
    after_splats: Vec<String>,
}

impl Pattern {
    fn parse(text: &str, separator: char, names: &mut Vec<String>) -> Result<Self, Reason> {
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let first_splat = text.find('*').unwrap_or(text.len());
        let (mut literals, mut from) = (Vec::new(), 0);
        for (at, _) in text.match_indices(':') {
            let name = leading_name(&text[at + 1..]);
            if name.is_empty() || (at > 0 && !text[..at].ends_with(separator)) {
                continue;
            }
            let segment = text[at..].split(separator).next().unwrap_or_default();
            if first_splat < at + segment.len() {
                return Err(Reason::Expected("placeholders only in segments before `*`"));
            }
            literals.push(decode(&text[from..at]));
            names.push(name.to_owned());
            from = at + 1 + name.len();
        }
        literals.push(decode(&text[from..first_splat]));
        names.extend((first_splat < text.len()).then(|| "splat".to_owned()));
        Ok(Self {
            separator,
            start: literals.remove(0),
            after_placeholders: literals,
            after_splats: text.split('*').skip(1).map(decode).collect(),
        })
    }

    fn captures<'a>(&self, text: &'a str) -> Option<Vec<&'a str>> {
        // A final slash is optional on both sides, so `/a/*` also matches `/a`.
        let skip = |text: &'a str, literal: &str| {
            text.strip_prefix(literal)
                .or_else(|| (literal.strip_suffix('/') == Some(text)).then_some(""))
        };
        let (mut rest, mut captures) = (skip(text, &self.start)?, Vec::new());
        for literal in &self.after_placeholders {
            let segment = rest.split(self.separator).next()?;
            let value = segment.strip_suffix(literal.split(self.separator).next()?);
            let value = value.filter(|value| !value.is_empty())?;
            captures.push(value);
            rest = skip(&rest[value.len()..], literal)?;
        }
        let Some((last, others)) = self.after_splats.split_last() else {
            return matches!(rest, "" | "/").then_some(captures);
        };
        if !last.is_empty() {
            rest = rest
                .trim_end_matches('/')
                .strip_suffix(last.trim_end_matches('/'))?;
        }
        for literal in others.iter().rev() {
            rest = &rest[..rest.rfind(literal)?];
        }
        captures.push(rest);
        Some(captures)
    }
}

/// The left side of a rule.
pub(crate) struct Source {
    /// `None` for both schemes.
    pub(crate) is_https: Option<bool>,
    host: Option<Box<Pattern>>,
    path: Pattern,
    /// Keys with the required value, or `None` for a placeholder.
    pub(crate) parameters: Vec<(String, Option<String>)>,
    /// Of the captures.
    pub(crate) names: Vec<String>,
}

/// Whether an absolute URL has HTTPS, its authority, and the rest.
pub(crate) fn split_absolute(text: &str) -> Option<(bool, &str, &str)> {
    let (scheme, rest) = text.split_once("://")?;
    let (authority, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    matches!(scheme, "http" | "https").then_some((scheme == "https", authority, rest))
}

impl Source {
    pub(crate) fn parse(text: &str, query: &[(&str, &str)]) -> Result<Self, Reason> {
        let (is_https, host, path) = match split_absolute(text) {
            Some((is_https, host, "")) => (Some(is_https), Some(host), "/"),
            Some((is_https, host, path)) => (Some(is_https), Some(host), path),
            None => (None, None, text),
        };
        let has_port = |host: &str| {
            host.split(':')
                .skip(1)
                .any(|rest| leading_name(rest).is_empty())
        };
        if !path.starts_with('/') || path.contains(['?', '#']) || host.is_some_and(has_port) {
            return Err(Reason::Expected(
                "a source such as /path or https://host/path, without a port, `?` or `#`",
            ));
        }
        let mut names = Vec::new();
        let path = Pattern::parse(path, '/', &mut names)?;
        let host = host.map(|host| Pattern::parse(&host.to_ascii_lowercase(), '.', &mut names));
        let parameters = Vec::from_iter(query.iter().map(|(key, value)| {
            let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
            let name = value.strip_prefix(':').filter(|name| !name.is_empty());
            names.extend(name.map(str::to_owned));
            (decode(key), name.is_none().then(|| decode(value)))
        }));
        if names.len().max(query.len()).max(text.matches('*').count()) > VARIABLES_MAX {
            return Err(Reason::Expected("at most 16 placeholders"));
        }
        Ok(Self {
            is_https,
            host: host.transpose()?.map(Box::new),
            path,
            parameters,
            names,
        })
    }

    pub(crate) fn is_literal(&self) -> bool {
        self.names.is_empty() && self.parameters.is_empty()
    }

    /// What all its paths start with.
    pub(crate) fn prefix(&self) -> &str {
        self.path.start.trim_end_matches('/')
    }

    /// Whether it matches this decoded path with some host and query.
    pub(crate) fn has_path(&self, path: &str) -> bool {
        self.path.captures(path).is_some()
    }

    /// The values for [`Self::names`], if it matches the URL with this decoded path.
    pub(crate) fn captures<'a>(&self, url: &'a Url<'_>, path: &'a str) -> Option<Vec<&'a str>> {
        let mut captures = self.path.captures(path)?;
        if let Some(host) = &self.host {
            captures.extend(host.captures(&url.host)?);
        }
        for (key, required) in &self.parameters {
            let value = url.parameters.get(key.as_str())?;
            match required {
                Some(required) if required != value => return None,
                Some(_) => {}
                None => captures.push(value),
            }
        }
        (self.is_https != Some(!url.is_https)).then_some(captures)
    }
}
