//! The parts that MySQL, Redis and MQTT URLs have in common.

use crate::Error;
use crate::network::Endpoint;
use percent_encoding::percent_decode_str;
use url::{Host, Url};

/// Room for a cloud provider's access token in place of the password.
const ADDRESS_BYTES_MAX: usize = 16 << 10;

pub(crate) fn check_length(address: &str) -> Result<(), Error> {
    if address.len() > ADDRESS_BYTES_MAX {
        return Err(Error::Address(format!(
            "longer than {ADDRESS_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

/// A URL with its parts percent-decoded; absent parts are empty.
pub(crate) struct ServerUrl {
    pub(crate) scheme: String,
    pub(crate) endpoint: Endpoint,
    pub(crate) user: String,
    pub(crate) password: String,
    pub(crate) database: String,
    pub(crate) options: Vec<(String, String)>,
}

impl ServerUrl {
    pub(crate) fn parse(address: &str, schemes: &[&str], default_port: u16) -> Result<Self, Error> {
        check_length(address)?;
        let url = Url::parse(address).map_err(|error| Error::Address(error.to_string()))?;
        if !schemes.contains(&url.scheme()) {
            return Err(Error::Address(format!(
                "the scheme must be {}",
                schemes.join(" or ")
            )));
        }
        if url.fragment().is_some() {
            return Err(Error::Address("URL fragments are not supported".into()));
        }
        let host = match url.host() {
            Some(Host::Ipv6(ip)) => ip.to_string(),
            Some(host) => decode(&host.to_string())?.to_ascii_lowercase(),
            None => return Err(Error::Address("the host is missing".into())),
        };
        Ok(Self {
            scheme: url.scheme().to_owned(),
            endpoint: Endpoint {
                host,
                port: url.port().unwrap_or(default_port),
            },
            user: decode(url.username())?,
            password: decode(url.password().unwrap_or_default())?,
            database: decode(url.path().trim_matches('/'))?,
            options: url.query_pairs().into_owned().collect(),
        })
    }
}

fn decode(part: &str) -> Result<String, Error> {
    match percent_decode_str(part).decode_utf8() {
        Ok(text) if !text.contains('\0') => Ok(text.into_owned()),
        _ => Err(Error::Address(
            "a percent-encoded part is not valid text".into(),
        )),
    }
}

pub(crate) fn unsupported_option(name: &str) -> Error {
    Error::Address(format!("the option {name:?} or its value is not supported"))
}
