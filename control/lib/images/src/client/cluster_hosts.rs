//! Recognizes the cluster's own registry in references with a host, such as `10.0.0.1:6443/app`.

use std::sync::Arc;
use std::time::Duration;

use euston_tls::{client_config, is_loopback, outside_client};
use reqwest::Url;

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether the `HOST[:PORT]` of an image reference names the API server at `server_url`. A
/// loopback address with the API's port does so on every node, since images are commonly pushed
/// under that name on a server.
pub fn names_server(host: &str, server_url: &str) -> bool {
    let (Ok(named), Ok(server)) = (
        Url::parse(&format!("https://{host}")),
        Url::parse(server_url),
    ) else {
        return false;
    };
    named.port_or_known_default() == server.port_or_known_default()
        && (named.host() == server.host() || (is_loopback(host) && named.port().is_some()))
}

#[derive(Clone)]
pub(super) struct ClusterHosts {
    pub(super) server_urls: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    pub(super) ca_pem: Arc<dyn Fn() -> String + Send + Sync>,
}

impl ClusterHosts {
    pub(super) fn is_known(&self, host: &str) -> bool {
        (self.server_urls)()
            .iter()
            .any(|url| names_server(host, url))
    }

    /// Whether `host` has a certificate from the cluster's CA, as other servers and load balancer
    /// names do. The request carries no credentials.
    pub(super) async fn has_cluster_certificate(&self, host: &str) -> bool {
        let Ok(tls) = client_config(&(self.ca_pem)(), None) else {
            return false;
        };
        let builder = outside_client(tls)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none());
        let Ok(client) = builder.timeout(PROBE_TIMEOUT).build() else {
            return false;
        };
        client
            .head(format!("https://{host}/v2/"))
            .send()
            .await
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_named_by_its_address_or_by_loopback() {
        for (host, server, expect) in [
            ("10.0.0.1:6443", "https://10.0.0.1:6443/", true),
            ("localhost:6443", "https://10.0.0.1:6443", true),
            ("[::1]:6443", "https://127.0.0.1:6443", true),
            ("API.example.com", "https://api.example.com:443", true),
            ("localhost", "https://api.example.com", false),
            ("localhost:5000", "https://127.0.0.1:6443", false),
            ("10.0.0.2:6443", "https://10.0.0.1:6443", false),
        ] {
            assert_eq!(names_server(host, server), expect, "{host} {server}");
        }
    }
}
