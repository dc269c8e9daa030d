//! `_headers`. Follows <https://docs.netlify.com/routing/headers/> and
//! <https://developers.cloudflare.com/pages/configuration/headers/>.

use http::{HeaderMap, HeaderName, HeaderValue, header};

use crate::lines::{self, Count, Problem, Reason};
use crate::names::HEADERS;
use crate::pattern::{Source, Url, split_absolute};
use crate::template::{Template, TooLarge};

/// Of the lines that apply to one response.
const CHANGES_MAX: usize = 200;
const BYTES_MAX: usize = 32 << 10;
/// The server sets these, and those that start with `euston-`.
const RESERVED: [&str; 17] = [
    "accept-ranges",
    "age",
    "allow",
    "alt-svc",
    "connection",
    "content-encoding",
    "content-length",
    "content-range",
    "date",
    "keep-alive",
    "location",
    "proxy-connection",
    "server",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Without a value, the header is removed.
type Change = (HeaderName, Option<Template>);

/// The rules of a file. All that match apply.
#[derive(Default)]
pub struct Headers(Vec<(Source, Vec<Change>)>);

impl Headers {
    /// Also returns the lines that are left out.
    ///
    /// # Errors
    /// If a line asks for a password, or there are too many.
    pub fn parse(text: &str) -> Result<(Self, Vec<Problem>), Problem> {
        let (mut rules, mut ignored, mut count) = (Vec::new(), Vec::new(), Count::default());
        let mut current: Option<(Source, Vec<Change>)> = None;
        let mut bytes = 0;
        for (line, text) in lines::of(text) {
            let problem = |reason| Problem {
                file: HEADERS,
                line,
                reason,
            };
            let before_value = split_absolute(text).map_or(text, |(.., path)| path);
            let mut words = before_value
                .split([':', '='])
                .take(1)
                .flat_map(str::split_whitespace);
            if words.any(|word| {
                word.replace(['-', '_'], "")
                    .eq_ignore_ascii_case("basicauth")
            }) {
                return Err(problem(Reason::Protection("Basic-Auth")));
            }
            let is_change = text.starts_with('!')
                || text.contains(':') && !text.starts_with('/') && split_absolute(text).is_none();
            if !is_change {
                // Also for an invalid path, whose headers must not go to the rule above it.
                rules.extend(current.take());
                match source(text) {
                    Ok(source) => {
                        count.add(&source).map_err(problem)?;
                        (current, bytes) = (Some((source, Vec::new())), 0);
                    }
                    Err(why) => ignored.push(problem(why)),
                }
            } else if let Some((source, changes)) = &mut current {
                bytes += text.len();
                match change(text, source) {
                    Ok(_) if changes.len() == CHANGES_MAX || bytes > BYTES_MAX => {
                        return Err(problem(Reason::TooLarge));
                    }
                    Ok(change) => changes.push(change),
                    Err(why) => ignored.push(problem(why)),
                }
            } else {
                ignored.push(problem(Reason::Expected("a valid path above this header")));
            }
        }
        rules.extend(current);
        Ok((Self(rules), ignored))
    }

    /// Whether there is no rule.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The first value of a header replaces the server's, and further ones are joined to it.
    ///
    /// # Errors
    /// If the headers exceed their limits. The response must not be sent.
    pub fn apply(&self, url: &Url<'_>, response: &mut HeaderMap) -> Result<(), TooLarge> {
        let (mut seen, mut bytes_left) = (Vec::new(), BYTES_MAX);
        for (source, changes) in &self.0 {
            let Some(captures) = source.captures(url, &url.path) else {
                continue;
            };
            if seen.len() + changes.len() > CHANGES_MAX {
                return Err(TooLarge);
            }
            for (name, value) in changes {
                // Caches need the server's `Vary` to keep content codings apart.
                if value.is_none() || !(seen.contains(&name) || name == header::VARY) {
                    response.remove(name);
                }
                seen.push(name);
                if let Some(value) = value {
                    let value = value.expand(&captures, false, bytes_left)?;
                    bytes_left = bytes_left
                        .checked_sub(name.as_str().len() + value.len())
                        .ok_or(TooLarge)?;
                    add(response, name, value.as_bytes());
                }
            }
        }
        Ok(())
    }
}

fn add(response: &mut HeaderMap, name: &HeaderName, value: &[u8]) {
    let earlier = (name != header::SET_COOKIE)
        .then(|| response.remove(name))
        .flatten();
    let joined = match earlier.filter(|earlier| earlier != value) {
        Some(earlier) => &[earlier.as_bytes(), b", ", value].concat(),
        None => value,
    };
    // The text was validated, and captures are escaped.
    if let Ok(value) = HeaderValue::from_bytes(joined) {
        response.append(name, value);
    }
}

fn source(line: &str) -> Result<Source, Reason> {
    let mut words = line
        .split_whitespace()
        .take_while(|word| !word.starts_with('#'));
    let (Some(text), None) = (words.next(), words.next()) else {
        return Err(Reason::Expected("a path without spaces, or `Name: value`"));
    };
    let mut source = Source::parse(text, &[])?;
    source.is_https = None;
    Ok(source)
}

fn change(line: &str, source: &Source) -> Result<Change, Reason> {
    const SYNTAX: Reason = Reason::Expected("`Name: value` or `! Name`");
    let (name, value) = match line.strip_prefix('!') {
        Some(name) => (name, None),
        None => line
            .split_once(':')
            .map(|(name, value)| (name, Some(value.trim())))
            .ok_or(SYNTAX)?,
    };
    let name = HeaderName::try_from(name.trim()).map_err(|_| SYNTAX)?;
    if RESERVED.contains(&name.as_str()) || name.as_str().starts_with("euston-") {
        return Err(Reason::Reserved(name.to_string()));
    }
    HeaderValue::from_str(value.unwrap_or_default()).map_err(|_| SYNTAX)?;
    Ok((
        name,
        value.map(|value| Template::parse(value, &source.names)),
    ))
}
