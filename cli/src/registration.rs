//! The labels and taints that a node registers with.

use clap::Args;
use euston_agent::AgentConfig;
use euston_api::{labels, names};
use k8s_openapi::api::core::v1::Taint;

const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

#[derive(Args, Debug, Clone)]
pub(crate) struct Registration {
    /// Label to set on the node at every start; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label)]
    node_label: Vec<(String, String)>,
    /// Taint to set when the node first registers; may be repeated. Use `kubectl taint` for a registered node
    #[arg(long, value_name = "KEY[=VALUE]:EFFECT", value_delimiter = ',', value_parser = taint)]
    node_taint: Vec<Taint>,
}

impl Registration {
    /// The last value of a label, or of a taint's key and effect, applies.
    pub(crate) fn apply(&self, config: &mut AgentConfig) {
        config.labels.extend(self.node_label.iter().cloned());
        for taint in &self.node_taint {
            config
                .taints
                .retain(|t| (&t.key, &t.effect) != (&taint.key, &taint.effect));
            config.taints.push(taint.clone());
        }
    }
}

fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text
        .split_once('=')
        .ok_or("expected KEY=VALUE, as in disk=ssd")?;
    check(key, value)?;
    let detected = [labels::HOSTNAME, labels::ARCH, labels::OS];
    if detected.contains(&key.strip_prefix("beta.").unwrap_or(key)) {
        return Err(format!("the node sets {key} itself"));
    }
    if !labels::node_may_set(key) {
        return Err(format!(
            "a node may not give itself the label {key}; use `kubectl label node`"
        ));
    }
    Ok((key.to_owned(), value.to_owned()))
}

fn taint(text: &str) -> Result<Taint, String> {
    let parts = text
        .rsplit_once(':')
        .filter(|(_, effect)| EFFECTS.contains(effect));
    let (pair, effect) = parts.ok_or_else(|| {
        format!(
            "expected KEY[=VALUE]:EFFECT, where EFFECT is one of {}",
            EFFECTS.join(", ")
        )
    })?;
    let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
    check(key, value)?;
    Ok(Taint {
        key: key.to_owned(),
        value: (!value.is_empty()).then(|| value.to_owned()),
        effect: effect.to_owned(),
        time_added: None,
    })
}

fn check(key: &str, value: &str) -> Result<(), String> {
    for (part, problems) in [
        ("key", names::qualified_name(key)),
        ("value", names::label_value(value)),
    ] {
        if !problems.is_empty() {
            return Err(format!("invalid {part}: {}", problems.join("; ")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_that_the_api_server_would_reject_are_rejected() {
        for valid in [
            "disk=ssd",
            "example.com/a=",
            "topology.kubernetes.io/zone=a",
        ] {
            let (key, value) = label(valid).unwrap();
            assert_eq!(format!("{key}={value}"), valid);
        }
        for (text, expect) in [
            ("disk", "KEY=VALUE"),
            ("a b=c", "invalid key"),
            ("a=b=c", "invalid value"),
            (
                "beta.kubernetes.io/os=plan9",
                "sets beta.kubernetes.io/os itself",
            ),
            ("node-role.kubernetes.io/worker=", "kubectl label node"),
        ] {
            let error = label(text).unwrap_err();
            assert!(error.contains(expect), "{text}: {error}");
        }
    }

    #[test]
    fn taints_have_the_syntax_of_kubectl() {
        let parts = |text| taint(text).map(|t| (t.key, t.value, t.effect));
        assert_eq!(
            parts("a=b:NoExecute"),
            Ok(("a".into(), Some("b".into()), "NoExecute".into()))
        );
        assert_eq!(
            parts("a:NoSchedule"),
            Ok(("a".into(), None, "NoSchedule".into()))
        );
        for invalid in ["a=b", "a:Never", ":NoSchedule", "a=b c:NoSchedule"] {
            assert!(taint(invalid).is_err(), "{invalid}");
        }
    }
}
