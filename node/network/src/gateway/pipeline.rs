//! Runs the guards and filters of a rule around the call to its backend.
//!
//! The order is: the redirect to HTTPS, source ranges, rate limits, a CORS preflight, the body's declared size, authentication,
//! the filters of the rule and of the chosen backend, and the call. The response passes the filters' header changes, HSTS, CORS,
//! compression and the access log.

use super::access_log::Line;
use super::client::Client;
use super::entry::{Asked, Entry};
use super::filter::limits::{self, Upload};
use super::filter::{change_headers, compress, cors, location, mirror};
use super::forward::{Connection, redirect};
use super::guard::external::{self, Subject};
use super::guard::{Checks, Limiter, refuse_source};
use super::routes::Found;
use crate::body::{Body, holding, plain};
use crate::traffic::RouteFault;
use euston_gateway::model::{Backend, Cors, Filter, Origin, PathChange, Redirect, Target};
use euston_gateway::policy::ExternalAuth;
use euston_shares::{Pool, Tenant};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Uri, header, request};
use http_body::Body as _;
use rand::seq::IndexedRandom;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The objects whose restrictions are checked for one ambiguous path. With more, it is refused.
const RESTRICTIONS_MAX: usize = 4;
/// For the response of an authentication service, which may have to start first.
const AUTHENTICATION_MAX: Duration = Duration::from_secs(30);

/// The error is the response that ends the request early.
type Outcome<T> = Result<T, Response<Body>>;

/// What the filters of all requests on a node share.
pub(super) struct Resources {
    limiter: Limiter,
    passwords: Checks,
    mirrors: Pool,
    compressions: Pool,
}

impl Default for Resources {
    fn default() -> Self {
        Self {
            limiter: Limiter::default(),
            passwords: Checks::default(),
            mirrors: Pool::new(mirror::BYTES_MAX),
            compressions: Pool::new(compress::STREAMS_MAX),
        }
    }
}

/// One request.
pub(super) struct Pipeline<'a> {
    pub(super) connection: &'a Connection,
    pub(super) client: &'a Client,
    /// As the client sent it.
    pub(super) authority: &'a Authority,
    pub(super) found: &'a Found,
    pub(super) entry: &'a Entry,
}

fn choose(backends: &[Backend]) -> Option<&Backend> {
    match backends {
        [one] => Some(one).filter(|one| one.weight > 0),
        _ => backends
            .choose_weighted(&mut rand::rng(), |one| u64::from(one.weight))
            .ok(),
    }
}

fn invalid_path() -> Response<Body> {
    plain(StatusCode::BAD_REQUEST, "the path is invalid")
}

fn too_large(bytes_max: Option<u64>) -> Response<Body> {
    let why = format!(
        "the request's body may have at most {} bytes",
        bytes_max.unwrap_or_default()
    );
    plain(StatusCode::PAYLOAD_TOO_LARGE, &why)
}

#[allow(clippy::result_large_err)]
impl Pipeline<'_> {
    pub(super) async fn run(&self, head: request::Parts, body: Body) -> Response<Body> {
        let origin = self.entry.origin();
        let backend = choose(
            &self
                .found
                .canary
                .as_deref()
                .unwrap_or(self.entry)
                .rule
                .action
                .backends,
        );
        let line = origin.policy.access_log.then(|| {
            let name = match backend.map(|backend| &backend.target) {
                Some(Target::Service(to)) => &to.name,
                _ => &origin.precedence.name,
            };
            Line::start(
                self.connection.routes.clone(),
                (origin, name.clone()),
                self.client,
                &head,
            )
        });
        let cors = self
            .cors()
            .map(|cors| (cors, cors::allowed_origin(cors, &head)));
        let takes_gzip = origin
            .policy
            .compression
            .then(|| compress::is_accepted(&head));
        let (Ok(mut response) | Err(mut response)) = self.respond(backend, head, body).await;
        for filter in self.filters(backend) {
            if let Filter::ResponseHeaders(changes) = filter {
                change_headers(response.headers_mut(), changes);
            }
        }
        if let Some(value) = self
            .entry
            .options
            .hsts
            .value(self.found.has_tls)
            .filter(|_| self.client.tls)
            && !response
                .headers()
                .contains_key(header::STRICT_TRANSPORT_SECURITY)
        {
            let _ = response.headers_mut().try_insert(
                header::STRICT_TRANSPORT_SECURITY,
                HeaderValue::from_static(value),
            );
        }
        if let Some((cors, origin)) = cors {
            cors::allow(cors, origin, response.headers_mut());
        }
        if let Some(is_accepted) = takes_gzip {
            let pool = &self.connection.resources.compressions;
            response = compress::response(response, is_accepted, (pool, &self.tenant()));
        }
        match line {
            Some(line) => line.follow(response),
            None => response,
        }
    }

    fn tenant(&self) -> Tenant {
        let of = &self.entry.origin().precedence;
        Tenant::application(of.namespace.clone(), of.name.clone())
    }

    fn filters<'a>(&'a self, backend: Option<&'a Backend>) -> impl Iterator<Item = &'a Filter> {
        // A canary has the filters of its production Ingress.
        let own = backend.into_iter().flat_map(|backend| &backend.filters);
        self.entry.rule.action.filters.iter().chain(own)
    }

    fn cors(&self) -> Option<&Cors> {
        self.filters(None).find_map(|filter| match filter {
            Filter::Cors(cors) => Some(&**cors),
            _ => None,
        })
    }

    /// The objects whose restrictions apply. The rule's own is last, so that its headers from authentication count.
    fn restricting(&self) -> impl Iterator<Item = &Entry> {
        let others = self.found.restricted.iter().chain(&self.found.canary);
        let all = others.map(|entry| &**entry).chain([self.entry]);
        all.filter(|entry| entry.origin().policy.restricts())
    }

    fn body_bytes_max(&self) -> Option<u64> {
        let others = self.found.restricted.iter().map(|entry| &**entry);
        let all = others
            .filter(|entry| entry.options.is_size_protected)
            .chain([self.entry]);
        all.filter_map(|entry| entry.origin().policy.body_bytes_max)
            .min()
    }

    async fn respond(
        &self,
        backend: Option<&Backend>,
        mut head: request::Parts,
        body: Body,
    ) -> Outcome<Response<Body>> {
        let (connection, origin) = (self.connection, self.entry.origin());
        if let Some(response) =
            connection.to_tls(self.client, self.found, (self.authority, &head.uri))
        {
            return Ok(response);
        }
        let others = self.found.restricted.iter();
        if others.filter(|one| one.origin().policy.restricts()).count() > RESTRICTIONS_MAX {
            return Err(plain(StatusCode::FORBIDDEN, "the path is ambiguous"));
        }
        if let Some(response) = self
            .restricting()
            .find_map(|one| refuse_source(one.origin(), self.client.ip))
        {
            return Err(response);
        }
        let mut in_flight = Vec::new();
        for one in self
            .found
            .restricted
            .iter()
            .map(|entry| entry.origin())
            .chain([origin])
        {
            in_flight.extend(connection.resources.limiter.admit(one, self.client.ip)?);
        }
        if let Some(response) = self.cors().and_then(|cors| cors::preflight(cors, &head)) {
            return Ok(response);
        }
        let bytes_max = self.body_bytes_max();
        if bytes_max.is_some_and(|most| body.size_hint().lower() > most) {
            // Reading would tell a client that waits for permission to send the body.
            if !head.headers.contains_key(header::EXPECT) {
                limits::linger(body);
            }
            return Err(too_large(bytes_max));
        }
        let cookies = match self.restricting().next() {
            Some(_) => Some(Box::pin(self.authenticate(&mut head)).await?),
            None => None,
        };
        let mut response = self.call(backend, head, body).await?;
        if let Some(cookies) = cookies {
            external::copy(&header::SET_COOKIE, &cookies, response.headers_mut());
        }
        Ok(match in_flight.is_empty() {
            true => response,
            false => response.map(|body| holding(body, in_flight)),
        })
    }

    /// Returns the cookies that authentication services set, as for a renewed session.
    async fn authenticate(&self, head: &mut request::Parts) -> Outcome<HeaderMap> {
        let (connection, mut cookies) = (self.connection, HeaderMap::new());
        for entry in self.restricting() {
            let origin = entry.origin();
            let (namespace, policy) = (&origin.precedence.namespace, &origin.policy);
            if let Some(auth) = &policy.basic_auth {
                let (checks, slots) = (
                    &connection.resources.passwords,
                    &connection.routes.passwords,
                );
                checks
                    .check(slots, (namespace, auth), &head.headers)
                    .await?;
            }
            if let Some(auth) = &policy.external_auth {
                let given = self.ask(entry, auth, head).await?;
                // Another namespace must not choose this application's headers.
                if namespace == self.entry.namespace() {
                    external::adopt(auth, &given, &mut head.headers);
                    external::copy(&header::SET_COOKIE, &given, &mut cookies);
                }
            }
        }
        if self
            .restricting()
            .any(|entry| entry.origin().policy.basic_auth.is_some())
        {
            head.headers.remove(header::AUTHORIZATION);
        }
        Ok(cookies)
    }

    /// The headers of the service's response, if it allows the request.
    async fn ask(
        &self,
        entry: &Entry,
        auth: &ExternalAuth,
        head: &request::Parts,
    ) -> Outcome<HeaderMap> {
        let subject = Subject {
            scheme: self.client.scheme(),
            authority: self.authority,
            head,
        };
        let request = subject.question(auth).ok_or_else(invalid_path)?;
        let sending = async {
            if external::is_own_host(auth) {
                return self.ask_own_host(entry.origin(), request).await;
            }
            let from = (entry.namespace(), self.client.ip);
            let sent = self
                .connection
                .net
                .send_for_route(from, entry.options.is_auth_confined, request)
                .await;
            sent.map_err(|error| {
                // Not for the client: it describes the cluster.
                tracing::debug!(%error, "an authentication service cannot be reached");
                external::failure("it cannot be reached")
            })
        };
        let response = timeout(AUTHENTICATION_MAX, Box::pin(sending)).await;
        let (given, _) = response
            .map_err(|_| external::failure("it timed out"))??
            .into_parts();
        match given.status.is_success() {
            true => Ok(given.headers),
            false => Err(subject.refusal(auth, given.status, &given.headers)),
        }
    }

    /// Sends a request to the backend of the rule that has its path. That rule must be in the same namespace, or a longer path
    /// would let another namespace decide. It must have no restriction: the application's own would allow every request.
    async fn ask_own_host(
        &self,
        origin: &Origin,
        request: Request<Body>,
    ) -> Outcome<Response<Body>> {
        let (mut head, body) = request.into_parts();
        let target = (head.uri.path(), head.uri.query());
        let asked = Asked::new(self.authority.host(), target, &head.method, &head.headers);
        let found = self
            .connection
            .routes
            .route(self.connection.socket, self.client.tls, &asked);
        let entry = found.entry.as_deref().filter(|entry| {
            *entry.namespace() == origin.precedence.namespace
                && !entry.origin().policy.restricts()
                && !asked.is_too_costly()
        });
        let entry = entry
            .ok_or_else(|| external::failure("no open route of the namespace has its path"))?;
        let mut uri = head.uri.into_parts();
        uri.scheme = Some(Scheme::HTTP);
        head.uri = Uri::from_parts(uri).map_err(|_| invalid_path())?;
        let other = Pipeline {
            found: &found,
            entry,
            ..*self
        };
        Box::pin(other.call(choose(&entry.rule.action.backends), head, body)).await
    }

    /// Applies the filters for requests, and calls the backend within the time limits.
    async fn call(
        &self,
        backend: Option<&Backend>,
        mut head: request::Parts,
        mut body: Body,
    ) -> Outcome<Response<Body>> {
        let (policy, connection) = (&self.entry.origin().policy, self.connection);
        let upload = Upload::of(&mut body, self.body_bytes_max());
        for filter in self.filters(backend) {
            match filter {
                Filter::RequestHeaders(changes) => change_headers(&mut head.headers, changes),
                Filter::Redirect(to) => return self.redirect(to, &head.uri),
                Filter::Rewrite { host, path } => {
                    self.rewrite(host.as_ref(), path.as_ref(), &mut head)?
                }
                Filter::Mirror { to, fraction } if rand::random_ratio(fraction.0, fraction.1) => {
                    let shared = (&connection.net, &connection.resources.mirrors);
                    mirror::start(
                        shared,
                        self.tenant(),
                        (to, self.client.ip),
                        (&head, &mut body),
                    );
                }
                Filter::Mirror { .. } | Filter::ResponseHeaders(_) | Filter::Cors(_) => {}
            }
        }
        let Some(backend) = backend else {
            return Err(RouteFault::NoBackend.mark(plain(
                StatusCode::INTERNAL_SERVER_ERROR,
                "the rule has no backend",
            )));
        };
        let deadline = self
            .entry
            .rule
            .action
            .timeout
            .map(|limit| Instant::now() + limit);
        // The client of an upload may be the slow side.
        let has_body = !body.is_end_stream();
        let request = Request::from_parts(head, body);
        let response = tokio::select! {
            biased;
            response = connection.send(self.client, self.entry, &backend.target, request) => response,
            () = upload.expired(deadline, policy.idle_timeout) => {
                let response = plain(StatusCode::GATEWAY_TIMEOUT, "the backend did not respond within the route's timeout");
                if has_body { response } else { RouteFault::Timeout.mark(response) }
            }
        };
        match upload.is_too_large() {
            true => Err(too_large(self.body_bytes_max())),
            false => Ok(response.map(|body| limits::timed(body, deadline, policy.idle_timeout))),
        }
    }

    fn path(&self, change: Option<&PathChange>, uri: &Uri) -> Outcome<PathAndQuery> {
        let path = match change {
            Some(change) => location::changed(change, self.entry, uri),
            None => uri.path_and_query().cloned(),
        };
        path.ok_or_else(invalid_path)
    }

    fn rewrite(
        &self,
        host: Option<&Authority>,
        path: Option<&PathChange>,
        head: &mut request::Parts,
    ) -> Outcome<()> {
        let path = self.path(path, &head.uri)?;
        let mut uri = std::mem::take(&mut head.uri).into_parts();
        uri.path_and_query = Some(path);
        if let Some(host) = host {
            let value = HeaderValue::try_from(host.as_str()).map_err(|_| invalid_path())?;
            head.headers.insert(header::HOST, value);
            uri.authority = Some(host.clone());
        }
        head.uri = Uri::from_parts(uri).map_err(|_| invalid_path())?;
        Ok(())
    }

    fn redirect(&self, to: &Redirect, uri: &Uri) -> Outcome<Response<Body>> {
        let (own, tls) = (self.authority.host(), to.tls.unwrap_or(self.client.tls));
        let host = to.host.as_deref().unwrap_or(own);
        let usual = if tls { 443 } else { 80 };
        let port = match (to.port, to.tls) {
            (Some(port), _) => port,
            (None, None) => self.client.port_for(self.authority),
            (None, Some(_)) if host == own => {
                self.connection.port_for(self.client, tls).unwrap_or(usual)
            }
            (None, Some(_)) => usual,
        };
        let path = self.path(to.path.as_ref(), uri)?;
        redirect(to.status, (tls, host, port), path.as_str()).ok_or_else(invalid_path)
    }
}
