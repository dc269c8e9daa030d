//! HTTP routing and the `spin-*` request headers.
//!
//! Matching follows the `routefinder` crate, which Spin uses. It is not a dependency because it accepts patterns on
//! which it later panics, and patterns come from images.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::app::App;
use crate::error::{Context, Result, fail};
use crate::triggers::Handler;

/// The host serves paths with this prefix itself: `health` and `info`.
pub const WELL_KNOWN_PREFIX: &str = "/.well-known/spin/";

pub(crate) const PARAMETER_PREFIX: &str = "spin-path-match-";
const ROUTE_BYTES_MAX: usize = 2048;

/// Finds the handler of a request.
#[derive(Debug, Clone)]
pub struct Router {
    /// In order of precedence.
    routes: Vec<(Route, Handler)>,
    /// Components with an HTTP trigger, by lowercase ID.
    components: BTreeMap<String, Handler>,
    /// The route that a component sees when it is called by name.
    catch_all: Route,
}

/// The result of routing a request. It does not borrow the request.
#[derive(Debug, Clone)]
pub struct Match<'a> {
    /// What produces the response.
    pub handler: &'a Handler,
    route: &'a Route,
    parameters: Vec<(&'a HeaderName, String)>,
    path_info: String,
}

impl Router {
    /// Builds the routing table. Of triggers with the same route, the last applies.
    ///
    /// # Errors
    /// If a route is malformed.
    pub fn new(app: &App) -> Result<Self> {
        let mut routes: Vec<(Route, Handler)> = Vec::new();
        let mut components = BTreeMap::new();
        for trigger in &app.http {
            if let Some(id) = trigger.handler.component() {
                components.insert(id.to_ascii_lowercase(), trigger.handler.clone());
            }
            let Some(raw) = &trigger.route else { continue };
            let route = Route::parse(&app.base, raw).at(format_args!("route {raw:?}"))?;
            match routes.iter_mut().find(|(known, _)| known.raw == *raw) {
                Some((_, handler)) => *handler = trigger.handler.clone(),
                None => routes.push((route, trigger.handler.clone())),
            }
        }
        routes.sort_by_cached_key(|(route, _)| route.precedence());
        Ok(Self {
            routes,
            components,
            catch_all: Route::parse("/", "/...")?,
        })
    }

    /// Routes a path without its query. From left to right, a literal takes precedence over `:name`, and `:name` over
    /// `...`. Leading and trailing slashes do not affect the choice.
    pub fn route(&self, path: &str) -> Option<Match<'_>> {
        (self.routes.iter()).find_map(|(route, handler)| route.matches(path, handler))
    }

    /// Routes a request for `ID.spin.internal`. `None` unless the component has an HTTP trigger, public or private.
    pub fn chained(&self, id: &str, path: &str) -> Option<Match<'_>> {
        Some(Match {
            handler: self.components.get(&id.to_ascii_lowercase())?,
            route: &self.catch_all,
            parameters: Vec::new(),
            path_info: path.to_owned(),
        })
    }
}

impl Match<'_> {
    /// Sets the `spin-*` headers of a request, and removes those that the client sent under the same names.
    pub fn set_headers(&self, headers: &mut HeaderMap, full_url: &str, client: Option<SocketAddr>) {
        let sent = (headers.keys()).filter(|name| name.as_str().starts_with(PARAMETER_PREFIX));
        for name in sent.cloned().collect::<Vec<_>>() {
            headers.remove(name);
        }
        let Route {
            base, based, raw, ..
        } = self.route;
        let client = client.map(|address| address.to_string());
        let fixed = [
            ("spin-full-url", Some(full_url)),
            ("spin-path-info", Some(&self.path_info)),
            ("spin-matched-route", Some(based)),
            ("spin-base-path", Some(base)),
            ("spin-raw-component-route", Some(raw)),
            (
                "spin-component-route",
                raw.strip_suffix("/...").or(Some(raw)),
            ),
            ("spin-client-addr", client.as_deref()),
        ];
        let fixed = fixed.map(|(name, value)| (HeaderName::from_static(name), value));
        let parameters =
            (self.parameters.iter()).map(|(name, value)| ((*name).clone(), Some(value.as_str())));
        for (name, value) in fixed.into_iter().chain(parameters) {
            headers.remove(&name);
            if let Some(Ok(value)) = value.map(HeaderValue::from_str) {
                // A calling guest can fill the map to its capacity, where `insert` panics.
                let _ = headers.try_insert(name, value);
            }
        }
    }
}

#[derive(Debug, Clone)]
struct Route {
    base: String,
    /// As written in the manifest.
    raw: String,
    /// With the base and without a trailing slash.
    based: String,
    tokens: Vec<Token>,
}

#[derive(Debug, Clone, PartialEq)]
enum Token {
    Literal(String),
    Dot,
    Slash,
    /// `:name`, with the header that carries its value.
    Parameter(HeaderName),
    Wildcard,
}

impl Route {
    fn parse(base: &str, raw: &str) -> Result<Self> {
        let based = format!(
            "{}/{}",
            base.trim_end_matches('/'),
            raw.strip_prefix('/').unwrap_or(raw)
        );
        if base.len() + raw.len() > ROUTE_BYTES_MAX || based.contains(char::is_control) {
            fail!("must have at most {ROUTE_BYTES_MAX} bytes and no control characters");
        }
        let based = based.strip_suffix('/').unwrap_or(&based).to_owned();
        let pattern =
            (based.strip_suffix("/...")).map_or(based.clone(), |prefix| format!("{prefix}/*"));
        let mut tokens = Vec::new();
        for segment in pattern.split('/').filter(|segment| !segment.is_empty()) {
            for (index, word) in segment.split('.').enumerate() {
                match tokens.last() {
                    Some(Token::Wildcard) => fail!("a wildcard must come last"),
                    Some(_) => tokens.push(if index == 0 { Token::Slash } else { Token::Dot }),
                    None => {}
                }
                tokens.push(Token::parse(word)?);
            }
        }
        Ok(Self {
            base: base.to_owned(),
            raw: raw.to_owned(),
            based,
            tokens,
        })
    }

    /// A sort key: more specific routes come first.
    fn precedence(&self) -> Vec<u8> {
        // After a dot, so that `/:name.json` precedes `/:name`; before a slash, so that `/a` precedes `/a/...`.
        const END: u8 = 2;
        let ranks = self.tokens.iter().map(|token| match token {
            Token::Literal(_) => 0,
            Token::Dot => 1,
            Token::Slash => 3,
            Token::Parameter(_) => 4,
            Token::Wildcard => 5,
        });
        ranks.chain([END]).collect()
    }

    fn matches<'a>(&'a self, path: &str, handler: &'a Handler) -> Option<Match<'a>> {
        let mut found = Match {
            handler,
            route: self,
            parameters: Vec::new(),
            path_info: String::new(),
        };
        let mut rest = path.trim_matches('/');
        for (index, token) in self.tokens.iter().enumerate() {
            let next = self.tokens.get(index + 1);
            rest = match token {
                Token::Literal(text) => rest.strip_prefix(text.as_str())?,
                Token::Dot => rest.strip_prefix('.')?,
                Token::Slash if rest.is_empty() && next == Some(&Token::Wildcard) => rest,
                Token::Slash => rest.strip_prefix('/')?,
                Token::Parameter(_) if rest.is_empty() => return None,
                Token::Parameter(name) => {
                    let end = rest.find(|c| c == '/' || (c == '.' && next == Some(&Token::Dot)));
                    let (value, after) = rest.split_at(end.unwrap_or(rest.len()));
                    found.parameters.push((name, value.to_owned()));
                    after
                }
                Token::Wildcard => {
                    let slash = |present| if present { "/" } else { "" };
                    found.path_info =
                        [slash(!rest.is_empty()), rest, slash(path.ends_with('/'))].concat();
                    ""
                }
            };
        }
        rest.is_empty().then_some(found)
    }
}

impl Token {
    fn parse(word: &str) -> Result<Self> {
        Ok(match word.strip_prefix(':') {
            Some("") => fail!("\":\" must be followed by a parameter name"),
            Some(name) => {
                let header = format!("{PARAMETER_PREFIX}{}", name.replace('_', "-"));
                Self::Parameter(
                    HeaderName::try_from(header).at(format_args!("parameter {name:?}"))?,
                )
            }
            None if word == "*" => Self::Wildcard,
            None if word.starts_with('*') => fail!("a wildcard has no name; use \"/...\""),
            None => Self::Literal(word.to_owned()),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{app, assert_fails, seeded};
    use crate::triggers::HttpTrigger;

    /// Each route leads to a component that is named after its index.
    fn router(base: &str, routes: &[&str]) -> Result<Router> {
        let http = routes.iter().enumerate().map(|(index, route)| HttpTrigger {
            id: String::new(),
            route: Some(route.to_string()),
            handler: Handler::Component(index.to_string()),
            cgi: None,
        });
        Router::new(&App {
            base: base.into(),
            http: http.collect(),
            ..app()
        })
    }

    #[test]
    fn headers_describe_the_match_and_replace_those_of_the_client() {
        let router = router("/v1/", &["/shop/:Item_kind/..."]).unwrap();
        let mut headers = HeaderMap::new();
        for name in ["spin-path-info", "spin-path-match-user", "accept"] {
            headers.append(name, HeaderValue::from_static("sent"));
        }
        let found = router.route("/v1/shop/oat/a").unwrap();
        found.set_headers(
            &mut headers,
            "http://h/v1/shop/oat/a?x=1",
            "127.0.0.1:9".parse().ok(),
        );
        let mut headers: Vec<_> = headers
            .iter()
            .map(|(n, v)| (n.as_str(), v.to_str().unwrap()))
            .collect();
        headers.sort();
        let expected = [
            ("accept", "sent"),
            ("spin-base-path", "/v1/"),
            ("spin-client-addr", "127.0.0.1:9"),
            ("spin-component-route", "/shop/:Item_kind"),
            ("spin-full-url", "http://h/v1/shop/oat/a?x=1"),
            ("spin-matched-route", "/v1/shop/:Item_kind/..."),
            ("spin-path-info", "/a"),
            ("spin-path-match-item-kind", "oat"),
            ("spin-raw-component-route", "/shop/:Item_kind/..."),
        ];
        assert_eq!(headers, expected);
        assert!(router.route("/shop/oat/a").is_none());
    }

    #[test]
    fn the_last_duplicate_applies() {
        let router = router("/", &["/a", "/a"]).unwrap();
        assert_eq!(router.route("/a").unwrap().handler.component(), Some("1"));
    }

    #[test]
    fn a_private_component_is_reachable_only_by_name() {
        let router = Router::new(&app()).unwrap();
        assert!(router.route("/x").is_none());
        let found = router.chained("Stock", "/x").unwrap();
        assert_eq!(
            (found.handler.component(), &*found.path_info),
            (Some("stock"), "/x")
        );
        assert!(router.chained("worker", "/").is_none());
    }

    #[test]
    fn malformed_routes_are_rejected() {
        for route in ["/*/a", "/*.css", "/*rest", "/:", "/:a b", "/a\n"] {
            assert_fails(router("/", &[route]), &format!("route {route:?}"));
        }
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn the_most_specific_route_applies_in_any_order(
            routes in Just(vec!["/...", "/", "/a", "/a/...", "/a/:x", "/a/:x.json", "a/b/", "/:x/b/c", "/d/*"]).prop_shuffle()
        ) {
            let router = router("/", &routes).unwrap();
            for (path, route, path_info) in [
                ("/", "/", ""),
                ("/ab", "/...", "/ab"),
                ("/a/", "/a", ""),
                ("/a/b", "a/b/", ""),
                ("/a/c.txt", "/a/:x", ""),
                ("/a/c.json", "/a/:x.json", ""),
                ("/a/b/c/", "/a/...", "/b/c/"),
                ("/z/b/c", "/:x/b/c", ""),
                ("/d", "/d/*", ""),
                ("/d/", "/d/*", "/"),
            ] {
                let found = router.route(path).unwrap();
                prop_assert_eq!((&*found.route.raw, &*found.path_info), (route, path_info));
            }
        }
    }
}
