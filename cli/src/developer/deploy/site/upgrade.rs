//! What a site's rules mean while nodes of 0.3.0 remain. Their pods ignore the rules, and their gateways do not check rewrites.

use anyhow::ensure;
use serde_json::Value;

use super::audience::{Audience, Routing};
use crate::developer::deploy::json::text;
use crate::developer::deploy::target::Target;
use crate::developer::image::RuleKinds;

/// The first major and minor version with rules.
const SINCE: (u32, u32) = (0, 4);

/// Returns a warning. Without the right to list nodes, only the server's version is known.
///
/// # Errors
/// If an earlier node would serve a file that a rule or a route protects.
pub(super) async fn check(
    target: &Target,
    rules: RuleKinds,
    deployment: &Value,
) -> anyhow::Result<Option<String>> {
    let nodes = target.list_optional("Node").await?;
    let server = target.client.apiserver_version().await?.git_version;
    let versions = nodes
        .iter()
        .map(|node| text(&node["status"]["nodeInfo"]["kubeletVersion"]));
    let Some(version) = versions.chain([&*server]).find_map(earlier) else {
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

/// Euston's part of a Kubernetes version, if it has no rules.
fn earlier(version: &str) -> Option<&str> {
    let (_, own) = version.split_once("+euston-")?;
    let mut numbers = own.split('.').map_while(|number| number.parse().ok());
    ((numbers.next()?, numbers.next()?) < SINCE).then_some(own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_versions_without_rules_are_earlier() {
        let versions = [
            "v1.34.0+euston-0.3.0",
            "v1.34.0+euston-0.4.0",
            "v1.34.0+euston-0.10.0",
            "v1.34.0",
        ];
        assert_eq!(versions.map(earlier), [Some("0.3.0"), None, None, None]);
    }
}
