//! What a site's rules mean while nodes of 0.3.0 remain. Their pods ignore the rules, and their gateways do not check rewrites.

use anyhow::ensure;
use serde_json::Value;

use super::audience::{Audience, Routing};
use crate::developer::deploy::target::Target;
use crate::developer::deploy::versions;
use crate::developer::image::RuleKinds;

/// Returns a warning.
///
/// # Errors
/// If an earlier node would serve a file that a rule or a route protects.
pub(super) async fn check(
    target: &Target,
    rules: RuleKinds,
    deployment: &Value,
) -> anyhow::Result<Option<String>> {
    let Some(version) = versions::outdated(target).await? else {
        return Ok(None);
    };
    let crosses_routes = rules.rewrites
        && !deployment.is_null()
        && Routing::read(target, deployment).await?.audience(None) == Audience::Unknown;
    ensure!(
        !rules.denies && !crosses_routes,
        "with this _redirects, nodes of Euston {version} could serve protected files; upgrade all nodes first"
    );
    Ok(Some(format!(
        "_headers and _redirects have no effect on the nodes that still run Euston {version}"
    )))
}
