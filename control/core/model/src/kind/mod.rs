//! A served kind: names, scope, subresources, rules.

mod rules;
mod subresource;

use std::borrow::Cow;
use std::sync::Arc;

use euston_fields::InitialFieldSetCache;
use euston_protobuf::Message;
use euston_types::schema::ownership::Builtin;
use euston_types::schema::{TypeId, types};

use super::strategy::Strategy;
use super::version::{TypedForm, Version};
use crate::convert::Convert;
use crate::request_metrics::RequestMetrics;

pub use rules::Rules;
use rules::Typed;
pub use subresource::{Part, ProxyTo, Subresource};

/// A kind's names, group and scope.
#[derive(Debug, Clone)]
pub struct Names {
    /// API group; empty for core.
    pub group: String,
    /// API version.
    pub version: String,
    /// `Deployment`
    pub kind: String,
    /// `DeploymentList`
    pub list_kind: String,
    /// `deployments`
    pub plural: String,
    /// `deployment`
    pub singular: String,
    /// `deploy`
    pub short: Vec<String>,
    /// `all`
    pub categories: Vec<String>,
    /// False for cluster-wide kinds.
    pub namespaced: bool,
}

impl Names {
    /// Group, version and kind.
    pub fn gvk(&self) -> (&str, &str, &str) {
        (&self.group, &self.version, &self.kind)
    }

    /// `v1` or `apps/v1`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.clone()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }
}

/// The verbs of every stored kind, as discovery lists them.
pub const VERBS: &[&str] = &[
    "create",
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "update",
    "watch",
];

/// [`VERBS`] of a kind without `deletecollection`.
const VERBS_NO_DELETE_COLLECTION: &[&str] = &[
    "create", "delete", "get", "list", "patch", "update", "watch",
];

/// The verbs of a kind whose objects are not stored.
const VERBS_VIRTUAL: &[&str] = &["get", "list"];

/// What happens to an object's dependents when it is deleted (`DefaultGarbageCollectionPolicy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dependents {
    /// They are deleted too.
    Deleted,
    /// They are kept. This was the kind's original behaviour, and clients rely on it.
    Orphaned,
    /// Objects of this kind have no dependents, whatever a client requests.
    None,
}

/// Adds a kind's JSON schema to the generator and refers to it.
pub type Documentation =
    Arc<dyn Fn(&mut schemars::SchemaGenerator) -> schemars::Schema + Send + Sync>;

/// What field selectors see of an object: (`spec.nodeName`, `node-1`).
pub type FieldValues = Vec<(Cow<'static, str>, String)>;

/// A registered kind.
pub struct Kind {
    /// Its names.
    pub names: Names,
    /// Group and plural of the row that stores its objects, if that is another group's.
    pub stored_as: Option<(String, String)>,
    /// The API version of the paths in its managed fields, if that is not its own.
    pub owned_in: Option<&'static str>,
    /// The API version that its objects are stored in, if that is another one than the above.
    pub stored_in: Option<String>,
    /// Its subresources.
    pub subresources: Vec<Subresource>,
    /// Its verbs, as discovery lists them.
    pub verbs: &'static [&'static str],
    /// True if PUT of an absent object creates it.
    pub create_on_update: bool,
    /// True if authentication, authorization or admission reads its objects. A write then returns
    /// only once the cache has it.
    pub decides: bool,
    /// True if PUT must name the version that it replaces.
    pub update_needs_version: bool,
    /// True if DELETE returns the object's last state instead of a Status.
    pub return_deleted_object: bool,
    /// The default policy for dependents, if neither the client nor the object sets one.
    pub dependents: Dependents,
    /// Its JSON schema, for OpenAPI.
    pub schema: Documentation,
    /// Its request counts and durations.
    pub metrics: RequestMetrics,
    /// Its kind-specific behaviour.
    pub rules: Box<dyn Rules>,
    /// The source of its objects, if they are not stored.
    pub virtual_source: Option<VirtualSource>,
    /// If creating one only invokes a subresource of another kind: that kind's plural, and the
    /// subresource.
    pub creates: Option<(&'static str, Subresource)>,
    /// The deprecation warning for this version.
    pub deprecated: Option<String>,
    /// If set, why creation is currently rejected.
    pub closed: Option<&'static str>,
    /// For a custom kind, the store key of its CustomResourceDefinition, which must exist for a
    /// create to succeed.
    pub guard: Option<String>,
    /// The cached field sets of newly created objects.
    pub beginnings: InitialFieldSetCache,
    /// The conversion webhook of a custom kind that has one.
    pub conversion: Option<Box<dyn Convert>>,
}

/// The source of objects that are computed per request instead of stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VirtualSource {
    /// The API server, from a [`ClusterStatus`](crate::cluster_status::ClusterStatus).
    Server,
    /// The resource metrics of nodes.
    Nodes,
}

impl Kind {
    /// A row for the strategy `S`, named by its type.
    pub fn new<S>(strategy: S, singular: &str, namespaced: bool) -> Self
    where
        S: Strategy,
        S::Object: k8s_openapi::Resource + schemars::JsonSchema,
    {
        let rules = Typed {
            strategy,
            schema: Builtin(type_of::<S::Object>()),
            form: None,
        };
        Kind::of::<S::Object>(singular, namespaced, Box::new(rules))
    }

    /// A row that shows, in another version or group, the objects that the row of the
    /// type `V::Stored` stores. `strategy` is the stored type's; it may be stricter here.
    pub fn version<S, V>(strategy: S, version: V, singular: &str, namespaced: bool) -> Self
    where
        S: Strategy<Object = V::Stored>,
        V: Version,
        V::Object: k8s_openapi::Resource + schemars::JsonSchema,
        V::Stored: k8s_openapi::Resource,
    {
        use k8s_openapi::Resource;
        let schema = Builtin(type_of::<V::Object>());
        let rules = Typed {
            strategy,
            schema: Builtin(type_of::<V::Stored>()),
            form: Some(Box::new(TypedForm { version, schema })),
        };
        let mut kind = Kind::of::<V::Object>(singular, namespaced, Box::new(rules));
        let group = <V::Stored as Resource>::GROUP.to_owned();
        let plural = <V::Stored as Resource>::URL_PATH_SEGMENT.to_owned();
        kind.stored_as = Some((group, plural));
        kind.owned_in = Some(<V::Stored as Resource>::API_VERSION);
        kind
    }

    fn of<T>(singular: &str, namespaced: bool, rules: Box<dyn Rules>) -> Self
    where
        T: k8s_openapi::Resource + schemars::JsonSchema,
    {
        Kind {
            names: Names {
                group: T::GROUP.to_owned(),
                version: T::VERSION.to_owned(),
                kind: T::KIND.to_owned(),
                list_kind: format!("{}List", T::KIND),
                plural: T::URL_PATH_SEGMENT.to_owned(),
                singular: singular.to_owned(),
                short: Vec::new(),
                categories: Vec::new(),
                namespaced,
            },
            stored_as: None,
            owned_in: None,
            stored_in: None,
            subresources: Vec::new(),
            verbs: VERBS,
            create_on_update: false,
            decides: false,
            update_needs_version: false,
            return_deleted_object: false,
            virtual_source: None,
            dependents: Dependents::Deleted,
            schema: Arc::new(|generator| generator.subschema_for::<T>()),
            creates: None,
            deprecated: None,
            closed: None,
            guard: None,
            beginnings: InitialFieldSetCache::default(),
            conversion: None,
            metrics: RequestMetrics::default(),
            rules,
        }
    }

    /// Group and plural that its objects are stored under: usually its own.
    pub fn stored_as(&self) -> (&str, &str) {
        match &self.stored_as {
            Some((group, plural)) => (group, plural),
            None => (&self.names.group, &self.names.plural),
        }
    }

    /// The API version of the paths in its managed fields. If versions differ in shape, this is the
    /// stored one.
    pub fn owned_in(&self) -> String {
        match self.owned_in {
            Some(version) => version.to_owned(),
            None => self.names.api_version(),
        }
    }

    /// The API version that its objects are stored in.
    pub fn stored_in(&self) -> String {
        self.stored_in.clone().unwrap_or_else(|| self.owned_in())
    }

    /// Its message in Kubernetes' protobuf; `None` for kinds that have none (custom resources).
    pub fn message(&self) -> Option<Message> {
        let names = &self.names;
        let of = types().lookup_gvk(&names.group, &names.version, &names.kind)?;
        Message::named(types().get(of).name())
    }

    /// With short names.
    #[must_use]
    pub fn short(mut self, names: &[&str]) -> Self {
        self.names.short = names.iter().map(|&n| n.to_owned()).collect();
        self
    }

    /// Listed by `kubectl get all`.
    #[must_use]
    pub fn in_all(mut self) -> Self {
        self.names.categories.push("all".to_owned());
        self
    }

    /// Listed by `kubectl get CATEGORY`.
    #[must_use]
    pub fn in_category(mut self, category: &str) -> Self {
        self.names.categories.push(category.to_owned());
        self
    }

    /// With subresources.
    #[must_use]
    pub fn with(mut self, subresources: &[Subresource]) -> Self {
        self.subresources = subresources.to_vec();
        self
    }

    /// Marks it as deprecated, with this warning.
    #[must_use]
    pub fn deprecated(mut self, text: &str) -> Self {
        self.deprecated = Some(text.to_owned());
        self
    }

    /// Only `create` is served, and nothing is stored.
    #[must_use]
    pub fn create_only(mut self) -> Self {
        self.verbs = &["create"];
        self
    }

    /// Creating one is the subresource of the object of that name among the core kind `plural`.
    #[must_use]
    pub fn creates(mut self, plural: &'static str, subresource: Subresource) -> Self {
        self.creates = Some((plural, subresource));
        self.create_only()
    }

    /// Its objects are computed per request and not stored.
    #[must_use]
    pub fn virtual_source(mut self, virtual_source: VirtualSource) -> Self {
        self.verbs = VERBS_VIRTUAL;
        self.virtual_source = Some(virtual_source);
        self
    }

    /// True if its objects are resource metrics from nodes.
    pub fn is_measured(&self) -> bool {
        self.virtual_source == Some(VirtualSource::Nodes)
    }

    /// True if its objects come from [`Strategy::list_virtual`].
    pub fn is_from_server(&self) -> bool {
        self.virtual_source == Some(VirtualSource::Server)
    }

    /// True if its objects are stored.
    pub fn is_stored(&self) -> bool {
        self.verbs.contains(&"watch")
    }

    /// Marks it as a kind that authentication, authorization or admission reads.
    #[must_use]
    pub fn decides(mut self) -> Self {
        self.decides = true;
        self
    }

    /// PUT must name the version that it replaces.
    #[must_use]
    pub fn update_needs_version(mut self) -> Self {
        self.update_needs_version = true;
        self
    }

    /// DELETE returns the object's last state.
    #[must_use]
    pub fn return_deleted_object(mut self) -> Self {
        self.return_deleted_object = true;
        self
    }

    /// Disables `deletecollection`.
    #[must_use]
    pub fn no_delete_collection(mut self) -> Self {
        self.verbs = VERBS_NO_DELETE_COLLECTION;
        self
    }

    /// Sets the default policy for dependents.
    #[must_use]
    pub fn dependents(mut self, dependents: Dependents) -> Self {
        self.dependents = dependents;
        self
    }

    /// PUT of an absent object creates it.
    #[must_use]
    pub fn create_on_update(mut self) -> Self {
        self.create_on_update = true;
        self
    }
}

fn type_of<T: k8s_openapi::Resource>() -> Option<TypeId> {
    types().lookup_gvk(T::GROUP, T::VERSION, T::KIND)
}
