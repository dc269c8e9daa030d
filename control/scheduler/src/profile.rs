//! Scheduler profiles, read from the supported subset of kube-scheduler's configuration file:
//! <https://kubernetes.io/docs/reference/config-api/kube-scheduler-config.v1/>.

use std::collections::{BTreeMap, BTreeSet};

use euston_api::field::{ErrorList, Path};
use serde::Deserialize;
use serde_json::Value;

use crate::framework::Plugins;
use crate::plugins::plugins;
use crate::settings::{API_VERSION, NAMES, ResourceWeight, Settings};

/// The profile of pods that name no scheduler.
const DEFAULT: &str = "default-scheduler";
/// The maximum number of profiles. Each one caches its own rankings.
const PROFILES_MAX: usize = 16;
const KIND: &str = "KubeSchedulerConfiguration";

/// A scheduler configuration that pods select with `spec.schedulerName`.
#[derive(Clone, Debug, PartialEq)]
pub struct Profile {
    name: String,
    /// Score weights that override the defaults. 0 disables a plugin's scoring.
    weights: BTreeMap<String, i64>,
    settings: Settings,
    sample_percent: usize,
}

impl Default for Profile {
    fn default() -> Self {
        Self {
            name: DEFAULT.to_owned(),
            weights: BTreeMap::new(),
            settings: Settings::default(),
            sample_percent: 0,
        }
    }
}

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    /// The document is malformed or has an unsupported field.
    #[error("{0}")]
    Shape(#[from] serde_json::Error),
    /// All invalid fields.
    #[error("{0}")]
    Fields(ErrorList),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Configuration {
    api_version: String,
    kind: String,
    #[serde(default)]
    percentage_of_nodes_to_score: Option<i64>,
    #[serde(default)]
    profiles: Vec<ProfileFields>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct ProfileFields {
    scheduler_name: Option<String>,
    percentage_of_nodes_to_score: Option<i64>,
    plugins: PluginsFields,
    plugin_config: Vec<PluginConfig>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct PluginsFields {
    score: PluginSet,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct PluginSet {
    enabled: Vec<ResourceWeight>,
    disabled: Vec<ResourceWeight>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PluginConfig {
    name: String,
    #[serde(default)]
    args: Value,
}

impl Profile {
    /// Parses the profiles of a configuration. Returns the default profile if it has none.
    ///
    /// # Errors
    /// Reports all invalid fields together.
    pub fn read(configuration: Value) -> Result<Vec<Self>, ProfileError> {
        let read: Configuration = serde_json::from_value(configuration)?;
        let mut errors = ErrorList::new();
        if read.api_version != API_VERSION {
            errors.not_supported(Path::new("apiVersion"), &read.api_version, &[API_VERSION]);
        }
        if read.kind != KIND {
            errors.not_supported(Path::new("kind"), &read.kind, &[KIND]);
        }
        let percent = read.percentage_of_nodes_to_score;
        let sample = percentage(&Path::default(), percent, &mut errors);
        let path = Path::new("profiles");
        if read.profiles.len() > PROFILES_MAX {
            errors.too_many(path.clone(), read.profiles.len(), PROFILES_MAX);
        }
        let mut profiles: Vec<Self> = Vec::new();
        for (index, fields) in read.profiles.into_iter().enumerate() {
            let path = path.index(index);
            let profile = Self::of(fields, sample, &path, &mut errors);
            if profiles.iter().any(|other| other.name == profile.name) {
                errors.duplicate(path.child("schedulerName"), &profile.name);
            }
            profiles.push(profile);
        }
        if !errors.is_empty() {
            return Err(ProfileError::Fields(errors));
        }
        if profiles.is_empty() {
            profiles.push(Self {
                sample_percent: sample,
                ..Self::default()
            });
        }
        Ok(profiles)
    }

    fn of(fields: ProfileFields, sample: usize, path: &Path, errors: &mut ErrorList) -> Self {
        let mut profile = Self {
            name: fields.scheduler_name.unwrap_or_else(|| DEFAULT.to_owned()),
            sample_percent: match fields.percentage_of_nodes_to_score {
                None => sample,
                given => percentage(path, given, errors),
            },
            ..Self::default()
        };
        if profile.name.is_empty() {
            errors.required(
                path.child("schedulerName"),
                "pods select a profile by this name",
            );
        }
        let known = known_scores();
        let known: Vec<&str> = known.iter().map(String::as_str).collect();
        let score = path.child("plugins").child("score");
        for (index, plugin) in fields.plugins.score.disabled.iter().enumerate() {
            if plugin.name == "*" {
                let all = known.iter().map(|name| ((*name).to_owned(), 0));
                profile.weights.extend(all);
            } else if known.contains(&&*plugin.name) {
                profile.weights.insert(plugin.name.clone(), 0);
            } else {
                let path = score.child("disabled").index(index).child("name");
                errors.not_supported(path, &plugin.name, &known);
            }
        }
        for (index, plugin) in fields.plugins.score.enabled.iter().enumerate() {
            let path = score.child("enabled").index(index);
            if !known.contains(&&*plugin.name) {
                errors.not_supported(path.child("name"), &plugin.name, &known);
            }
            let weight = plugin.weight(&path, errors);
            profile.weights.insert(plugin.name.clone(), weight);
        }
        let mut told = BTreeSet::new();
        for (index, config) in fields.plugin_config.into_iter().enumerate() {
            let path = path.child("pluginConfig").index(index);
            let PluginConfig { name, args } = config;
            if !NAMES.contains(&&*name) {
                errors.not_supported(path.child("name"), &name, &NAMES);
                continue;
            }
            profile
                .settings
                .take(&name, args, &path.child("args"), errors);
            if !told.insert(name.clone()) {
                errors.duplicate(path.child("name"), name);
            }
        }
        profile
    }

    /// The name that pods use in `spec.schedulerName`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Builds the profile's plugins.
    pub fn plugins(&self) -> Plugins {
        let mut plugins = plugins(&self.settings);
        plugins.sample_percent = self.sample_percent;
        for (weight, survey) in &mut plugins.surveys {
            // A survey with weight 0 still filters.
            *weight = self.weights.get(survey.name()).copied().unwrap_or(*weight);
        }
        for (weight, score) in &mut plugins.scores {
            *weight = self.weights.get(score.name()).copied().unwrap_or(*weight);
        }
        plugins.scores.retain(|(weight, _)| *weight > 0);
        plugins
    }
}

fn known_scores() -> Vec<String> {
    let plugins = plugins(&Settings::default());
    let scores = plugins.scores.iter().map(|(_, score)| score.name());
    let surveys = plugins.surveys.iter().map(|(_, survey)| survey.name());
    let mut names: Vec<String> = scores.chain(surveys).map(str::to_owned).collect();
    names.sort_unstable();
    names.dedup();
    names
}

fn percentage(path: &Path, given: Option<i64>, errors: &mut ErrorList) -> usize {
    let percent = given.unwrap_or(0);
    match usize::try_from(percent) {
        Ok(percent) if percent <= 100 => percent,
        _ => {
            let path = path.child("percentageOfNodesToScore");
            errors.invalid(path, percent, "must be between 0 and 100");
            0
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plugins::{Allocation, Amount};
    use serde_json::json;

    fn read(profiles: Value) -> Result<Vec<Profile>, String> {
        let configuration = json!({"apiVersion": API_VERSION, "kind": KIND, "profiles": profiles});
        Profile::read(configuration).map_err(|e| e.to_string())
    }

    fn scores(profile: &Profile) -> Vec<(&'static str, i64)> {
        let scores = profile.plugins().scores;
        scores.iter().map(|(w, s)| (s.name(), *w)).collect()
    }

    #[test]
    fn profiles_differ_in_what_counts() {
        let read = read(json!([
            {},
            {"schedulerName": "packing", "percentageOfNodesToScore": 30,
                "plugins": {"score": {
                    "disabled": [{"name": "PodTopologySpread"}, {"name": "NodeResourcesBalancedAllocation"}],
                    "enabled": [{"name": "ImageLocality", "weight": 7}, {"name": "NodeResourcesFit"}]}},
                "pluginConfig": [{"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated",
                    "resources": [{"name": "cpu", "weight": 2}, {"name": "x.io/slot"}]}}}]},
            {"schedulerName": "random", "plugins": {"score": {"disabled": [{"name": "*"}]}}},
        ]))
        .unwrap();
        assert_eq!(read[0], Profile::default());
        let packing = scores(&read[1]);
        let expect = [
            ("TaintToleration", 3),
            ("NodeAffinity", 2),
            ("NodeResourcesFit", 1),
            ("ImageLocality", 7),
        ];
        assert_eq!(packing, expect);
        let amounts = vec![(2, Amount::Cpu), (1, Amount::Extended("x.io/slot".into()))];
        assert_eq!(
            read[1].settings.allocation,
            Allocation {
                most: true,
                amounts
            }
        );
        assert_eq!(read[1].plugins().sample_percent, 30);
        assert_eq!(read[1].plugins().surveys[0].0, 0, "it still filters");
        assert_eq!((read[2].name(), scores(&read[2])), ("random", vec![]));
    }

    #[test]
    fn a_configuration_without_profiles_has_the_default_one() {
        let configuration =
            json!({"apiVersion": API_VERSION, "kind": KIND, "percentageOfNodesToScore": 5});
        let read = Profile::read(configuration).unwrap();
        assert_eq!((read[0].name(), read[0].sample_percent), (DEFAULT, 5));
    }

    #[test]
    fn everything_that_is_wrong_is_named() {
        let check = |profile: Value, expect: &[&str]| {
            let case = profile.to_string();
            let error = read(json!([profile])).unwrap_err();
            for part in expect {
                assert!(error.contains(part), "{case}: {error}");
            }
        };
        check(
            json!({"schedulerName": "", "percentageOfNodesToScore": 101,
                "plugins": {"score": {"enabled": [{"name": "Luck"}], "disabled": [{"name": "Fate"}]}}}),
            &[
                "profiles[0].schedulerName: Required value",
                "profiles[0].percentageOfNodesToScore: Invalid value: 101: must be between 0 and 100",
                "profiles[0].plugins.score.enabled[0].name: Unsupported value: \"Luck\"",
                "profiles[0].plugins.score.disabled[0].name: Unsupported value: \"Fate\"",
                "\"ImageLocality\"",
            ],
        );
        check(
            json!({"plugins": {"score": {"enabled": [{"name": "ImageLocality", "weight": 101}]}}}),
            &["enabled[0].weight: Invalid value: 101: must be between 1 and 100"],
        );
        check(
            json!({"plugins": {"bind": {}}}),
            &["unknown field `bind`, expected `score`"],
        );
        let fit =
            |args: Value| json!({"pluginConfig": [{"name": "NodeResourcesFit", "args": args}]});
        check(
            fit(json!({"scoringStrategy": {"type": "Best"}})),
            &[
                "scoringStrategy.type: Unsupported value: \"Best\"",
                "MostAllocated",
            ],
        );
        check(
            fit(json!({"luck": 1})),
            &["pluginConfig[0].args", "unknown field `luck`"],
        );
        check(
            json!({"pluginConfig": [{"name": "Luck", "args": {}}]}),
            &["pluginConfig[0].name"],
        );
        let config = json!({"name": "NodeAffinity"});
        check(
            json!({"pluginConfig": [config, config]}),
            &["pluginConfig[1].name: Duplicate value: \"NodeAffinity\""],
        );
        let twice = read(json!([{}, {"schedulerName": DEFAULT}])).unwrap_err();
        assert!(
            twice.contains("profiles[1].schedulerName: Duplicate value"),
            "{twice}"
        );
        let other = Profile::read(json!({"apiVersion": "v1", "kind": "Pod"})).unwrap_err();
        assert!(
            other
                .to_string()
                .contains("kind: Unsupported value: \"Pod\""),
            "{other}"
        );
    }
}
