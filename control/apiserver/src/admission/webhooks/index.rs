//! An index of the cached webhook configurations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use euston_api::field::{ErrorList, Path};
use euston_custom::cel::Expression;
use euston_kinds::admissionregistration::compiled::compile_conditions;
use euston_kinds::admissionregistration::webhook::{REVIEWS, TIMEOUT_SECONDS, Webhook};
use k8s_openapi::api::admissionregistration::v1::{
    MatchResources, MutatingWebhookConfiguration, NamedRuleWithOperations, RuleWithOperations,
    ValidatingWebhookConfiguration,
};
use parking_lot::Mutex;

use crate::admission::plugin::read;
use crate::outbound::webhook::WebhookClient;
use crate::storage::{Derive, Entry, ObjectKey};

/// A webhook.
pub struct Hook {
    pub name: String,
    /// The rules and selectors that requests must match.
    pub about: MatchResources,
    /// Its match conditions.
    pub conditions: Vec<Expression>,
    /// Whether a failed call rejects the request (`failurePolicy: Fail`).
    pub fails: bool,
    pub timeout: Duration,
    pub callee: WebhookClient,
    /// The version of AdmissionReview that it is sent.
    pub version: &'static str,
    /// Whether it may change objects.
    pub changes: bool,
    /// Whether it is called again after later mutations (`reinvocationPolicy: IfNeeded`).
    pub again: bool,
    /// When and why the last call failed, if it did.
    pub last_error: Mutex<Option<(Instant, String)>>,
}

impl Hook {
    fn new(hook: &Webhook<'_>, changes: bool) -> Self {
        let config = hook.config;
        let callee = WebhookClient::new(
            config.url.as_deref(),
            config.service.clone(),
            config.ca_bundle.as_ref(),
        );
        let [namespaces, objects] = hook.selectors.map(|(_, selector)| selector.cloned());
        let known = |version: &String| REVIEWS.into_iter().find(|known| known == version);
        // The conditions were validated when the configuration was stored.
        let conditions = compile_conditions(
            hook.conditions,
            &Path::new("webhooks"),
            &mut ErrorList::new(),
        );
        Hook {
            name: hook.name.to_owned(),
            about: MatchResources {
                resource_rules: Some(hook.rules.iter().map(named).collect()),
                match_policy: hook.match_policy.map(str::to_owned),
                namespace_selector: namespaces,
                object_selector: objects,
                exclude_resource_rules: None,
            },
            conditions,
            fails: hook.failure_policy != Some("Ignore"),
            timeout: Duration::from_secs(
                u64::try_from(hook.timeout_seconds.unwrap_or(TIMEOUT_SECONDS)).unwrap_or_default(),
            ),
            callee,
            version: (hook.review_versions.iter())
                .find_map(known)
                .unwrap_or(REVIEWS[0]),
            changes,
            again: hook.reinvocation == Some("IfNeeded"),
            last_error: Mutex::default(),
        }
    }
}

fn named(rule: &RuleWithOperations) -> NamedRuleWithOperations {
    let rule = rule.clone();
    NamedRuleWithOperations {
        api_groups: rule.api_groups,
        api_versions: rule.api_versions,
        operations: rule.operations,
        resources: rule.resources,
        scope: rule.scope,
        resource_names: None,
    }
}

type Hooks = BTreeMap<String, Vec<Arc<Hook>>>;

/// Derived from two caches, in order: validating, then mutating configurations.
#[derive(Default)]
pub struct Index {
    validating: Hooks,
    mutating: Hooks,
}

impl Index {
    /// True if there are none.
    pub fn is_empty(&self) -> bool {
        self.validating.is_empty() && self.mutating.is_empty()
    }

    /// Every webhook, with the name of its configuration.
    pub fn all(&self) -> impl Iterator<Item = (&str, &Hook)> {
        let all = self.validating.iter().chain(&self.mutating);
        all.flat_map(|(name, hooks)| hooks.iter().map(move |hook| (&**name, &**hook)))
    }

    /// The validating webhooks, in the order of their configurations.
    pub fn validating(&self) -> Vec<Arc<Hook>> {
        self.validating.values().flatten().cloned().collect()
    }

    /// The mutating webhooks, in the order of their configurations.
    pub fn mutating(&self) -> Vec<Arc<Hook>> {
        self.mutating.values().flatten().cloned().collect()
    }
}

/// Skips webhooks without rules, which match nothing.
fn hooks<'a>(all: impl Iterator<Item = Webhook<'a>>, change: bool) -> Vec<Arc<Hook>> {
    all.filter(|hook| !hook.rules.is_empty())
        .map(|hook| Arc::new(Hook::new(&hook, change)))
        .collect()
}

impl Derive for Index {
    fn take(&mut self, source: usize, key: &ObjectKey, object: Option<&Entry>) {
        let (of, found) = if source == 0 {
            let read: Option<ValidatingWebhookConfiguration> = read(key, object);
            let hooks = read.map(|c| hooks(c.webhooks.iter().flatten().map(Webhook::from), false));
            (&mut self.validating, hooks)
        } else {
            let read: Option<MutatingWebhookConfiguration> = read(key, object);
            let hooks = read.map(|c| hooks(c.webhooks.iter().flatten().map(Webhook::from), true));
            (&mut self.mutating, hooks)
        };
        match found {
            Some(hooks) => of.insert(key.as_str().to_owned(), hooks),
            None => of.remove(key.as_str()),
        };
    }
}
