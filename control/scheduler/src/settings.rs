//! Plugin arguments from a profile's `pluginConfig`, validated as in kube-scheduler.

use std::collections::BTreeSet;

use euston_api::field::{ErrorList, Path};
use euston_api::placement::{NodeTerms, validate_node_affinity, validate_topology_key};
use k8s_openapi::api::core::v1::{NodeAffinity, TopologySpreadConstraint};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::plugins::{Allocation, Amount, BalancedAllocation, InterPodAffinity};

pub(crate) const API_VERSION: &str = "kubescheduler.config.k8s.io/v1";
const WEIGHT_MAX: i64 = 100;
const BALANCED: &str = "NodeResourcesBalancedAllocation";
const POD_AFFINITY: &str = "InterPodAffinity";
const FIT: &str = "NodeResourcesFit";
const NODES: &str = "NodeAffinity";
const SPREAD: &str = "PodTopologySpread";
/// The plugins that take arguments.
pub(crate) const NAMES: [&str; 5] = [POD_AFFINITY, NODES, BALANCED, FIT, SPREAD];

/// The plugin arguments of one profile.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Settings {
    pub(crate) allocation: Allocation,
    pub(crate) balanced: BalancedAllocation,
    pub(crate) pod_affinity: InterPodAffinity,
    /// The node affinity added to every pod.
    pub(crate) added: NodeTerms,
    /// Default spread constraints for pods that have none. `None` prefers different nodes for the
    /// replicas of one owner.
    pub(crate) spread: Option<Vec<TopologySpreadConstraint>>,
}

/// A resource name with its weight.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ResourceWeight {
    pub(crate) name: String,
    #[serde(default)]
    weight: i64,
}

impl ResourceWeight {
    /// Defaults to 1, as in Kubernetes.
    pub(crate) fn weight(&self, path: &Path, errors: &mut ErrorList) -> i64 {
        if !(0..=WEIGHT_MAX).contains(&self.weight) {
            let detail = format!("must be between 1 and {WEIGHT_MAX}");
            errors.invalid(path.child("weight"), self.weight, detail);
        }
        self.weight.max(1)
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct FitArgs {
    scoring_strategy: Option<Strategy>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Strategy {
    #[serde(rename = "type")]
    type_: String,
    #[serde(default)]
    resources: Vec<ResourceWeight>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct BalancedArgs {
    resources: Vec<ResourceWeight>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct PodAffinityArgs {
    hard_pod_affinity_weight: Option<i64>,
    ignore_preferred_terms_of_existing_pods: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct NodesArgs {
    added_affinity: Option<Value>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct SpreadArgs {
    default_constraints: Vec<Value>,
    defaulting_type: Option<String>,
}

impl Settings {
    /// Applies the arguments of the plugin `name`. Errors are reported under `path`.
    pub(crate) fn take(&mut self, name: &str, args: Value, path: &Path, errors: &mut ErrorList) {
        match name {
            FIT => {
                let args: FitArgs = read(name, args, path, errors);
                if let Some(strategy) = args.scoring_strategy {
                    self.allocation = strategy.read(&path.child("scoringStrategy"), errors);
                }
            }
            BALANCED => {
                let args: BalancedArgs = read(name, args, path, errors);
                if let Some(balanced) = args.read(&path.child("resources"), errors) {
                    self.balanced = balanced;
                }
            }
            POD_AFFINITY => {
                let args: PodAffinityArgs = read(name, args, path, errors);
                self.pod_affinity = args.read(path, errors);
            }
            NODES => {
                let args: NodesArgs = read(name, args, path, errors);
                let path = path.child("addedAffinity");
                let added = args.added_affinity;
                if let Some(added) = added.and_then(|a| whole::<NodeAffinity>(&a, &path, errors)) {
                    validate_node_affinity(&added, &path, errors);
                    self.added = NodeTerms::of_affinity(&added);
                }
            }
            SPREAD => {
                let args: SpreadArgs = read(name, args, path, errors);
                self.spread = args.read(path, errors);
            }
            other => errors.not_supported(path.clone(), other, &NAMES),
        }
    }
}

impl Strategy {
    fn read(self, path: &Path, errors: &mut ErrorList) -> Allocation {
        let most = self.type_ == "MostAllocated";
        if !most && self.type_ != "LeastAllocated" {
            let supported = ["LeastAllocated", "MostAllocated"];
            errors.not_supported(path.child("type"), &self.type_, &supported);
        }
        let mut allocation = Allocation {
            most,
            ..Allocation::default()
        };
        if !self.resources.is_empty() {
            let resources = self.resources.iter().enumerate().map(|(index, resource)| {
                let weight = resource.weight(&path.child("resources").index(index), errors);
                (weight, Amount::named(&resource.name))
            });
            allocation.amounts = resources.collect();
        }
        allocation
    }
}

impl BalancedArgs {
    /// `None` if no resources are listed.
    fn read(self, path: &Path, errors: &mut ErrorList) -> Option<BalancedAllocation> {
        let mut seen = BTreeSet::new();
        for (index, resource) in self.resources.iter().enumerate() {
            let path = path.index(index);
            if !seen.insert(&resource.name) {
                errors.duplicate(path.child("name"), &resource.name);
            }
            if !(0..=1).contains(&resource.weight) {
                errors.invalid(path.child("weight"), resource.weight, "must be 1");
            }
        }
        let amounts = self.resources.iter().map(|r| Amount::named(&r.name));
        let amounts: Vec<Amount> = amounts.collect();
        (!amounts.is_empty()).then_some(BalancedAllocation { amounts })
    }
}

impl PodAffinityArgs {
    fn read(self, path: &Path, errors: &mut ErrorList) -> InterPodAffinity {
        let default = InterPodAffinity::default();
        let hard_weight = self.hard_pod_affinity_weight.unwrap_or(default.hard_weight);
        if !(0..=WEIGHT_MAX).contains(&hard_weight) {
            let rule = format!("must be between 0 and {WEIGHT_MAX}");
            errors.invalid(path.child("hardPodAffinityWeight"), hard_weight, rule);
        }
        InterPodAffinity {
            hard_weight,
            ignores_others: self.ignore_preferred_terms_of_existing_pods,
        }
    }
}

impl SpreadArgs {
    fn read(self, path: &Path, errors: &mut ErrorList) -> Option<Vec<TopologySpreadConstraint>> {
        let here = path.child("defaultingType");
        let by_list = match self.defaulting_type.as_deref() {
            Some("List") => true,
            None | Some("System") => {
                if !self.default_constraints.is_empty() {
                    let rule = "must be List where there are defaultConstraints";
                    errors.invalid(here, "System", rule);
                }
                false
            }
            Some(other) => {
                errors.not_supported(here, other, &["System", "List"]);
                false
            }
        };
        let mut seen = BTreeSet::new();
        let mut constraints: Vec<TopologySpreadConstraint> = Vec::new();
        for (index, constraint) in self.default_constraints.iter().enumerate() {
            let path = path.child("defaultConstraints").index(index);
            let Some(constraint) = whole(constraint, &path, errors) else {
                continue;
            };
            validate_constraint(&constraint, &path, errors);
            let TopologySpreadConstraint {
                topology_key: key,
                when_unsatisfiable: when,
                ..
            } = &constraint;
            if !seen.insert((key.clone(), when.clone())) {
                errors.duplicate(path, format!("{{{key}, {when}}}"));
            }
            constraints.push(constraint);
        }
        by_list.then_some(constraints)
    }
}

fn validate_constraint(constraint: &TopologySpreadConstraint, path: &Path, errors: &mut ErrorList) {
    if constraint.max_skew <= 0 {
        let rule = "must be greater than zero";
        errors.invalid(path.child("maxSkew"), constraint.max_skew, rule);
    }
    let key = &constraint.topology_key;
    validate_topology_key(key, &path.child("topologyKey"), errors);
    let supported = ["DoNotSchedule", "ScheduleAnyway"];
    let when = constraint.when_unsatisfiable.as_str();
    if !supported.contains(&when) {
        errors.not_supported(path.child("whenUnsatisfiable"), when, &supported);
    }
    if constraint.label_selector.is_some() {
        let rule = "the selector is derived from each pod";
        errors.forbidden(path.child("labelSelector"), rule);
    }
}

/// Decodes a plugin's arguments. On failure, records an error and returns the defaults.
fn read<T>(plugin: &str, args: Value, path: &Path, errors: &mut ErrorList) -> T
where
    T: Default + DeserializeOwned,
{
    let mut args = match args {
        Value::Null => Value::Object(Map::new()),
        given => given,
    };
    // Tools that generate a complete configuration include these fields.
    let kind = format!("{plugin}Args");
    for (field, expect) in [("apiVersion", API_VERSION), ("kind", kind.as_str())] {
        let given = args.as_object_mut().and_then(|args| args.remove(field));
        if let Some(given) = given.filter(|given| given != expect) {
            errors.not_supported(path.child(field), given, &[expect]);
        }
    }
    serde_json::from_value(args).unwrap_or_else(|error| {
        errors.broken(path.clone(), error.to_string());
        T::default()
    })
}

/// Decodes an API type and reports unknown fields, which the type would silently drop.
fn whole<T>(given: &Value, path: &Path, errors: &mut ErrorList) -> Option<T>
where
    T: Serialize + DeserializeOwned,
{
    let read = T::deserialize(given).and_then(|read| Ok((serde_json::to_value(&read)?, read)));
    match read {
        Ok((kept, read)) => {
            name_unknown(given, &kept, path, errors);
            Some(read)
        }
        Err(error) => {
            errors.broken(path.clone(), error.to_string());
            None
        }
    }
}

fn name_unknown(given: &Value, kept: &Value, path: &Path, errors: &mut ErrorList) {
    match (given, kept) {
        (Value::Object(given), Value::Object(kept)) => {
            for (field, value) in given.iter().filter(|(_, value)| !value.is_null()) {
                let path = path.child(field);
                match kept.get(field) {
                    Some(kept) => name_unknown(value, kept, &path, errors),
                    None => errors.broken(path, "unknown field"),
                }
            }
        }
        (Value::Array(given), Value::Array(kept)) => {
            for (index, (given, kept)) in given.iter().zip(kept).enumerate() {
                name_unknown(given, kept, &path.index(index), errors);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn take(name: &str, args: Value) -> Result<Settings, String> {
        let (mut settings, mut errors) = (Settings::default(), ErrorList::new());
        settings.take(name, args, &Path::new("args"), &mut errors);
        match errors.is_empty() {
            true => Ok(settings),
            false => Err(errors.to_string()),
        }
    }

    #[test]
    fn arguments_without_a_word_change_nothing() {
        for name in NAMES {
            let all = json!({"apiVersion": API_VERSION, "kind": format!("{name}Args")});
            for args in [Value::Null, json!({}), all] {
                assert_eq!(take(name, args), Ok(Settings::default()), "{name}");
            }
        }
    }

    #[test]
    fn arguments_are_taken() {
        let taken = |name: &str, args: Value| take(name, args).unwrap();
        let resources =
            json!({"resources": [{"name": "memory"}, {"name": "x.io/slot", "weight": 1}]});
        let amounts = vec![Amount::Memory, Amount::Extended("x.io/slot".into())];
        let balanced = taken(BALANCED, resources).balanced;
        assert_eq!(balanced, BalancedAllocation { amounts });
        let args = json!({"hardPodAffinityWeight": 0, "ignorePreferredTermsOfExistingPods": true});
        let pod_affinity = taken(POD_AFFINITY, args).pod_affinity;
        assert_eq!(
            (pod_affinity.hard_weight, pod_affinity.ignores_others),
            (0, true)
        );
        let disks =
            json!({"matchExpressions": [{"key": "disk", "operator": "In", "values": ["ssd"]}]});
        let added = json!({"addedAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
            "nodeSelectorTerms": [disks]}}});
        assert!(taken(NODES, added).added.demands_anything());
        let constraint =
            json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway"});
        let list = |constraints: Value| {
            let args = json!({"defaultingType": "List", "defaultConstraints": constraints});
            taken(SPREAD, args).spread.map(|all| all.len())
        };
        assert_eq!(
            (list(json!([])), list(json!([constraint]))),
            (Some(0), Some(1))
        );
    }

    #[test]
    fn everything_that_is_wrong_is_named() {
        let check = |name: &str, args: Value, expect: &[&str]| {
            let case = format!("{name} {args}");
            let error = take(name, args).unwrap_err();
            for part in expect {
                assert!(error.contains(part), "{case}: {error}");
            }
        };
        for name in NAMES {
            check(
                name,
                json!({"luck": 1}),
                &["args: ", "unknown field `luck`"],
            );
            check(
                name,
                json!({"kind": "Pod"}),
                &["args.kind: Unsupported value: \"Pod\""],
            );
        }
        check(
            BALANCED,
            json!({"resources": [{"name": "cpu", "weight": 2}, {"name": "cpu"}]}),
            &[
                "args.resources[0].weight: Invalid value: 2: must be 1",
                "args.resources[1].name: Duplicate value: \"cpu\"",
            ],
        );
        for weight in [-1, 101] {
            check(
                POD_AFFINITY,
                json!({"hardPodAffinityWeight": weight}),
                &[
                    "args.hardPodAffinityWeight: Invalid value",
                    "between 0 and 100",
                ],
            );
        }
        check(
            NODES,
            json!({"addedAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": []},
                "preferredDuringSchedulingIgnoredDuringExecution": [
                    {"weight": 0, "preference": {"matchExpressions": [{"key": "a", "operator": "Is"}]}},
                    {"weight": 1, "preference": {"matchLabels": {"a": "b"}}},
                ],
            }}),
            &[
                "args.addedAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms: Required value",
                "Execution[0].weight: Invalid value: 0",
                "Execution[0].preference.matchExpressions[0].operator: Invalid value: \"Is\"",
                "Execution[1].preference.matchLabels: ",
            ],
        );
        check(
            SPREAD,
            json!({"defaultConstraints": [
                {"maxSkew": 0, "topologyKey": "", "whenUnsatisfiable": "Never", "labelSelector": {}},
                {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"},
                {"maxSkew": 2, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "luck": 1},
            ]}),
            &[
                "args.defaultingType: Invalid value: \"System\"",
                "args.defaultConstraints[0].maxSkew: Invalid value: 0",
                "args.defaultConstraints[0].topologyKey: Required value",
                "args.defaultConstraints[0].whenUnsatisfiable: Unsupported value: \"Never\"",
                "args.defaultConstraints[0].labelSelector: Forbidden",
                "args.defaultConstraints[2]: Duplicate value: \"{zone, DoNotSchedule}\"",
                "args.defaultConstraints[2].luck: ",
            ],
        );
        check(
            SPREAD,
            json!({"defaultingType": "Some"}),
            &["args.defaultingType: Unsupported value: \"Some\""],
        );
    }
}
