//! Applies a site's `_redirects` and `_headers` to requests and responses.

use euston_network::{Body, plain};
use euston_site::names::{self, HEADERS, REDIRECTS, REWRITTEN};
use euston_site::{Action, FILE_BYTES_MAX, Headers, Redirects, TooLarge, URL_BYTES_MAX, Url};
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode, header};
use percent_encoding::percent_decode_str;
use std::path::Path;
use std::{fs, io};

#[derive(Default)]
pub(super) struct Rules {
    redirects: Redirects,
    headers: Headers,
}

impl Rules {
    /// The lines that are left out were named when the image was made.
    pub(super) fn read(dir: &Path) -> io::Result<Self> {
        let text = |name: &str| match dir.join(name).symlink_metadata() {
            Ok(file) if file.is_file() && file.len() <= FILE_BYTES_MAX => {
                fs::read_to_string(dir.join(name))
            }
            Ok(_) => Err(io::Error::other(format!(
                "{name} is not a file of at most {FILE_BYTES_MAX} bytes"
            ))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            Err(error) => Err(error),
        };
        Ok(Self {
            redirects: Redirects::parse(&text(REDIRECTS)?)
                .map_err(io::Error::other)?
                .0,
            headers: Headers::parse(&text(HEADERS)?).map_err(io::Error::other)?.0,
        })
    }

    /// Whether matching the request would take too long.
    pub(super) fn refuse(&self, request: &Parts) -> bool {
        !(self.redirects.is_empty() && self.headers.is_empty())
            && request.uri.host().map_or(0, str::len) + request.uri.path().len() > URL_BYTES_MAX
    }

    /// `file` is the name of the file that the request leads to.
    pub(super) fn action(
        &self,
        request: &Parts,
        file: Option<&str>,
    ) -> Result<Option<Action>, TooLarge> {
        match self.redirects.is_empty() {
            true => Ok(None),
            false => self.redirects.find(&url(request, request.uri.path()), file),
        }
    }

    /// The status with which a rule refuses the file `name` at its own escaped `path`.
    pub(super) fn denial(&self, request: &Parts, path: &str, name: &str) -> Option<StatusCode> {
        match self.redirects.find(&url(request, path), Some(name)) {
            Ok(action) => action
                .map(|action| action.status)
                .filter(StatusCode::is_client_error),
            Err(_) => Some(StatusCode::URI_TOO_LONG),
        }
    }

    pub(super) fn with_headers(
        &self,
        request: &Parts,
        mut response: Response<Body>,
    ) -> Response<Body> {
        if self.headers.is_empty() {
            return response;
        }
        if let Err(error) = self
            .headers
            .apply(&url(request, request.uri.path()), response.headers_mut())
        {
            return plain(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string());
        }
        // A long lifetime for `/assets/*` must not keep the 404 of a file that is being deployed.
        if response.status().as_u16() >= 400 {
            response
                .headers_mut()
                .insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }
        response
    }
}

fn url<'a>(request: &'a Parts, path: &'a str) -> Url<'a> {
    let (uri, scheme) = (&request.uri, request.headers.get("x-forwarded-proto"));
    let is_https = scheme.is_some_and(|scheme| scheme == "https");
    Url::new(
        is_https,
        uri.host().unwrap_or_default(),
        path,
        uri.query().unwrap_or_default(),
    )
}

/// Tells the gateway which file a response has, so that it can apply the protections of that escaped `path`.
pub(super) fn mark_rewritten(
    request: &Parts,
    path: &str,
    mut response: Response<Body>,
) -> Response<Body> {
    let received = names::encode(&percent_decode_str(request.uri.path()).decode_utf8_lossy());
    let Ok(mark) = HeaderValue::try_from(format!("{received} {path}")) else {
        return plain(StatusCode::BAD_REQUEST, "the path is invalid");
    };
    response.headers_mut().insert(&REWRITTEN, mark);
    response
}
