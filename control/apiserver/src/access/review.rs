//! The queries of the review kinds.

use std::sync::Arc;

use euston_access::token::ISSUER;
use euston_access::user::MASTERS;
use euston_access::{RequestAttributes, User};
use euston_model::review::{Decision, Reviewer};
use k8s_openapi::api::rbac::v1::PolicyRule;

use super::Access;

impl Reviewer for Access {
    fn decide(&self, user: &User, asked: &RequestAttributes<'_>) -> Decision {
        let decision = |allowed: bool, reason: String| Decision { allowed, reason };
        if let Some(found) = self.policy().allows(user, asked) {
            return decision(true, found.to_string());
        }
        if user.is_master() {
            return decision(true, format!("the group {MASTERS} has all permissions"));
        }
        match asked {
            RequestAttributes::Resource(action) => match self.node_may(user, action) {
                Ok(()) => decision(true, String::new()),
                Err(why) => decision(false, why),
            },
            RequestAttributes::Path { .. } => decision(false, String::new()),
        }
    }

    fn rules_of(&self, user: &User, namespace: &str) -> Vec<PolicyRule> {
        let policy = self.policy();
        policy
            .rules_of(user, namespace)
            .into_iter()
            .cloned()
            .collect()
    }

    fn authenticate_token(
        &self,
        token: &str,
        audiences: Option<&[String]>,
    ) -> Result<(Arc<User>, Vec<String>), String> {
        let Some(user) = self.oidc.as_ref().and_then(|oidc| oidc.review(token)) else {
            return self.tokens.review(token, audiences);
        };
        if audiences.is_some_and(|audiences| !audiences.iter().any(|a| a == ISSUER)) {
            return Err("an OIDC token is valid only for the API server's audience".to_owned());
        }
        Ok((
            user.map_err(|why| why.to_string())?,
            vec![ISSUER.to_owned()],
        ))
    }
}
