//! MySQL URLs.

use crate::Error;
use crate::url::{ServerUrl, unsupported_option};

pub(crate) struct Address {
    pub(crate) url: ServerUrl,
    pub(super) tls: bool,
    /// The server may ask for the password itself, as it does for PAM and cloud IAM.
    pub(super) cleartext_plugin: bool,
}

impl Address {
    pub(crate) fn parse(address: &str) -> Result<Self, Error> {
        let url = ServerUrl::parse(address, &["mysql"], 3306)?;
        let (mut tls, mut cleartext_plugin) = (false, false);
        for (name, value) in &url.options {
            match (&*name.to_ascii_lowercase(), &*value.to_ascii_lowercase()) {
                // As in Spin, every other mode requires a verified certificate.
                ("ssl-mode" | "sslmode", mode) => tls |= mode != "disabled",
                ("require_ssl", "true") => tls = true,
                ("enable_cleartext_plugin", "true") => cleartext_plugin = true,
                // These state the default.
                ("require_ssl" | "enable_cleartext_plugin" | "prefer_socket", "false")
                | ("verify_ca" | "verify_identity" | "tcp_nodelay", "true")
                | ("charset", "utf8mb4") => {}
                _ => return Err(unsupported_option(name)),
            }
        }
        Ok(Self {
            url,
            tls,
            cleartext_plugin,
        })
    }
}
