//! The fields of the Gateway API's kinds that the gateway reads. Every field has a default, and enumerations are text, so
//! that an object of any version of the definitions can be decoded.
#![allow(missing_docs)] // the API's reference describes each field

use euston_api::ingress::CONTROLLER;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::{ClusterResourceScope, Metadata, NamespaceResourceScope, Resource};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::GROUP;
use crate::model::Kind;

macro_rules! fields {
    ($($visible:vis struct $name:ident { $($shown:vis $field:ident: $type:ty,)* })*) => {$(
        #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        $visible struct $name { $($shown $field: $type,)* }
    )*};
}

macro_rules! kinds {
    ($($name:ident($spec:ty): $kind:literal, $version:literal, $plural:literal, $scope:ty;)*) => {$(
        fields! {
            pub struct $name {
                pub metadata: ObjectMeta,
                pub spec: $spec,
                pub status: Value,
            }
        }

        impl Resource for $name {
            const API_VERSION: &'static str = concat!("gateway.networking.k8s.io/", $version);
            const GROUP: &'static str = GROUP;
            const KIND: &'static str = $kind;
            const VERSION: &'static str = $version;
            const URL_PATH_SEGMENT: &'static str = $plural;
            type Scope = $scope;
        }

        impl Metadata for $name {
            type Ty = ObjectMeta;

            fn metadata(&self) -> &ObjectMeta {
                &self.metadata
            }

            fn metadata_mut(&mut self) -> &mut ObjectMeta {
                &mut self.metadata
            }
        }
    )*};
}

kinds! {
    GatewayClass(ClassSpec): "GatewayClass", "v1", "gatewayclasses", ClusterResourceScope;
    Gateway(GatewaySpec): "Gateway", "v1", "gateways", NamespaceResourceScope;
    HttpRoute(RouteSpec): "HTTPRoute", "v1", "httproutes", NamespaceResourceScope;
    GrpcRoute(RouteSpec): "GRPCRoute", "v1", "grpcroutes", NamespaceResourceScope;
    // Definitions before v1.5 have no v1 of this kind.
    ReferenceGrant(GrantSpec): "ReferenceGrant", "v1beta1", "referencegrants", NamespaceResourceScope;
}

fields! {
    pub struct ClassSpec {
        pub controller_name: String,
        pub parameters_ref: Option<Value>,
    }
    pub struct GatewaySpec {
        pub gateway_class_name: String,
        pub addresses: Vec<Typed>,
        pub listeners: Vec<ListenerSpec>,
        pub infrastructure: Value,
        pub tls: Value,
    }
    pub struct Typed {
        pub r#type: Option<String>,
        pub name: String,
        pub value: Option<String>,
    }
    pub struct ListenerSpec {
        pub name: String,
        pub hostname: Option<String>,
        pub port: i64,
        pub protocol: String,
        pub tls: Option<ListenerTls>,
        pub allowed_routes: AllowedRoutes,
    }
    pub struct ListenerTls {
        pub mode: Option<String>,
        pub certificate_refs: Vec<Reference>,
        pub frontend_validation: Option<Value>,
    }
    pub struct AllowedRoutes {
        pub kinds: Vec<Reference>,
        pub namespaces: Namespaces,
    }
    pub struct Namespaces {
        pub from: Option<String>,
        pub selector: Option<LabelSelector>,
    }
    pub struct Reference {
        pub group: Option<String>,
        pub kind: Option<String>,
        pub namespace: Option<String>,
        pub name: Option<String>,
        pub port: Option<i64>,
        pub weight: Option<i64>,
        pub filters: Vec<FilterSpec>,
    }
    pub struct GrantSpec {
        pub from: Vec<Reference>,
        pub to: Vec<Reference>,
    }
    pub struct ParentRef {
        pub group: Option<String>,
        pub kind: Option<String>,
        pub namespace: Option<String>,
        pub name: String,
        pub section_name: Option<String>,
        pub port: Option<i64>,
    }
    pub struct RouteSpec {
        pub parent_refs: Vec<ParentRef>,
        pub hostnames: Vec<String>,
        pub rules: Vec<RuleSpec>,
    }
    pub struct RuleSpec {
        pub matches: Vec<MatchSpec>,
        pub filters: Vec<FilterSpec>,
        pub backend_refs: Vec<Reference>,
        pub timeouts: Timeouts,
    }
    pub struct MatchSpec {
        pub path: Typed,
        pub headers: Vec<Typed>,
        pub query_params: Vec<Typed>,
        pub method: Value,
    }
    pub struct Timeouts {
        pub request: Option<String>,
        pub backend_request: Option<String>,
    }
    pub struct FilterSpec {
        pub r#type: String,
        pub request_header_modifier: Option<Box<HeaderModifier>>,
        pub response_header_modifier: Option<Box<HeaderModifier>>,
        pub request_redirect: Option<Box<Location>>,
        pub url_rewrite: Option<Box<Location>>,
        pub request_mirror: Option<Box<MirrorSpec>>,
        pub cors: Option<Box<CorsSpec>>,
    }
    pub struct HeaderModifier {
        pub set: Vec<Typed>,
        pub add: Vec<Typed>,
        pub remove: Vec<String>,
    }
    pub struct Location {
        pub scheme: Option<String>,
        pub hostname: Option<String>,
        pub port: Option<i64>,
        pub status_code: Option<i64>,
        pub path: Option<PathModifier>,
    }
    pub struct PathModifier {
        pub r#type: String,
        pub replace_full_path: Option<String>,
        pub replace_prefix_match: Option<String>,
    }
    pub struct MirrorSpec {
        pub backend_ref: Reference,
        pub percent: Option<i64>,
        pub fraction: Option<Fraction>,
    }
    pub struct Fraction {
        pub numerator: i64,
        pub denominator: Option<i64>,
    }
    pub struct CorsSpec {
        pub allow_origins: Vec<String>,
        pub allow_credentials: bool,
        pub allow_methods: Vec<String>,
        pub allow_headers: Vec<String>,
        pub expose_headers: Vec<String>,
        pub max_age: Option<i64>,
    }
}

/// An HTTPRoute or a GRPCRoute.
pub trait Route: Metadata<Ty = ObjectMeta> {
    /// Which of the two.
    const OF: Kind;

    fn spec(&self) -> &RouteSpec;

    fn status(&self) -> &Value;
}

impl Route for HttpRoute {
    const OF: Kind = Kind::HttpRoute;

    fn spec(&self) -> &RouteSpec {
        &self.spec
    }

    fn status(&self) -> &Value {
        &self.status
    }
}

impl Route for GrpcRoute {
    const OF: Kind = Kind::GrpcRoute;

    fn spec(&self) -> &RouteSpec {
        &self.spec
    }

    fn status(&self) -> &Value {
        &self.status
    }
}

impl GatewayClass {
    /// Whether the nodes' gateway is its controller.
    pub fn is_ours(&self) -> bool {
        self.spec.controller_name == CONTROLLER
    }
}

impl Reference {
    /// Whether it names this kind of the core group, which is also its default.
    pub fn is_core(&self, kind: &str) -> bool {
        matches!(self.group.as_deref(), None | Some("" | "core"))
            && self.kind.as_deref().is_none_or(|own| own == kind)
    }
}

impl RouteSpec {
    /// The backends and mirrors of all rules.
    pub fn backends(&self) -> impl Iterator<Item = &Reference> {
        self.rules.iter().flat_map(|rule| {
            let filters = rule
                .backend_refs
                .iter()
                .flat_map(|one| &one.filters)
                .chain(&rule.filters);
            let mirrors =
                filters.filter_map(|filter| Some(&filter.request_mirror.as_ref()?.backend_ref));
            rule.backend_refs.iter().chain(mirrors)
        })
    }
}

impl ParentRef {
    /// The namespace and name of its Gateway, for a route in `namespace`; `None` for another kind.
    pub fn gateway<'a>(&'a self, namespace: &'a str) -> Option<(&'a str, &'a str)> {
        let is_gateway = self.group.as_deref().is_none_or(|group| group == GROUP)
            && self.kind.as_deref().is_none_or(|kind| kind == "Gateway");
        is_gateway.then(|| (self.namespace.as_deref().unwrap_or(namespace), &*self.name))
    }
}

impl ReferenceGrant {
    /// Whether objects of a kind and a namespace may refer to the object of the core group with this kind and name.
    pub fn allows(&self, (kind, namespace): (&str, &str), (to, name): (&str, &str)) -> bool {
        let group = if kind == Kind::Ingress.name() {
            "networking.k8s.io"
        } else {
            GROUP
        };
        let is_from = |from: &Reference| {
            from.group.as_deref() == Some(group)
                && from.kind.as_deref() == Some(kind)
                && from.namespace.as_deref() == Some(namespace)
        };
        let is_to =
            |one: &Reference| one.is_core(to) && one.name.as_ref().is_none_or(|one| one == name);
        self.spec.from.iter().any(is_from) && self.spec.to.iter().any(is_to)
    }
}
