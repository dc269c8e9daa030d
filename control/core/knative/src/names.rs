//! Labels, annotations and the names of generated objects.

use euston_api::names::LABEL_BYTES_MAX;
use sha2::{Digest, Sha256};

/// Label keys.
pub mod labels {
    /// The Service that an object belongs to.
    pub const SERVICE: &str = "serving.knative.dev/service";
    /// The Configuration of a revision.
    pub const CONFIGURATION: &str = "serving.knative.dev/configuration";
    /// The generation of the Configuration that a revision was created from.
    pub const GENERATION: &str = "serving.knative.dev/configurationGeneration";
    /// The revision that an object belongs to.
    pub const REVISION: &str = "serving.knative.dev/revision";
    /// That revision's uid, which selects its pods.
    pub const REVISION_UID: &str = "serving.knative.dev/revisionUID";
    /// The Route that an object belongs to.
    pub const ROUTE: &str = "serving.knative.dev/route";
    /// The uid of the DomainMapping that an Ingress belongs to.
    pub const DOMAIN: &str = "serving.knative.dev/domainMappingUID";
    /// `cluster-local` on a Service or Route disables external access.
    pub const VISIBILITY: &str = "networking.knative.dev/visibility";
}

/// Annotation of a Service or Route: the duration of a gradual rollout.
pub const ROLLOUT_DURATION: &str = "serving.knative.dev/rollout-duration";
/// Annotation of a Service, Route or DomainMapping: `true` exempts it from automatic certificates.
pub const DISABLE_TLS: &str = "networking.knative.dev/disable-external-domain-tls";
/// Annotation of a revision: the time that its first pod may take to become ready.
pub const PROGRESS_DEADLINE: &str = "serving.knative.dev/progress-deadline";
/// Annotation of a revision: `true` exempts it from garbage collection.
pub const NO_GC: &str = "serving.knative.dev/no-gc";

/// Bytes of the hash in a shortened name.
const HASH_BYTES: usize = 5;

/// `parent` followed by `suffix`, as a DNS label. If that is too long, the end of `parent` is replaced with its hash.
pub fn child(parent: &str, suffix: &str) -> String {
    if parent.len() + suffix.len() <= LABEL_BYTES_MAX {
        return format!("{parent}{suffix}");
    }
    let hash = Sha256::digest(parent);
    let hash = hash.iter().take(HASH_BYTES);
    let hash: String = hash.map(|byte| format!("{byte:02x}")).collect();
    let kept = LABEL_BYTES_MAX.saturating_sub(suffix.len() + hash.len() + 1);
    let head: String = parent.chars().take(kept).collect();
    format!("{head}-{hash}{suffix}")
}

/// The name of the Kubernetes Service of a Route's tag, and the first label of its host.
pub fn tagged(tag: &str, route: &str) -> String {
    child(&format!("{tag}-{route}"), "")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use euston_api::names::dns1035_label;

    use super::*;

    #[test]
    fn names_with_a_common_prefix_stay_distinct_and_valid() {
        assert_eq!(child("shop", "-00001"), "shop-00001");
        let mut seen = BTreeSet::new();
        for length in 1..=62 {
            for last in ['a', 'b'] {
                let parent = format!("{}{last}", "x".repeat(length));
                for name in [child(&parent, "-00001"), tagged("canary", &parent)] {
                    assert_eq!(dns1035_label(&name), [""; 0], "{name}");
                    assert!(seen.insert(name), "{parent}");
                }
            }
        }
    }
}
