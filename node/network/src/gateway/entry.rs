//! A rule in the form that the route table compares requests with.

use super::path::{self, normalize};
use super::restriction::{Folded, Restriction};
use crate::workload::Workload;
use euston_gateway::model::{Kind, Options, Origin, PathMatch, Rule, Rules, Socket, TextMatch};
use euston_gateway::pattern::Pattern;
use euston_gateway::policy::{Hsts, Policy};
use http::{HeaderMap, Method, header};
use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The regular expressions that are evaluated for one request.
const EVALUATIONS_MAX: usize = 256;
/// The longest text that one is evaluated on: the limit on a request line in nginx.
const EVALUATED_BYTES_MAX: usize = 8 << 10;

/// What routing looks at.
pub(super) struct Asked<'a> {
    /// Without a port.
    pub(super) host: &'a str,
    /// As it was sent, without the query.
    pub(super) path: &'a str,
    query: &'a str,
    method: &'a Method,
    headers: &'a HeaderMap,
    evaluations: Cell<usize>,
}

impl<'a> Asked<'a> {
    pub(super) fn new(
        host: &'a str,
        (path, query): (&'a str, Option<&'a str>),
        method: &'a Method,
        headers: &'a HeaderMap,
    ) -> Self {
        Self {
            host,
            path,
            query: query.unwrap_or_default(),
            method,
            headers,
            evaluations: Cell::new(0),
        }
    }

    /// Whether a pattern was skipped. The request must then be refused, because it may belong to that rule.
    pub(super) fn is_too_costly(&self) -> bool {
        self.evaluations.get() > EVALUATIONS_MAX
    }

    pub(super) fn evaluate(&self, pattern: &Pattern, text: &[u8]) -> bool {
        if !pattern.may_match(text) {
            return false;
        }
        let is_long = text.len() > EVALUATED_BYTES_MAX;
        let cost = if is_long { EVALUATIONS_MAX + 1 } else { 1 };
        self.evaluations.set(self.evaluations.get() + cost);
        !self.is_too_costly() && pattern.is_match(text)
    }

    pub(super) fn has(&self, wanted: &TextMatch, text: &[u8]) -> bool {
        match wanted {
            TextMatch::Exact(value) => value.as_bytes() == text,
            TextMatch::Pattern(pattern) => self.evaluate(pattern, text),
        }
    }

    pub(super) fn header(&self, name: &header::HeaderName) -> Option<&'a [u8]> {
        let host = || (name == header::HOST).then_some(self.host.as_bytes());
        self.headers
            .get(name)
            .map(|value| value.as_bytes())
            .or_else(host)
    }

    pub(super) fn cookie(&self, name: &str) -> Option<&'a [u8]> {
        let lines = self.headers.get_all(header::COOKIE).into_iter();
        let mut pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        pairs.find_map(|pair| {
            pair.trim_ascii()
                .strip_prefix(name.as_bytes())?
                .strip_prefix(b"=")
        })
    }

    fn has_parameter(&self, name: &str, wanted: &TextMatch) -> bool {
        let found = form_urlencoded::parse(self.query.as_bytes()).find(|(one, _)| one == name);
        found.is_some_and(|(_, value)| self.has(wanted, value.as_bytes()))
    }
}

/// One rule.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) rule: Arc<Rule>,
    pub(super) options: Arc<Options>,
    /// In normal form. A prefix has no slash at its end, so the root is empty. Of a pattern, its text.
    pub(super) path: Box<[u8]>,
    pub(super) restriction: Option<Box<Restriction>>,
    /// See [`Restriction::rank`].
    pub(super) rank: (usize, bool),
    /// Whether it has one backend and nothing to do around it, except a redirect to HTTPS.
    pub(super) is_plain: bool,
    /// Its Ingress or route, in request counts.
    pub(super) route: Workload,
}

impl Entry {
    pub(super) fn new(rule: &Arc<Rule>, options: &Arc<Options>) -> Self {
        let is_exact = matches!(rule.path, PathMatch::Exact(_));
        let (text, start) = match &rule.path {
            PathMatch::Exact(text) | PathMatch::Prefix(text) => (&**text, &**text),
            PathMatch::Pattern(pattern) => (pattern.text(), pattern.start()),
        };
        let (path, policy, action) = (
            normalize(text.as_bytes()),
            &rule.origin.policy,
            &rule.action,
        );
        let of = &rule.origin.precedence;
        let plain = Policy {
            https_only: policy.https_only,
            ..Policy::default()
        };
        Self {
            // Prefixes match whole path elements, so a trailing slash is ignored.
            path: path
                .strip_suffix(b"/")
                .filter(|_| !is_exact)
                .unwrap_or(&path)
                .into(),
            restriction: rule
                .covered_paths()
                .filter(|_| options.protects(policy))
                .map(|(start, extent)| Box::new(Restriction::new(start, extent))),
            rank: (Folded::of(start).len(), is_exact),
            is_plain: *policy == plain
                && options.hsts == Hsts::Off
                && action.filters.is_empty()
                && action.timeout.is_none()
                && matches!(&action.backends[..], [one] if one.weight > 0 && one.filters.is_empty()),
            route: Workload::new(&of.namespace, rule.origin.kind.name(), &of.name),
            rule: rule.clone(),
            options: options.clone(),
        }
    }

    pub(super) fn origin(&self) -> &Arc<Origin> {
        &self.rule.origin
    }

    pub(super) fn namespace(&self) -> &Arc<str> {
        &self.rule.origin.precedence.namespace
    }

    pub(super) fn is_ingress(&self) -> bool {
        self.rule.origin.kind == Kind::Ingress
    }

    /// Orders the rules of one path, the greatest first.
    pub(super) fn specificity(&self) -> (bool, usize, usize) {
        let all = &self.rule.conditions;
        (all.method.is_some(), all.headers.len(), all.query.len())
    }

    /// Whether the request has everything but the path.
    pub(super) fn accepts(&self, asked: &Asked<'_>) -> bool {
        let all = &self.rule.conditions;
        all.method
            .as_ref()
            .is_none_or(|method| method == asked.method)
            && (all.headers.iter()).all(|(name, wanted)| {
                asked
                    .header(name)
                    .is_some_and(|text| asked.has(wanted, text))
            })
            && all
                .query
                .iter()
                .all(|(name, wanted)| asked.has_parameter(name, wanted))
    }

    pub(super) fn matches(&self, path: &[u8]) -> bool {
        match &self.rule.path {
            PathMatch::Exact(_) => *self.path == *path,
            PathMatch::Prefix(_) => (path.strip_prefix(&*self.path))
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/")),
            PathMatch::Pattern(pattern) => pattern.is_match(path),
        }
    }

    /// Whether the path matches however often an application decodes it.
    pub(super) fn matches_literally(&self, path: &str) -> bool {
        let needs_escapes = || !self.path.iter().all(u8::is_ascii_graphic);
        self.matches(path.as_bytes())
            || (needs_escapes() && self.matches(&path::decode(path.as_bytes())))
    }

    /// The path to forward instead of one that matches only when it is resolved. An application that does not resolve
    /// `/private/../public` would serve a path that the rule does not expose.
    pub(super) fn resolved(&self, path: &str) -> Option<Vec<u8>> {
        let path = Some(path.as_bytes()).filter(|path| !path::is_plain(path))?;
        (!self.matches(&path::decode(path))).then(|| path::resolve(path))
    }
}

/// The entries of each host.
pub(super) type Hosts = BTreeMap<Box<str>, Vec<Arc<Entry>>>;

/// The entries of one object.
pub(super) struct Entries {
    pub(super) rules: Rules,
    pub(super) sockets: BTreeMap<Socket, Hosts>,
    pub(super) default: Option<Arc<Entry>>,
}

impl Entries {
    pub(super) fn new(rules: Rules) -> Self {
        let Rules { set, options, .. } = &rules;
        // A rule on several hosts and sockets has one entry.
        let mut made = HashMap::new();
        let mut entry = |rule: &Arc<Rule>| {
            let one = made.entry(Arc::as_ptr(rule));
            Arc::clone(one.or_insert_with(|| Arc::new(Entry::new(rule, options))))
        };
        let mut sockets = BTreeMap::<_, Hosts>::new();
        for (socket, hosts) in &set.sockets {
            let hosts = hosts.iter();
            let hosts =
                hosts.map(|(host, rules)| (host.clone(), rules.iter().map(&mut entry).collect()));
            sockets.insert(*socket, hosts.collect());
        }
        let default = set
            .default
            .as_ref()
            .filter(|_| set.origin.policy.canary.is_none());
        Self {
            default: default.map(entry),
            sockets,
            rules,
        }
    }
}
