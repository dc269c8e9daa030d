//! The Pod Security Standards, as pure functions. Rules and messages follow `k8s.io/pod-security-admission` 1.37.

mod checks;
mod config;
mod labels;
#[cfg(test)]
mod tests;

use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

pub use config::PodSecurityConfig;
pub(super) use labels::{Level, Modes, Standard};

/// The checks that a pod fails, in Kubernetes' order: a short reason, and the fields that cause it.
pub(super) struct Violations(Vec<(&'static str, String)>);

impl Standard {
    /// `None` if the pod meets the standard.
    pub(super) fn evaluate(self, metadata: &ObjectMeta, spec: &PodSpec) -> Option<Violations> {
        if self.level == Level::Privileged {
            return None;
        }
        let failed = checks::run(self, metadata, spec);
        (!failed.is_empty()).then_some(Violations(failed))
    }
}

impl Violations {
    /// The reasons without their fields.
    pub(super) fn reasons(&self) -> String {
        let reasons: Vec<_> = self.0.iter().map(|(reason, _)| *reason).collect();
        reasons.join(", ")
    }

    /// The end of a message that begins with "violates" or "would violate".
    pub(super) fn describe(&self, standard: Standard) -> String {
        let each = self.0.iter();
        let each: Vec<_> = each.map(|(why, what)| format!("{why} ({what})")).collect();
        format!("PodSecurity \"{standard}\": {}", each.join(", "))
    }
}
