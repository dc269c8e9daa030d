//! The request as admission policies and webhooks receive it. Follows `AdmissionRequest` of
//! `k8s.io/api/admission/v1`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use euston_model::error::{ApiError, Result};
use euston_model::kind::Kind;
use euston_model::object::AnyObject;
use euston_model::review::user_info;
use k8s_openapi::api::admissionregistration::v1::MatchResources;
use serde_json::{Value, json};

use super::matching::{Labels, Subject, version_for};
use crate::resources::Resource;
use crate::resources::table::Table;
use crate::storage::{Entry, ObjectKey, ResourceCache};

/// Policies and webhooks never apply to this group, so that a broken one can always be removed.
const OWN_GROUP: &str = "admissionregistration.k8s.io";

/// A request under dynamic admission control.
#[derive(Clone, Copy)]
pub struct AdmissionAttributes<'a> {
    /// The kind and the requesting user.
    pub resource: Resource<'a>,
    /// Empty for the object itself.
    pub subresource: &'static str,
    /// The old object. `None` on creation.
    pub old: Option<&'a dyn AnyObject>,
    /// The new object. `None` on deletion.
    pub new: Option<&'a dyn AnyObject>,
    /// Replaces `old` and `new` for requests that store nothing.
    pub connection: Option<&'a Connection<'a>>,
    /// Nothing will be written.
    pub dry_run: bool,
}

/// A subresource request that neither reads nor stores the object, such as exec, port forwarding or
/// eviction.
pub struct Connection<'a> {
    /// `CONNECT`, or `CREATE` for a subresource object that is not stored.
    pub operation: &'static str,
    /// The object's name.
    pub name: &'a str,
    /// Its namespace.
    pub namespace: Option<&'a str>,
    /// Group, version and kind of the options.
    pub kind: (&'a str, &'a str, &'a str),
    /// The options object.
    pub options: Value,
    /// The labels of the options object. An Eviction may have some.
    pub labels: Option<&'a BTreeMap<String, String>>,
}

impl<'a> AdmissionAttributes<'a> {
    /// The same request with another new object.
    pub fn of<'b>(&self, new: &'b dyn AnyObject) -> AdmissionAttributes<'b>
    where
        'a: 'b,
    {
        AdmissionAttributes {
            new: Some(new),
            ..*self
        }
    }

    /// Whether dynamic admission applies. It skips this server's own writes and the admission
    /// configuration itself.
    pub(super) fn is_open(&self) -> bool {
        self.resource.by.is_some() && self.resource.kind.names.group != OWN_GROUP
    }

    fn operation(&self) -> &'static str {
        match (self.connection, self.old, self.new) {
            (Some(wanted), ..) => wanted.operation,
            (None, None, _) => "CREATE",
            (None, Some(_), Some(_)) => "UPDATE",
            (None, Some(_), None) => "DELETE",
        }
    }
}

/// A request with the context needed to match it.
pub(super) struct Scene<'a> {
    ask: &'a AdmissionAttributes<'a>,
    table: &'a Table,
    /// The other versions that the kind is served in.
    others: Vec<String>,
    /// The object's name.
    pub(super) name: &'a str,
    /// Its namespace.
    pub(super) namespace: Option<&'a str>,
    /// The Namespace object.
    home: Option<Arc<Entry>>,
    /// The labels of the namespace, or of the object if it is one.
    labels_of_home: Option<Labels>,
    /// The labels of the old and the new object.
    labels: [Option<&'a Labels>; 2],
    /// The variables for policies and webhooks, computed on first use.
    known: OnceLock<RequestVariables>,
}

/// A request as one policy or webhook sees it.
pub(super) struct View<'s> {
    /// The variables.
    pub(super) known: Cow<'s, RequestVariables>,
    /// The version of the kind that it is in, if that is not the request's.
    pub(super) version: Option<Arc<Kind>>,
}

impl<'a> Scene<'a> {
    /// Looks up the request's context.
    pub(super) fn new(
        ask: &'a AdmissionAttributes<'a>,
        namespaces: &ResourceCache,
        table: &'a Table,
    ) -> Self {
        let names = &ask.resource.kind.names;
        let rows = table.now();
        let versions = rows.kinds().map(|kind| &kind.names).filter(|other| {
            (&other.group, &other.plural) == (&names.group, &names.plural)
                && other.version != names.version
        });
        let others = versions.map(|other| other.version.clone()).collect();
        let (name, namespace) = match (ask.connection, ask.new.or(ask.old)) {
            (Some(to), _) => (Some(to.name), to.namespace),
            (None, Some(object)) => {
                let meta = object.meta();
                (meta.name.as_deref(), meta.namespace.as_deref())
            }
            (None, None) => (None, None),
        };
        let namespace = namespace.filter(|_| names.namespaced);
        let labels = match ask.connection {
            Some(wanted) => [None, wanted.labels],
            None => [ask.old, ask.new].map(|object| object.and_then(|o| o.meta().labels.as_ref())),
        };
        let home = namespace.and_then(|name| namespaces.get(&ObjectKey::new(None, name)));
        let is_namespace = names.group.is_empty() && names.plural == "namespaces";
        let labels_of_home = match &home {
            Some(entry) => Some(entry.attrs(namespaces.kind()).labels.clone()),
            None if is_namespace => Some(labels[1].or(labels[0]).cloned().unwrap_or_default()),
            None => None,
        };
        Scene {
            ask,
            table,
            others,
            name: name.unwrap_or_default(),
            namespace,
            home,
            labels_of_home,
            labels,
            known: OnceLock::new(),
        }
    }

    /// The attributes that rules match against.
    pub(super) fn subject(&self) -> Subject<'_> {
        let names = &self.ask.resource.kind.names;
        Subject {
            operation: self.ask.operation(),
            resource: (&names.group, &names.version, &names.plural),
            others: &self.others,
            subresource: self.ask.subresource,
            name: self.name,
            namespaced: names.namespaced,
            namespace: self.labels_of_home.as_ref(),
            labels: self.labels,
        }
    }

    /// The CEL variables `object`, `oldObject`, `request` and `namespaceObject`.
    ///
    /// # Errors
    /// 500 if an object cannot be encoded as JSON.
    pub(super) fn facts(&self) -> Result<&RequestVariables> {
        if let Some(known) = self.known.get() {
            return Ok(known);
        }
        let known = self.look()?;
        Ok(self.known.get_or_init(|| known))
    }

    /// The variables for a policy or webhook with the match rules `of`. Objects are converted to a
    /// version that those rules name.
    ///
    /// # Errors
    /// 500 if the conversion fails.
    pub(super) async fn seen_by(&self, of: Option<&MatchResources>) -> Result<View<'_>> {
        let known = Cow::Borrowed(self.facts()?);
        let version = of.and_then(|of| version_for(of, &self.subject()));
        let own = self.ask.resource.kind;
        let (group, plural) = (&own.names.group, &own.names.plural);
        let row = version.and_then(|version| self.table.find(group, version, plural));
        let Some(kind) = row.map(|row| row.kind) else {
            return Ok(View {
                known,
                version: None,
            });
        };
        let mut known = known.into_owned();
        let request = known.entry("request").or_default();
        let (group, version, name) = kind.names.gvk();
        request["resource"] = json!({"group": group, "version": version, "resource": plural});
        if self.ask.connection.is_none() && self.ask.subresource != "scale" {
            request["kind"] = json!({"group": group, "version": version, "kind": name});
            for (field, object) in [("object", self.ask.new), ("oldObject", self.ask.old)] {
                if let Some(object) = object {
                    let json = own.seen_as(object, &kind).await?;
                    let json = serde_json::from_slice(&json).map_err(ApiError::internal)?;
                    known.insert(field, json);
                }
            }
        }
        Ok(View {
            known: Cow::Owned(known),
            version: Some(kind),
        })
    }

    fn look(&self) -> Result<RequestVariables> {
        let ask = self.ask;
        let object = match ask.connection {
            Some(connection) => connection.options.clone(),
            None => shown(ask, ask.new)?,
        };
        let namespace = match &self.home {
            Some(entry) => serde_json::from_slice(&entry.json()).map_err(ApiError::internal)?,
            None => Value::Null,
        };
        Ok(BTreeMap::from([
            ("object", object),
            ("oldObject", shown(ask, ask.old)?),
            ("request", self.request()),
            ("namespaceObject", namespace),
        ]))
    }

    /// The request without the objects.
    fn request(&self) -> Value {
        let ask = self.ask;
        let names = &ask.resource.kind.names;
        let (group, version, kind) = match (ask.connection, ask.subresource) {
            (Some(connection), _) => connection.kind,
            (None, "scale") => ("autoscaling", "v1", "Scale"),
            _ => names.gvk(),
        };
        let kind = json!({"group": group, "version": version, "kind": kind});
        let resource =
            json!({"group": names.group, "version": names.version, "resource": names.plural});
        let mut request = json!({
            "kind": kind, "requestKind": kind, "resource": resource, "requestResource": resource,
            "operation": ask.operation(), "dryRun": ask.dry_run,
            "userInfo": ask.resource.by.map(user_info),
        });
        for (field, text) in [
            ("name", self.name),
            ("namespace", self.namespace.unwrap_or_default()),
            ("subResource", ask.subresource),
            ("requestSubResource", ask.subresource),
        ] {
            if !text.is_empty() {
                request[field] = json!(text);
            }
        }
        let options = match ask.operation() {
            "CREATE" => "CreateOptions",
            "UPDATE" => "UpdateOptions",
            "DELETE" => "DeleteOptions",
            _ => return request,
        };
        request["options"] = json!({"apiVersion": "meta.k8s.io/v1", "kind": options});
        if ask.dry_run {
            request["options"]["dryRun"] = json!(["All"]);
        }
        request
    }
}

/// CEL variables by name.
pub(super) type RequestVariables = BTreeMap<&'static str, Value>;

/// An object as the client sees it, in the request's version and through its subresource.
///
/// # Errors
/// 500 if it cannot be encoded as JSON.
pub(super) fn shown(
    ask: &AdmissionAttributes<'_>,
    object: Option<&dyn AnyObject>,
) -> Result<Value> {
    let Some(object) = object else {
        return Ok(Value::Null);
    };
    if let ("scale", Some(scale)) = (ask.subresource, ask.resource.kind.rules.scale(object)) {
        let meta = object.meta();
        return Ok(json!({
            "apiVersion": "autoscaling/v1", "kind": "Scale",
            "metadata": {"name": meta.name, "namespace": meta.namespace, "uid": meta.uid},
            "spec": {"replicas": scale.replicas},
            "status": {"replicas": scale.observed, "selector": scale.selector},
        }));
    }
    let mut json = Bytes::from(object.to_json().map_err(ApiError::internal)?);
    // The object has the stored type, which differs from that of some served versions.
    let rules = &ask.resource.kind.rules;
    if rules.presents_later() {
        json = rules.present(&json).unwrap_or(json);
    }
    serde_json::from_slice(&json).map_err(ApiError::internal)
}
