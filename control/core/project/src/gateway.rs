//! The table `[gateway]`: how the nodes' gateway protects and logs the requests for a project's domains.

use std::collections::BTreeMap;

use euston_gateway::annotations::{
    ACCESS_LOG, AUTH_HEADERS, AUTH_SIGNIN, AUTH_URL, BASIC_AUTH_SECRET, CLIENT_RATE_LIMIT,
    COMPRESSION, HSTS, REQUEST_SIZE_LIMIT, check,
};

use crate::reader::{Invalid, Reader};

/// The content of `[gateway]`.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Gateway {
    /// Whether domains with a certificate are served only over HTTPS.
    pub https_only: bool,
    /// What the other keys set on the Ingress.
    pub annotations: BTreeMap<&'static str, String>,
}

fn checked(annotation: &str, text: &str) -> Result<String, String> {
    check(annotation, text).map(|()| text.to_owned())
}

impl Gateway {
    pub(crate) fn read(keys: &mut Reader) -> Result<Self, Invalid> {
        let url = keys.string("gateway.auth-url", |text| checked(AUTH_URL, text))?;
        let headers = keys.list("gateway.auth-headers", |text| checked(AUTH_HEADERS, text))?;
        let set = |is_set: bool| is_set.then(|| "true".to_owned());
        let all = [
            (
                CLIENT_RATE_LIMIT,
                keys.string("gateway.rate-limit", |text| {
                    checked(CLIENT_RATE_LIMIT, text)
                })?,
            ),
            (
                REQUEST_SIZE_LIMIT,
                keys.string("gateway.request-size", |text| {
                    checked(REQUEST_SIZE_LIMIT, text)
                })?,
            ),
            (
                BASIC_AUTH_SECRET,
                keys.string("gateway.password-secret", |text| {
                    checked(BASIC_AUTH_SECRET, text)
                })?,
            ),
            (AUTH_URL, url),
            (
                AUTH_SIGNIN,
                keys.string("gateway.auth-signin", |text| checked(AUTH_SIGNIN, text))?,
            ),
            (HSTS, set(keys.boolean("gateway.hsts")?)),
            (
                AUTH_HEADERS,
                (!headers.is_empty()).then(|| headers.join(",")),
            ),
            (COMPRESSION, set(keys.boolean("gateway.compression")?)),
            (ACCESS_LOG, set(keys.boolean("gateway.access-log")?)),
        ];
        Ok(Self {
            https_only: keys.boolean("gateway.https-only")?,
            annotations: all
                .into_iter()
                .filter_map(|(key, value)| Some((key, value?)))
                .collect(),
        })
    }

    pub(crate) fn check_combinations(&self, keys: &mut Reader) -> Result<(), Invalid> {
        let has_url = self.annotations.contains_key(AUTH_URL);
        keys.require("gateway.auth-headers", has_url, "requires `auth-url`")?;
        keys.require("gateway.auth-signin", has_url, "requires `auth-url`")
    }
}
