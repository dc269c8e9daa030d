//! The fuzz target of this crate; see docs/internals/fuzzing.md.

use euston_api::names;
use fuzz_support::Target;

use crate::load::Sample;
use crate::provider::decode;

/// All targets of this crate.
pub const TARGETS: &[Target] = &[("cloud_responses", cloud_responses)];

/// Parses the input as an exec provider's response, and as a node's metrics and summary.
///
/// # Panics
/// If an accepted instance has no ID, or a name or zone that is unsafe in a URL or label.
pub fn cloud_responses(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = Sample::parse(&text).unwrap_or_default().add_pods(&text);
    let Ok(response) = decode(data) else { return };
    for instance in response
        .instances
        .into_iter()
        .flatten()
        .chain(response.instance)
    {
        assert!(!instance.provider_id.is_empty());
        assert!(instance.pool.is_none() || names::dns1123_label(&instance.name).is_empty());
        assert!(names::label_value(&instance.zone.unwrap_or_default()).is_empty());
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const SEEDS: [&str; 3] = [
        r#"{"apiVersion":"exec.cloud.euston.dev/v1","instances":[{"providerID":"aws:///z/i-1","cluster":"c","name":"n","pool":"p","zone":"z"}]}"#,
        r#"{"pods":[{"podRef":{"name":"a","namespace":"b"},"cpu":{"usageNanoCores":5}}]}"#,
        "process_cpu_seconds_total 1.5\neuston_sandboxes 3\neuston_sandboxes_limit 1e3\n",
    ];

    #[test]
    fn the_corpus_passes() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus");
        fuzz_support::replay(
            &corpus,
            TARGETS,
            &SEEDS.map(|seed| ("cloud_responses", seed.as_bytes().to_vec())),
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(20), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn the_invariants_hold_with_any_string_replaced(index: prop::sample::Index, text in r"[-/.,= aZ1é]{0,5}") {
            let mut parts: Vec<&str> = SEEDS[0].split('"').collect();
            let quoted = 2 * index.index(parts.len() / 2) + 1;
            parts[quoted] = &text;
            cloud_responses(parts.join("\"").as_bytes());
        }
    }
}
