//! Indexes and rate limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

impl Site {
    async fn index(&self, tag: &str, entries: &[&Value]) -> Value {
        let index =
            json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": entries}).to_string();
        self.put(
            &format!("/v2/team/app/manifests/{tag}"),
            INDEX,
            index.as_bytes(),
        )
        .await;
        descriptor(INDEX, index.as_bytes())
    }
}

#[tokio::test]
async fn nested_indexes_are_searched_within_a_limit() {
    let site = site(Manner::Open).await;
    let config = (OCI_CONFIG, &b"{}"[..]);
    let image = site.image("a", config, &[("application/wasm", WASM)]).await;
    let sbom = site.image("b", config, &[("text/spdx", b"x")]).await;
    let mut attestation = site
        .image("c", config, &[("application/wasm", b"other")])
        .await;
    attestation["annotations"] = json!({"vnd.docker.reference.type": "attestation-manifest"});
    let inner = site.index("inner", &[&attestation, &sbom, &image]).await;
    let mut outer = site.index("v1", &[&inner]).await;
    assert_eq!(site.pull("v1", &keyring(&[])).await.unwrap().0, WASM);
    for _ in 0..16 {
        outer = site.index("v1", &[&outer]).await;
    }
    let error = site.pull("v1", &keyring(&[])).await.unwrap_err();
    assert!(error.contains("first 16 manifests"), "{error}");
}

#[tokio::test]
async fn transient_statuses_are_retried_after_their_delay() {
    let site = site(Manner::Open).await;
    site.plain_image().await;
    // The status, the header, how many responses have them, the requests of two pulls, and their result.
    for (status, delay, limited, expect_requests, expect) in [
        (429, "0", 2, 4, "Ok("),
        (429, "0", 99, 6, "429"),
        (429, "600", 1, 1, "s (Retry-After)"),
        (502, "", 1, 3, "Ok("),
        (501, "0", 99, 2, "501"),
    ] {
        let requests = Arc::new(AtomicUsize::new(0));
        let counter = requests.clone();
        let limit = move |request: Request, next: Next| {
            let reject = counter.fetch_add(1, Ordering::SeqCst) < limited;
            async move {
                match reject {
                    true => (
                        StatusCode::from_u16(status).unwrap(),
                        [(header::RETRY_AFTER, delay)],
                    )
                        .into_response(),
                    false => next.run(request).await,
                }
            }
        };
        let (address, _serving) =
            listen(site.registry.clone().layer(middleware::from_fn(limit))).await;
        let name = format!("{address}/team/app:v1").parse().unwrap();
        let puller = Puller::new(None, Vec::new());
        for _ in 0..2 {
            let result = format!("{:?}", puller.find("pull", &name, &keyring(&[])).await);
            assert!(result.contains(expect), "{result}");
        }
        assert_eq!(requests.load(Ordering::SeqCst), expect_requests);
    }
}
