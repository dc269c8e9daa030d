//! What a node registers with: labels, taints, capacity and its place in a cloud.

use clap::{Args, ValueEnum};
use euston_agent::{AgentConfig, Capacity};
use euston_api::quantity::{parse_milli, parse_value};
use euston_api::{labels, names};
use euston_cloud::TAINT_UNINITIALIZED;
use k8s_openapi::api::core::v1::Taint;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

#[derive(Args, Debug, Clone)]
pub(crate) struct Registration {
    /// Label to set on the node at every start; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label)]
    node_label: Vec<(String, String)>,
    /// Taint to set when the node first registers; may be repeated. Use `kubectl taint` for a registered node
    #[arg(long, value_name = "KEY[=VALUE]:EFFECT", value_delimiter = ',', value_parser = taint)]
    node_taint: Vec<Taint>,
    /// Offer pods this much cpu, memory or pods instead of the whole machine, as in cpu=2,memory=4Gi
    #[arg(long, value_name = "RESOURCE=AMOUNT", value_delimiter = ',', value_parser = capacity)]
    node_capacity: Vec<Amount>,
    /// Cloud provider; an agent accepts only `external`. Use the same value on every server [default: none]
    #[arg(long, value_enum, value_name = "PROVIDER")]
    pub(crate) cloud_provider: Option<Provider>,
    /// The cloud's ID of this machine, set as the node's spec.providerID when it first registers
    #[arg(long, value_name = "ID")]
    provider_id: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Provider {
    /// Nodes are agent processes on this machine
    Local,
    /// A program, named in --cloud-config, creates and deletes machines
    Exec,
    /// A cloud-controller-manager runs beside the cluster, and initialises this node
    External,
}

#[derive(Clone, Copy, Debug)]
enum Amount {
    CpuMillis(i64),
    MemoryBytes(i64),
    Pods(i64),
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
        config.provider_id.clone_from(&self.provider_id);
        config.cloud_addresses = self.cloud_provider.is_some();
        let is_uninitialized = |taint: &Taint| taint.key == TAINT_UNINITIALIZED;
        if self.cloud_provider == Some(Provider::External)
            && !config.taints.iter().any(is_uninitialized)
        {
            config
                .taints
                .extend(taint(&format!("{TAINT_UNINITIALIZED}=true:NoSchedule")));
        }
        for amount in &self.node_capacity {
            // The node's own directory is created later.
            let disk = config.data_dir.ancestors().find(|dir| dir.exists());
            let machine = || Capacity::of_machine(disk.unwrap_or(&config.data_dir));
            let capacity = config.capacity.get_or_insert_with(machine);
            match *amount {
                Amount::CpuMillis(millis) => capacity.cpu_millis = millis,
                Amount::MemoryBytes(bytes) => capacity.memory_bytes = bytes,
                Amount::Pods(pods) => capacity.pods = pods,
            }
        }
    }
}

fn capacity(text: &str) -> Result<Amount, String> {
    let (resource, amount) = text.split_once('=').unwrap_or((text, ""));
    let amount = Quantity(amount.to_owned());
    match (resource, parse_value(&amount).zip(parse_milli(&amount))) {
        ("cpu", Some((_, millis @ 1..))) => Ok(Amount::CpuMillis(millis)),
        ("memory", Some((bytes @ 1.., _))) => Ok(Amount::MemoryBytes(bytes)),
        ("pods", Some((pods @ 1..=10_000, _))) => Ok(Amount::Pods(pods)),
        _ => Err(
            "expected cpu, memory or pods (at most 10000) with a positive quantity, as in cpu=500m"
                .to_owned(),
        ),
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
