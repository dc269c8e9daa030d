//! The annotations that make a SpinApp's SQLite databases and blobs replicated. No I/O.
//!
//! The controller does not read images, so every SpinApp gets them. A pod without such data is not affected.

use std::collections::BTreeMap;

use euston_data::names::{APPLICATION_ANNOTATION, Bindings, LOCAL_ANNOTATION, SHARED_ANNOTATION};
use serde_json::Value;

use super::app::{App, Problem, entries};

/// What the cluster and the existing Deployment allow.
#[derive(Clone, Copy, Debug)]
pub(super) enum Situation<'a> {
    /// The Deployment has the annotation, is new, or replaces its pods anyway.
    Open,
    /// The annotation alone would replace the pods, and with them their data.
    Unchanged,
    /// This node runs a release that would ignore the annotation.
    Outdated(&'a str),
}

/// Why the data stays in the pods, as an event's reason and message.
pub(super) type Notice = (&'static str, String);

pub(super) fn is_annotated(deployment: &Value) -> bool {
    deployment["spec"]["template"]["metadata"]["annotations"][APPLICATION_ANNOTATION].is_string()
}

/// Adds the annotations to a planned Deployment. `podAnnotations` take precedence over those of the SpinApp itself.
pub(super) fn annotate(
    app: &App,
    deployment: &mut Value,
    situation: Situation,
) -> Result<Option<Notice>, Problem> {
    let planned = &mut deployment["spec"]["template"]["metadata"]["annotations"];
    let keys = [APPLICATION_ANNOTATION, LOCAL_ANNOTATION, SHARED_ANNOTATION];
    let own = app.object.metadata.annotations.iter().flatten();
    let of_pods = entries(planned).filter_map(|(key, value)| Some((key, value.as_str()?)));
    let mut annotations: BTreeMap<_, _> = (own.map(|(key, value)| (key, value.as_str())))
        .chain(of_pods)
        .filter(|(key, _)| keys.contains(&key.as_str()))
        .map(|(key, value)| (key.clone(), value.to_owned()))
        .collect();
    let is_requested = annotations.keys().any(|key| key != LOCAL_ANNOTATION);
    let application = annotations.entry(APPLICATION_ANNOTATION.to_owned());
    application.or_insert_with(|| app.name.to_owned());
    let bindings =
        Bindings::of(&annotations).map_err(|error| Problem::new("InvalidSpec", error))?;
    let notice = match situation {
        Situation::Outdated(node) => {
            let why = format!("replicated data is off until the node {node} is upgraded");
            if is_requested && bindings.is_some() {
                return Err(Problem::new("ReplicatedDataOff", why));
            }
            Some((
                "ReplicatedDataOff",
                format!(
                    "{why}; any SQLite database or blob store without a volume is separate in each pod"
                ),
            ))
        }
        Situation::Unchanged if !is_requested => Some((
            "ReplicatedDataDeferred",
            format!(
                "any SQLite database or blob store without a volume is separate in each pod until the pods' spec changes; to replicate it now, annotate the SpinApp with {APPLICATION_ANNOTATION}={}",
                app.name
            ),
        )),
        Situation::Open | Situation::Unchanged => None,
    };
    if notice.is_some() {
        annotations.remove(APPLICATION_ANNOTATION);
    }
    for (key, value) in annotations {
        planned[key] = value.into();
    }
    Ok(notice.filter(|_| bindings.is_some()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Situation::{Open, Outdated, Unchanged};
    use super::*;

    /// The pods' annotations and the notice's reason, or the problem's reason.
    fn plan(
        own: &Value,
        of_pods: &Value,
        situation: Situation,
    ) -> Result<(Value, &'static str), &'static str> {
        let object = json!({"metadata": {"name": "shop", "annotations": own}, "spec": {}});
        let object = serde_json::from_value(object).unwrap();
        let mut deployment = json!({"spec": {"template": {"metadata": {"annotations": of_pods}}}});
        let notice = annotate(&App::of(&object), &mut deployment, situation)
            .map_err(|problem| problem.reason)?;
        let annotations = deployment["spec"]["template"]["metadata"]["annotations"].take();
        Ok((annotations, notice.map_or("", |(reason, _)| reason)))
    }

    #[test]
    fn data_is_replicated_unless_that_alone_would_replace_the_pods_or_a_node_is_outdated() {
        let (none, on) = (json!({}), json!({APPLICATION_ANNOTATION: "shop"}));
        assert_eq!(plan(&none, &none, Open), Ok((on.clone(), "")));
        assert_eq!(
            plan(&none, &none, Unchanged),
            Ok((json!({}), "ReplicatedDataDeferred"))
        );
        assert_eq!(plan(&on, &none, Unchanged), Ok((on.clone(), "")));
        assert_eq!(
            plan(&none, &none, Outdated("n")),
            Ok((json!({}), "ReplicatedDataOff"))
        );
        assert_eq!(plan(&none, &on, Outdated("n")), Err("ReplicatedDataOff"));
    }

    #[test]
    fn the_spinapps_annotations_reach_its_pods_and_are_validated() {
        let (none, local) = (json!({}), json!({LOCAL_ANNOTATION: "true"}));
        assert_eq!(plan(&local, &none, Outdated("n")), Ok((local.clone(), "")));
        let own = json!({SHARED_ANNOTATION: "default=a", "note": "b"});
        let both = json!({APPLICATION_ANNOTATION: "shop", SHARED_ANNOTATION: "default=c"});
        assert_eq!(
            plan(&own, &json!({SHARED_ANNOTATION: "default=c"}), Open),
            Ok((both, ""))
        );
        assert_eq!(plan(&own, &local, Open), Err("InvalidSpec"));
    }
}
