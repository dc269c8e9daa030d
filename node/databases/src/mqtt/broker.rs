//! The address and credentials of a broker.

use super::check_text;
use crate::Error;
use crate::network::Endpoint;
use crate::url::{ServerUrl, unsupported_option};
use std::time::Duration;

const SCHEMES: &[&str] = &["mqtt", "mqtts", "tcp", "ssl"];

/// How to connect to a broker.
#[derive(Clone, PartialEq, Eq)]
pub struct Broker {
    pub(crate) scheme: String,
    pub(crate) endpoint: Endpoint,
    /// `None` for a random one.
    pub(super) client_id: Option<String>,
    pub(super) username: String,
    pub(super) password: String,
    /// In seconds; 0 turns it off.
    pub(super) keep_alive: u16,
}

impl Broker {
    /// `address` is `HOST:PORT` or a URL, which may have the option `client_id`. Its credentials apply if `username` is
    /// empty.
    ///
    /// # Errors
    /// [`Error::Address`], or [`Error::Parameter`] for credentials that the protocol cannot carry.
    pub fn new(
        address: &str,
        username: &str,
        password: &str,
        keep_alive_seconds: u64,
    ) -> Result<Self, Error> {
        let url = match address.split_once("://") {
            Some((scheme, _)) if is_tls(scheme) => ServerUrl::parse(address, SCHEMES, 8883),
            Some(_) => ServerUrl::parse(address, SCHEMES, 1883),
            None => ServerUrl::parse(&format!("mqtt://{address}"), SCHEMES, 1883),
        }?;
        if !url.database.is_empty() {
            return Err(Error::Address("it must not have a path".into()));
        }
        let mut client_id = None;
        for (name, value) in url.options {
            match (&*name, &*value) {
                ("client_id", _) => client_id = Some(value).filter(|id| !id.is_empty()),
                ("clean_session", "true") => {}
                _ => return Err(unsupported_option(&name)),
            }
        }
        let (username, password) = match (username, password) {
            ("", "") => (url.user, url.password),
            _ => (username.to_owned(), password.to_owned()),
        };
        check_text("client ID", client_id.as_deref().unwrap_or_default())?;
        check_text("username", &username)?;
        check_text("password", &password)?;
        if username.is_empty() && !password.is_empty() {
            return Err(Error::Parameter("a password needs a username".into()));
        }
        Ok(Self {
            scheme: url.scheme,
            endpoint: url.endpoint,
            client_id,
            username,
            password,
            keep_alive: keep_alive_seconds.try_into().unwrap_or(u16::MAX),
        })
    }

    /// Whether the address names a client ID. A broker allows one connection with each.
    pub fn has_client_id(&self) -> bool {
        self.client_id.is_some()
    }

    pub(super) fn is_tls(&self) -> bool {
        is_tls(&self.scheme)
    }

    /// The longest time between two packets to the broker. Without keep-alive it only detects a lost connection.
    pub(super) fn silence_max(&self) -> Duration {
        Duration::from_secs(match self.keep_alive {
            0 => 60,
            seconds => seconds.into(),
        })
    }
}

fn is_tls(scheme: &str) -> bool {
    ["mqtts", "ssl"]
        .iter()
        .any(|tls| tls.eq_ignore_ascii_case(scheme))
}
