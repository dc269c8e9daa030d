//! `_redirects`. Follows <https://docs.netlify.com/routing/redirects/redirect-options/>, and
//! <https://developers.cloudflare.com/pages/configuration/redirects/> where that does not conflict.

use std::collections::BTreeSet;
use std::ops::Bound;

use http::StatusCode;
use percent_encoding::{percent_decode_str, utf8_percent_encode};

use crate::lines::{self, Count, Problem, Reason};
use crate::names::{IN_URL, REDIRECTS, aliases};
use crate::pattern::{Source, URL_BYTES_MAX, Url, split_absolute};
use crate::template::{Template, TooLarge};

const SYNTAX: Reason = Reason::Expected(
    "a source, a destination such as /path or https://host/path, and an optional status",
);

/// What a rule does with a request.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Action {
    /// Any other than that of a redirection makes it a rewrite.
    pub status: StatusCode,
    /// The location of a redirect, or the escaped path of the file to serve.
    pub to: String,
    /// Whether it precedes the site's own content.
    pub is_forced: bool,
}

struct Rule {
    line: usize,
    from: Source,
    to: Template,
    status: StatusCode,
    is_forced: bool,
}

/// The rules of a file. The first that matches applies.
#[derive(Default)]
pub struct Redirects {
    rules: Vec<Rule>,
    /// Indices of the only rules that a request for a file is compared with.
    forced: Vec<usize>,
}

fn problem(line: usize, reason: Reason) -> Problem {
    Problem {
        file: REDIRECTS,
        line,
        reason,
    }
}

impl Redirects {
    /// Also returns the lines that are left out.
    ///
    /// # Errors
    /// If leaving a line out would publish what it protects, or there are too many.
    pub fn parse(text: &str) -> Result<(Self, Vec<Problem>), Problem> {
        let (mut all, mut ignored, mut count) = (Self::default(), Vec::new(), Count::default());
        for (line, text) in lines::of(text) {
            let words = Vec::from_iter(
                text.split_whitespace()
                    .take_while(|word| !word.starts_with('#')),
            );
            match Rule::parse(line, &words) {
                Ok(rule) => {
                    count.add(&rule.from).map_err(|why| problem(line, why))?;
                    all.forced.extend(rule.is_forced.then_some(all.rules.len()));
                    all.rules.push(rule);
                }
                Err(_) if words.iter().any(|word| names_role(word)) => {
                    return Err(problem(line, Reason::Protection("the condition Role")));
                }
                Err(why) if denies(&words) => {
                    return Err(problem(line, Reason::Denial(why.into())));
                }
                Err(why) => ignored.push(problem(line, why)),
            }
        }
        Ok((all, ignored))
    }

    /// Whether there is no rule.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Whether a rule refuses requests for files.
    pub fn denies(&self) -> bool {
        self.forced().any(|rule| rule.status.is_client_error())
    }

    /// Whether a rule serves a file at another path.
    pub fn rewrites(&self) -> bool {
        self.rules.iter().any(|rule| !rule.status.is_redirection())
    }

    /// `file` is the name of the file that the URL leads to, if there is one.
    ///
    /// # Errors
    /// If the destination is too long.
    pub fn find(&self, url: &Url<'_>, file: Option<&str>) -> Result<Option<Action>, TooLarge> {
        let Some(file) = file else {
            return self
                .rules
                .iter()
                .find_map(|rule| rule.apply(url, &url.path))
                .transpose();
        };
        let path = format!("/{file}");
        let found = self.forced().find_map(|rule| {
            // A file that is denied at one of its paths is denied at all.
            let mut others = aliases(&path).filter(|_| rule.status.is_client_error());
            rule.apply(url, &url.path)
                .or_else(|| others.find_map(|path| rule.apply(url, path)))
        });
        found.transpose()
    }

    /// Whether a rule may keep the file of this name from clients. One that moves a whole host or scheme does not.
    pub fn hides(&self, name: &str) -> bool {
        let path = format!("/{name}");
        let moves_host = |rule: &&Rule| {
            rule.from.is_https.is_some() && rule.status.is_redirection() && !rule.to.is_literal()
        };
        self.forced()
            .filter(|rule| !moves_host(rule))
            .any(|rule| aliases(&path).any(|path| rule.from.has_path(path)))
    }

    /// The rules that do not work with the files of these names.
    pub fn check(&self, names: &BTreeSet<String>) -> Vec<Problem> {
        let own = Vec::from_iter(names.iter().map(|name| format!("/{name}")));
        let paths = BTreeSet::from_iter(own.iter().flat_map(|path| aliases(path)));
        self.rules
            .iter()
            .filter_map(|rule| Some(problem(rule.line, rule.check(&paths)?)))
            .collect()
    }

    fn forced(&self) -> impl Iterator<Item = &Rule> {
        self.forced.iter().map(|index| &self.rules[*index])
    }
}

fn names_role(word: &str) -> bool {
    let key = word.split(['=', ':']).next().unwrap_or_default();
    let key = key.rsplit('!').next().unwrap_or_default();
    key.eq_ignore_ascii_case("role") || key.eq_ignore_ascii_case("roles")
}

/// Whether a line has a forced status from 400 to 499.
fn denies(words: &[&str]) -> bool {
    let is_error = |word: &&str| {
        word.trim_matches('!')
            .parse()
            .is_ok_and(|status: StatusCode| status.is_client_error())
    };
    words.iter().any(is_error) && words.iter().any(|word| word.contains('!'))
}

impl Rule {
    fn parse(line: usize, words: &[&str]) -> Result<Self, Reason> {
        let (source, words) = words.split_first().ok_or(SYNTAX)?;
        let is_destination = |word: &&str| word.starts_with('/') || split_absolute(word).is_some();
        let at = words.iter().position(is_destination).ok_or(SYNTAX)?;
        let query: Option<Vec<_>> = words[..at]
            .iter()
            .map(|word| word.split_once('='))
            .collect();
        let (to, options) = (words[at], &words[at + 1..]);
        if let Some((key, _)) = options.iter().find_map(|word| word.split_once('=')) {
            return Err(Reason::Condition(key.to_owned()));
        }
        let written = match options {
            [] => "301",
            [status] => status,
            _ => return Err(SYNTAX),
        };
        let status = written.trim_end_matches('!').parse::<StatusCode>().ok();
        let status = status
            .filter(|status| matches!(status.as_u16(), 200 | 301..=303 | 307 | 308 | 400..=599));
        let status = status.ok_or(Reason::Expected(
            "the status 200, 301, 302, 303, 307, 308, or 400 to 599",
        ))?;
        let is_external = !to.starts_with('/') || to.starts_with("//");
        if is_external && !status.is_redirection() {
            return Err(Reason::Proxy((*source).to_owned()));
        }
        let from = Source::parse(source, &query.ok_or(SYNTAX)?)?;
        let to = match status.is_redirection() {
            true => to,
            false => to.split(['?', '#']).next().unwrap_or(to),
        };
        let to = Template::parse(&utf8_percent_encode(to, IN_URL).to_string(), &from.names);
        if let Some(name) = to.unknown_name() {
            return Err(Reason::Placeholder(name.to_owned()));
        }
        let (_, after_scheme) = to.start.split_once("//").unwrap_or_default();
        if is_external
            && !to.is_literal()
            && after_scheme
                .find(['/', '?', '#'])
                .is_none_or(|end| end == 0)
        {
            return Err(Reason::Expected("no placeholder in the destination's host"));
        }
        Ok(Self {
            line,
            from,
            to,
            status,
            is_forced: written.ends_with('!'),
        })
    }

    fn apply(&self, url: &Url<'_>, path: &str) -> Option<Result<Action, TooLarge>> {
        let captures = self.from.captures(url, path)?;
        let Ok(mut to) = self.to.expand(&captures, true, URL_BYTES_MAX) else {
            return Some(Err(TooLarge));
        };
        if self.to.start == "/" {
            // A browser would take what follows `//` for a host.
            to = format!("/{}", to.trim_start_matches('/'));
        }
        let end = to.find('#').unwrap_or(to.len());
        if self.status.is_redirection()
            && self.from.parameters.is_empty()
            && !to[..end].contains('?')
        {
            // `/a /a/` also matches its own destination.
            if percent_decode_str(&to[..end]).eq(path.bytes()) {
                return None;
            }
            if !url.query.is_empty() {
                to.insert_str(end, &format!("?{}", utf8_percent_encode(url.query, IN_URL)));
            }
        }
        Some(Ok(Action {
            status: self.status,
            to,
            is_forced: self.is_forced,
        }))
    }

    fn check(&self, paths: &BTreeSet<&str>) -> Option<Reason> {
        let to = percent_decode_str(&self.to.start).decode_utf8_lossy();
        let has_file = match self.to.is_literal() {
            true => paths.contains(&*to) || paths.contains(&*format!("{to}/")),
            false => starting_with(paths, &to).next().is_some(),
        };
        if self.status.is_success() && !has_file {
            return Some(Reason::NoFile(to.into_owned()));
        }
        // A rewrite with a pattern is meant for the paths that have no file.
        if self.is_forced || !(self.status.is_redirection() || self.from.names.is_empty()) {
            return None;
        }
        let mut candidates = starting_with(paths, self.from.prefix());
        let shadow = candidates
            .find(|path| self.from.has_path(path) && !aliases(&to).any(|own| own == *path))?;
        Some(Reason::Shadowed(shadow.to_owned()))
    }
}

fn starting_with<'a>(paths: &'a BTreeSet<&str>, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let following = paths.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    following
        .copied()
        .take_while(move |path| path.starts_with(prefix))
}
