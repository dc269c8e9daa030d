//! Kubelet credential providers.

use std::os::unix::fs::PermissionsExt;

use euston_images::CredentialProviders;

use super::*;

const VERSION: &str = "credentialprovider.kubelet.k8s.io/v1";
/// Records its request, and responds with the file that its argument and its variable name.
const SCRIPT: &str =
    "#!/bin/sh\ncat >> \"$1/requests\"\necho >> \"$1/requests\"\nexec cat \"$1/$FILE\"\n";

#[tokio::test]
async fn passwords_are_cached_until_they_expire_or_are_denied() {
    let (site, other) = (site(Manner::Token).await, site(Manner::Open).await);
    site.plain_image().await;
    other.plain_image().await;
    let (dir, host) = (tempfile::tempdir().unwrap(), site.address.to_string());
    let file = |name: &str| dir.path().join(name);
    let config = json!({"apiVersion": "kubelet.config.k8s.io/v1", "kind": "CredentialProviderConfig", "providers": [{
        "name": "login", "matchImages": [host.replace("127.0.", "*.0.")], "defaultCacheDuration": "1h", "apiVersion": VERSION,
        "args": [dir.path()], "env": [{"name": "FILE", "value": "response"}],
    }]});
    let load = || CredentialProviders::new(config.to_string().as_bytes(), dir.path());
    std::fs::write(file("login"), SCRIPT).unwrap();
    assert!(load().unwrap_err().to_string().contains("executable"));
    std::fs::set_permissions(file("login"), PermissionsExt::from_mode(0o755)).unwrap();
    let puller = Puller::new(None, Vec::new()).with_credential_providers(load().unwrap());

    let respond = |password: &str, duration: Option<&str>| {
        let response = json!({
            "apiVersion": VERSION, "kind": "CredentialProviderResponse", "cacheKeyType": "Registry",
            "cacheDuration": duration, "auth": {&host: {"username": "user", "password": password}},
        });
        std::fs::write(file("response"), response.to_string()).unwrap();
    };
    let requests = || std::fs::read_to_string(file("requests")).unwrap();
    let pull = async |site: &Site, keyring: Keyring, expected: &str, calls: usize| {
        let image = format!("{}/team/app:v1", site.address).parse().unwrap();
        let found = puller.find("pull", &image, &keyring).await;
        let found = format!("{:?}", found.map(|opened| opened.credential));
        assert!(found.contains(expected), "{expected}: {found}");
        assert_eq!(requests().lines().count(), calls, "{expected}");
    };
    let none = Keyring::default;

    pull(&site, none(), "failed: exit status: 1", 1).await;
    let request = json!({"apiVersion": VERSION, "kind": "CredentialProviderRequest", "image": format!("{host}/team/app")});
    assert_eq!(requests().parse::<Value>().unwrap(), request);
    pull(&other, none(), "Ok(None)", 1).await;
    pull(&site, keyring(&[(&host, "user:secret")]), "Ok(Some(", 1).await;
    respond("revoked", None);
    pull(&site, none(), "401", 2).await;
    respond("secret", Some("1ns"));
    pull(&site, none(), "Ok(None)", 3).await;
    respond("secret", None);
    tokio::join!(
        pull(&site, none(), "Ok(None)", 4),
        pull(&site, keyring(&[(&host, "user:wrong")]), "Ok(None)", 4),
    );
    pull(&site, none(), "Ok(None)", 4).await;
}
