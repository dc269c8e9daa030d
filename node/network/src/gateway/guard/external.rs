//! The messages of external authentication, in the forms that ingress-nginx and Traefik use. No I/O.

use super::super::filter::location::IN_QUERY;
use crate::body::{Body, empty, plain};
use crate::traffic::RouteFault;
use euston_gateway::annotations::VARIABLES;
use euston_gateway::model::is_framing_header;
use euston_gateway::policy::ExternalAuth;
use http::uri::{Authority, PathAndQuery};
use http::{
    HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Uri, header, request,
};
use percent_encoding::utf8_percent_encode;

/// The request that is being decided on.
pub(in crate::gateway) struct Subject<'a> {
    pub(in crate::gateway) scheme: &'static str,
    pub(in crate::gateway) authority: &'a Authority,
    pub(in crate::gateway) head: &'a request::Parts,
}

/// Whether the service is another route of the request's own host.
pub(in crate::gateway) fn is_own_host(auth: &ExternalAuth) -> bool {
    auth.url
        .split_once("://")
        .is_some_and(|(_, rest)| rest.starts_with('$'))
}

impl Subject<'_> {
    fn target(&self) -> &str {
        self.head
            .uri
            .path_and_query()
            .map_or("/", PathAndQuery::as_str)
    }

    fn url(&self) -> String {
        format!("{}://{}{}", self.scheme, self.authority, self.target())
    }

    fn expand(&self, template: &str) -> String {
        let mut parts = template.split('$');
        let mut url = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let name = VARIABLES
                .into_iter()
                .find(|name| part.starts_with(name))
                .unwrap_or_default();
            match name {
                "scheme" => url += self.scheme,
                "request_uri" => url += self.target(),
                "escaped_request_uri" => url.extend(utf8_percent_encode(self.target(), IN_QUERY)),
                // nginx's `$host` has no port, but a client must return to the one that it uses.
                _ => url += self.authority.as_str(),
            }
            url += &part[name.len()..];
        }
        url
    }

    /// The request to the service: the head of this one, and no body.
    pub(in crate::gateway) fn question(&self, auth: &ExternalAuth) -> Option<Request<Body>> {
        let uri: Uri = self.expand(&auth.url).parse().ok()?;
        let mut headers = HeaderMap::new();
        let is_passed = |name: &HeaderName| {
            !is_framing_header(name) && name != header::EXPECT && !auth.headers.contains(name)
        };
        let passed = self.head.headers.iter().filter(|(name, _)| is_passed(name));
        headers.extend(passed.map(|(name, value)| (name.clone(), value.clone())));
        // It would make this a gRPC call.
        headers.remove(header::CONTENT_TYPE);
        for (name, value) in [
            ("host", uri.authority()?.as_str()),
            ("x-original-url", &self.url()),
            ("x-original-uri", self.target()),
            ("x-original-method", self.head.method.as_str()),
            ("x-forwarded-uri", self.target()),
            ("x-forwarded-method", self.head.method.as_str()),
            ("x-auth-request-redirect", self.target()),
        ] {
            headers.insert(
                HeaderName::from_static(name),
                HeaderValue::try_from(value).ok()?,
            );
        }
        let mut request = Request::new(empty());
        (
            *request.method_mut(),
            *request.uri_mut(),
            *request.headers_mut(),
        ) = (auth.method.clone(), uri, headers);
        Some(request)
    }

    /// The response to a client that the service did not allow.
    pub(in crate::gateway) fn refusal(
        &self,
        auth: &ExternalAuth,
        status: StatusCode,
        given: &HeaderMap,
    ) -> Response<Body> {
        if !status.is_redirection() && ![401, 403].contains(&status.as_u16()) {
            let mut response = failure(&format!("it responded with {status}"));
            // A client can cause these, because the service gets its headers.
            if status.is_client_error() && ![404, 405].contains(&status.as_u16()) {
                response.extensions_mut().remove::<RouteFault>();
            }
            return response;
        }
        let mut response = plain(status, "the request is not authorized");
        for name in [
            header::LOCATION,
            header::WWW_AUTHENTICATE,
            header::SET_COOKIE,
        ] {
            copy(&name, given, response.headers_mut());
        }
        let sign_in = auth
            .sign_in
            .as_ref()
            .filter(|_| status == StatusCode::UNAUTHORIZED);
        if let Some(Ok(to)) = sign_in.map(|url| HeaderValue::try_from(self.sign_in(url))) {
            *response.status_mut() = StatusCode::FOUND;
            response.headers_mut().insert(header::LOCATION, to);
        }
        response
    }

    /// The parameter `rd` tells the page where to return to.
    fn sign_in(&self, template: &str) -> String {
        let mut url = self.expand(template);
        if !template.contains("?rd=") && !template.contains("&rd=") {
            url += if url.contains('?') { "&rd=" } else { "?rd=" };
            url.extend(utf8_percent_encode(&self.url(), IN_QUERY));
        }
        url
    }
}

pub(in crate::gateway) fn failure(why: &str) -> Response<Body> {
    RouteFault::Authentication.mark(plain(
        StatusCode::INTERNAL_SERVER_ERROR,
        &format!("the authentication service failed: {why}"),
    ))
}

pub(in crate::gateway) fn copy(name: &HeaderName, from: &HeaderMap, to: &mut HeaderMap) {
    for value in from.get_all(name) {
        let _ = to.try_append(name, value.clone());
    }
}

/// Replaces the listed headers of a request with those of the service's response. CGI and WSGI read `_` in a name as `-`.
pub(in crate::gateway) fn adopt(auth: &ExternalAuth, given: &HeaderMap, request: &mut HeaderMap) {
    let folded = |name: &HeaderName| name.as_str().replace('_', "-");
    let listed = Vec::from_iter(auth.headers.iter().map(folded));
    let forged = Vec::from_iter(
        request
            .keys()
            .filter(|name| listed.contains(&folded(name)))
            .cloned(),
    );
    forged.iter().for_each(|name| drop(request.remove(name)));
    auth.headers
        .iter()
        .for_each(|name| copy(name, given, request));
}
