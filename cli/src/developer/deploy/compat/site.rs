//! What a site's rules mean while nodes of 0.3.0 remain. Their pods ignore the rules, and their gateways do not check rewrites.

use anyhow::ensure;

use super::versions;
use crate::developer::deploy::cluster::Target;
use crate::developer::image::RuleKinds;

/// Returns a warning. `has_other_routes` finds out whether routes outside the project protect parts of the site.
///
/// # Errors
/// If an earlier node would serve a file that a rule or a route protects.
pub(crate) async fn check(
    target: &Target,
    rules: RuleKinds,
    has_other_routes: impl Future<Output = anyhow::Result<bool>>,
) -> anyhow::Result<Option<String>> {
    let Some(version) = versions::outdated(target).await? else {
        return Ok(None);
    };
    let crosses_routes = rules.rewrites && has_other_routes.await?;
    ensure!(
        !rules.denies && !crosses_routes,
        "with this _redirects, nodes of Euston {version} could serve protected files; upgrade all nodes first"
    );
    Ok(Some(format!(
        "_headers and _redirects have no effect on the nodes that still run Euston {version}"
    )))
}
