//! The administrator's kubeconfig: complete in one file, for kubectl and every other client.

use std::io::Write;
use std::path::Path;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use euston_platform::replace::replace_file;
use euston_tls::Identity;

/// The file's name in the data directory.
pub const FILE: &str = "kubeconfig";

/// Writes the text of a kubeconfig with everything embedded. The server's URL is ours, and the rest
/// is base64, so that nothing needs quoting.
pub fn render(server: &str, ca_pem: &str, admin: &Identity) -> String {
    let encode = |pem: &str| STANDARD.encode(pem);
    format!(
        "apiVersion: v1\n\
         kind: Config\n\
         clusters:\n\
         - name: euston\n\
         \x20 cluster:\n\
         \x20   server: {server}\n\
         \x20   certificate-authority-data: {ca}\n\
         users:\n\
         - name: kubernetes-admin\n\
         \x20 user:\n\
         \x20   client-certificate-data: {cert}\n\
         \x20   client-key-data: {key}\n\
         contexts:\n\
         - name: euston\n\
         \x20 context:\n\
         \x20   cluster: euston\n\
         \x20   user: kubernetes-admin\n\
         \x20   namespace: default\n\
         current-context: euston\n",
        ca = encode(ca_pem),
        cert = encode(&admin.cert_pem),
        key = encode(&admin.key_pem),
    )
}

/// Writes a kubeconfig atomically, readable only by its owner.
///
/// # Errors
/// When it cannot be written.
pub fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    let temporary = path.with_extension("tmp");
    replace_file(path, &temporary, 0o600, |file| {
        file.write_all(text.as_bytes())
    })
    .with_context(|| format!("cannot write the kubeconfig {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube::config::{Config, KubeConfigOptions, Kubeconfig};
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[tokio::test]
    async fn a_written_kubeconfig_makes_a_client() {
        let dir = tempfile::tempdir().unwrap();
        let authority = euston_tls::Authority::load_or_create(dir.path()).unwrap();
        let admin = authority
            .issue_client("kubernetes-admin", &["system:masters"])
            .unwrap();
        let path = dir.path().join(FILE);
        for server in ["https://127.0.0.1:1", "https://127.0.0.1:6443"] {
            write(&path, &render(server, authority.ca_pem(), &admin)).unwrap();
        }
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o600
        );
        let kubeconfig = Kubeconfig::read_from(&path).unwrap();
        let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default())
            .await
            .unwrap();
        assert_eq!(config.cluster_url, "https://127.0.0.1:6443");
        assert_eq!(config.default_namespace, "default");
        kube::Client::try_from(config).unwrap();
    }
}
