//! The CA that the operator configured, and the HTTP client that reaches it.

use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use euston_tls::{outside_client, parse_roots, public_config};
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Limited};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A certificate chain takes a few KiB.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// An ACME server.
#[derive(Debug, Clone)]
pub struct Issuer {
    pub(crate) directory: String,
    /// A `mailto:` URL.
    pub(crate) contact: Option<String>,
    client: reqwest::Client,
}

impl Issuer {
    /// `ca_pem` has CAs to trust for the server's own certificate, besides the system's. Does not connect.
    ///
    /// # Errors
    /// If `directory` is not an HTTPS URL, `email` is not an address, or `ca_pem` has no certificate.
    pub fn new(
        directory: &str,
        email: Option<&str>,
        ca_pem: Option<&[u8]>,
    ) -> anyhow::Result<Self> {
        let url = reqwest::Url::parse(directory).ok();
        let url =
            url.filter(|url| url.scheme() == "https" && url.as_str().parse::<http::Uri>().is_ok());
        let url =
            url.with_context(|| format!("the directory {directory:?} is not an https:// URL"))?;
        if let Some(email) = email {
            let parts = email.split_once('@');
            let is_valid =
                parts.is_some_and(|(user, domain)| !user.is_empty() && !domain.is_empty());
            ensure!(is_valid, "{email:?} is not an email address");
        }
        let mut roots = rustls::RootCertStore::empty();
        if let Some(pem) = ca_pem {
            roots = parse_roots(pem).context("the CA file has no certificate in PEM format")?;
        }
        let client = outside_client(public_config(roots)?)
            .https_only(true)
            .timeout(REQUEST_TIMEOUT)
            .build()?;
        Ok(Self {
            directory: url.into(),
            contact: email.map(|email| format!("mailto:{email}")),
            client,
        })
    }
}

impl HttpClient for Issuer {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let client = self.client.clone();
        let exchange = async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            let request = http::Request::from_parts(head, body).try_into()?;
            let response = http::Response::from(client.execute(request).await?);
            anyhow::Ok(
                response
                    .map(|body| Limited::new(body, RESPONSE_BYTES_MAX))
                    .into(),
            )
        };
        // The library's error does not display its causes.
        Box::pin(async {
            exchange
                .await
                .map_err(|error| Error::Other(format!("{error:#}").into()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_are_rejected() {
        let url = "https://ca.example/directory";
        for (directory, email, ca, expect) in [
            ("http://ca.example/", None, None, "is not an https:// URL"),
            ("letsencrypt", None, None, "is not an https:// URL"),
            (url, Some("ops"), None, "is not an email address"),
            (url, None, Some(&b"text"[..]), "has no certificate"),
        ] {
            let error = Issuer::new(directory, email, ca).unwrap_err().to_string();
            assert!(error.contains(expect), "{error}");
        }
    }
}
