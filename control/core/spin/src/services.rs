//! The servers that a runtime configuration names: `llm_compute`, and databases of type `libsql`.

use crate::error::{Result, fail};

/// An HTTP server and the bearer token for it.
#[derive(Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// An `http` or `https` URL without credentials, query or final slash.
    pub url: String,
    /// Visible ASCII characters; empty for none.
    pub token: String,
}

impl std::fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.url)
    }
}

impl Endpoint {
    /// Values from Secrets often end with a line feed, so both are trimmed.
    pub(crate) fn new(url: Option<String>, token: Option<String>) -> Result<Self> {
        let url = url::Url::parse(url.unwrap_or_default().trim()).ok();
        let Some(url) = url.filter(|url| matches!(url.scheme(), "http" | "https")) else {
            fail!("url must be an http:// or https:// URL");
        };
        if url.authority().contains('@') || url.query().or(url.fragment()).is_some() {
            fail!("url must have no credentials, query or fragment");
        }
        let token = token.unwrap_or_default().trim().to_owned();
        if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            fail!("the token must consist of visible ASCII characters");
        }
        let url = url.as_str().trim_end_matches('/').to_owned();
        Ok(Self { url, token })
    }
}

/// The protocol of a server for language models.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LlmApi {
    /// Chat completions and embeddings, as at OpenAI.
    OpenAi,
    /// `/infer` and `/embed`, which is `api_type = "default"`.
    Spin,
}

/// The server that runs an application's language models.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LlmCompute {
    /// Its protocol.
    pub api: LlmApi,
    /// The protocol's paths are appended to the URL.
    pub endpoint: Endpoint,
}

impl LlmCompute {
    /// Also returns whether the URL's path is ignored. Spin replaces all of it; here the part before `/v1` stays, which
    /// some providers need.
    pub(crate) fn new(api_type: Option<&str>, mut endpoint: Endpoint) -> Result<(Self, bool)> {
        let api = match api_type {
            Some("open_ai") => LlmApi::OpenAi,
            Some("default") | None => LlmApi::Spin,
            Some(other) => {
                fail!("api_type {other:?} is not supported; use \"open_ai\" or \"default\"")
            }
        };
        let segments: Vec<_> = endpoint.url.split('/').collect();
        // The first three are the scheme, an empty one and the authority.
        let version = segments.iter().skip(3).position(|segment| *segment == "v1");
        let prefix = version.filter(|_| api == LlmApi::OpenAi);
        let is_ignored = prefix.is_none() && segments.len() > 3;
        endpoint.url = segments[..3 + prefix.unwrap_or(0)].join("/");
        Ok((Self { api, endpoint }, is_ignored))
    }
}
