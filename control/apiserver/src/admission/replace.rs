//! Replaces the object under admission with the result of a policy or webhook.

use bytes::Bytes;
use euston_model::error::{ApiError, Result};
use euston_model::kind::Kind;
use euston_model::object::BoxObject;
use serde_json::Value;

use super::attributes::AdmissionAttributes;
use crate::resources::metadata::carry_over;

/// Replaces `object` with the result returned by `whom`, which may be in another version than the
/// request.
///
/// # Errors
/// 500 if the result is not a valid object of the kind.
pub(super) async fn put(
    whom: &str,
    ask: &AdmissionAttributes<'_>,
    object: &mut BoxObject,
    (patched, version): (&Value, Option<&Kind>),
) -> Result<()> {
    let rules = &ask.resource.kind.rules;
    let unfit = |why: &str| ApiError::internal(format!("{whom} returned an invalid object: {why}"));
    if ask.subresource == "scale" {
        let replicas = patched["spec"]["replicas"].as_i64().unwrap_or_default();
        let replicas = i32::try_from(replicas).map_err(|_| unfit("spec.replicas is too large"))?;
        rules.set_replicas(object.as_mut(), replicas);
        return Ok(());
    }
    let mut json = Bytes::from(serde_json::to_vec(patched).map_err(ApiError::internal)?);
    if let Some(version) = version {
        let (changed, _) = version.rules.decode(&json).map_err(|why| unfit(&why))?;
        json = version.seen_as(changed.as_ref(), ask.resource.kind).await?;
    }
    let (mut new, _) = rules.decode(&json).map_err(|why| unfit(&why))?;
    let (had, has) = (object.meta(), new.meta_mut());
    if (&had.name, &had.namespace) != (&has.name, &has.namespace) {
        return Err(unfit("its name or namespace was changed"));
    }
    carry_over(has, had);
    rules.default(new.as_mut());
    *object = new;
    Ok(())
}
