//! The storage version hash that discovery reports.

use k8s_openapi::ByteString;
use sha2::{Digest, Sha256};

/// The `storageVersionHash` of an `APIResource`. A change tells migration tools that the kind has a
/// new storage version (`k8s.io/apiserver/pkg/endpoints/discovery`).
pub fn storage_version_hash(api_version: &str, kind: &str) -> String {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let hash = Sha256::digest(format!("{group}/{version}/{kind}"));
    let text = serde_json::to_value(ByteString(hash[..8].to_vec()));
    // Bytes are always written as base64.
    let text = text.ok().and_then(|text| text.as_str().map(str::to_owned));
    text.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_that_of_kubernetes() {
        for (version, kind, expect) in [
            ("v1", "Pod", "xPOwRZ+Yhw8="),
            ("apps/v1", "Deployment", "8aSe+NMegvE="),
        ] {
            assert_eq!(storage_version_hash(version, kind), expect);
        }
    }
}
