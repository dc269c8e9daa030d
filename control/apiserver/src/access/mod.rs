//! Authentication and authorization.
//!
//! Decisions use only this server's caches, so they need no I/O and copy no rules. A write that
//! revokes a permission returns once this server's cache has it. Other servers apply it as their
//! caches catch up.

mod gateway_api;
mod image_usage;
mod impersonation;
mod index;
mod ingress;
mod nodes;
pub(crate) mod oidc;
mod review;
mod standby;
mod tokens;

use std::sync::Arc;

use euston_access::{Policy, RequestAttributes, User};
use euston_model::error::{ApiError, Result};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use http::request::Parts;
use parking_lot::MappedRwLockReadGuard;

use crate::resources::table::Table;
use crate::storage::{Derived, ResourceCache, Storage};
use gateway_api::GatewaySecrets;
pub use image_usage::ImageUsage;
use index::PolicyIndex;
use ingress::CertificateIndex;
use nodes::NodeIndex;
use oidc::Oidc;
use standby::StandbyIndex;

pub use tokens::Tokens;

/// The kinds that authorization reads, by group and plural. A write to one of them returns only
/// once this server's cache has it.
pub const DECIDING: &[(&str, &str)] = &[
    (euston_access::defaults::GROUP, "clusterroles"),
    (euston_access::defaults::GROUP, "clusterrolebindings"),
    (euston_access::defaults::GROUP, "roles"),
    (euston_access::defaults::GROUP, "rolebindings"),
];

/// The authenticators and authorizers.
pub struct Access {
    policy: Derived<PolicyIndex>,
    nodes: Derived<NodeIndex>,
    certificates: Derived<CertificateIndex>,
    gateway_secrets: GatewaySecrets,
    standbys: Arc<Derived<StandbyIndex>>,
    /// PersistentVolumes, where that kind is served.
    volumes: Option<Arc<ResourceCache>>,
    tokens: Tokens,
    oidc: Option<Arc<Oidc>>,
}

impl Access {
    /// Builds the indexes from the caches of `table`'s kinds. `keys_url` is where the token signing
    /// keys are published.
    ///
    /// # Errors
    /// Store errors; 500 if a required kind is not registered.
    pub async fn start(
        table: &Arc<Table>,
        storage: &Storage,
        keys_url: String,
        oidc: Option<Arc<Oidc>>,
    ) -> Result<Self> {
        let cache = |(group, plural): (&str, &str)| {
            table
                .row_of(group, plural)
                .map(|row| row.cache)
                .ok_or_else(|| {
                    ApiError::internal(format!("the kind {plural}.{group} is not registered"))
                })
        };
        let sources = DECIDING
            .iter()
            .copied()
            .map(cache)
            .collect::<Result<Vec<_>>>()?;
        let gateway = ingress::SOURCES.iter().copied().map(cache);
        let standbys = Arc::new(Derived::new(vec![cache(("apps", "deployments"))?]));
        Ok(Access {
            certificates: Derived::new(gateway.collect::<Result<Vec<_>>>()?),
            gateway_secrets: GatewaySecrets::new(table.clone()),
            policy: Derived::new(sources),
            nodes: Derived::new(vec![cache(("", "pods"))?]),
            volumes: table.row_of("", "persistentvolumes").map(|row| row.cache),
            tokens: Tokens::start(table, storage, keys_url, standbys.clone()).await?,
            standbys,
            oidc,
        })
    }

    /// Bearer tokens.
    pub fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    /// The current roles and bindings.
    pub fn policy(&self) -> MappedRwLockReadGuard<'_, Policy> {
        MappedRwLockReadGuard::map(self.policy.now(), |index| &index.0)
    }

    /// Whether `user` is authorized for the request.
    pub fn may(&self, user: &User, asked: &RequestAttributes<'_>) -> bool {
        user.is_master()
            || self.rules_allow(user, asked)
            || self.policy().allows(user, asked).is_some()
    }

    /// Whether the node authorizer allows the request.
    fn rules_allow(&self, user: &User, asked: &RequestAttributes<'_>) -> bool {
        match asked {
            RequestAttributes::Resource(action) => self.node_may(user, action).is_ok(),
            RequestAttributes::Path { .. } => false,
        }
    }

    /// Authorizes a request.
    ///
    /// # Errors
    /// 403 with Kubernetes' message.
    pub fn authorize(&self, user: &User, asked: &RequestAttributes<'_>) -> Result<()> {
        if self.may(user, asked) {
            return Ok(());
        }
        let mut why = asked.refusal(user);
        if let RequestAttributes::Resource(action) = asked
            && let Err(reason) = self.node_may(user, action)
            && !reason.is_empty()
        {
            why.push_str(": ");
            why.push_str(&reason);
        }
        Err(match asked {
            RequestAttributes::Resource(action) => {
                ApiError::forbidden(action.group, action.resource, action.name, &why)
            }
            RequestAttributes::Path { .. } => ApiError::forbidden_path(&why),
        })
    }
}

impl Access {
    /// Authenticates a request, before impersonation: by client certificate, then by token,
    /// otherwise as anonymous.
    ///
    /// # Errors
    /// 401 for an invalid token.
    pub async fn authenticate(&self, request: &Parts) -> Result<Arc<User>> {
        // An in-process client carries its identity in the request.
        if let Some(user) = request.extensions.get::<Arc<User>>() {
            return Ok(user.clone());
        }
        if let Some(peer) = request.extensions.get::<euston_tls::PeerIdentity>() {
            let groups = peer.organizations.iter().cloned();
            return Ok(Arc::new(User::known(peer.common_name.clone(), groups)));
        }
        let Some(token) = bearer(&request.headers) else {
            return Ok(Arc::new(User::anonymous()));
        };
        let mut user = self.tokens.user(token);
        if let (Err(_), Some(oidc)) = (&user, &self.oidc)
            && let Some(result) = Box::pin(oidc.authenticate(token)).await
        {
            user = result.map_err(|rejection| rejection.to_string());
        }
        user.map_err(|why| {
            tracing::debug!(why, "rejected a bearer token");
            ApiError::unauthorized()
        })
    }
}

/// The request's bearer token (RFC 6750).
fn bearer(headers: &HeaderMap) -> Option<&str> {
    // `HeaderValue::to_str` checks byte by byte, and a token has about a thousand.
    let value = str::from_utf8(headers.get(AUTHORIZATION)?.as_bytes()).ok();
    let (scheme, token) = value.filter(|v| v.is_ascii())?.trim().split_once(' ')?;
    let token = token.trim();
    (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then_some(token)
}
