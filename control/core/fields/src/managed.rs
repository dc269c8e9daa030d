//! The entries of `metadata.managedFields`: each manager's fields, time and API version. Follows
//! `k8s.io/apimachinery/pkg/util/managedfields/internal`.

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::compare::Diff;
use crate::set::Set;

/// The maximum number of `Update` entries, as in Kubernetes. Beyond it, the oldest are merged.
pub(crate) const UPDATERS_MAX: usize = 10;

/// The manager name of merged entries.
const ANCIENT: &str = "ancient-changes";

/// The manager that gets the existing fields when an object without entries is first applied.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// The metadata fields that have no manager: those set by the server, and the object's identity.
const NOBODYS: &[&str] = &[
    "creationTimestamp",
    "generation",
    "managedFields",
    "name",
    "namespace",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// How a manager came to own fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Operation {
    /// By server-side apply: it owns what its last configuration named.
    Apply,
    /// By any other write: it owns what it changed.
    Update,
}

/// A field manager. An applier has one entry for all API versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manager<'a> {
    /// `kubectl`, from the query parameter `fieldManager` or the user agent.
    pub name: Cow<'a, str>,
    /// Its operation.
    pub operation: Operation,
    /// The API version that the paths refer to, such as `apps/v1`.
    pub api_version: Cow<'a, str>,
    /// `status`, `scale`; empty for the object itself.
    pub subresource: Cow<'a, str>,
}

impl Manager<'_> {
    /// The key that identifies its entry.
    fn key(&self) -> (Operation, &str, &str, &str) {
        let version = match self.operation {
            Operation::Apply => "",
            Operation::Update => &self.api_version,
        };
        (self.operation, &self.name, version, &self.subresource)
    }

    /// True if the two share one entry.
    fn same(&self, other: &Manager<'_>) -> bool {
        self.key() == other.key()
    }

    /// A copy that outlives the text it was read from.
    pub fn into_owned(self) -> Manager<'static> {
        Manager {
            name: Cow::Owned(self.name.into_owned()),
            operation: self.operation,
            api_version: Cow::Owned(self.api_version.into_owned()),
            subresource: Cow::Owned(self.subresource.into_owned()),
        }
    }
}

impl fmt::Display for Manager<'_> {
    /// As conflicts name it: `"kubectl-edit" using apps/v1`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.name)?;
        if !self.subresource.is_empty() {
            write!(f, " with subresource {:?}", self.subresource)?;
        }
        match self.operation {
            Operation::Apply => Ok(()),
            Operation::Update => write!(f, " using {}", self.api_version),
        }
    }
}

/// One entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner<'a> {
    /// The manager.
    pub manager: Manager<'a>,
    /// When it last gained fields, as RFC 3339 in UTC with whole seconds. Empty if unknown.
    pub time: Cow<'a, str>,
    /// What it owns; never empty.
    pub fields: Set<'a>,
}

/// All entries of an object, at most one per manager.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Managed<'a>(Vec<Owner<'a>>);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Read<'a> {
    #[serde(borrow, default)]
    manager: Cow<'a, str>,
    operation: Operation,
    #[serde(borrow, default)]
    api_version: Cow<'a, str>,
    #[serde(borrow, default)]
    subresource: Cow<'a, str>,
    #[serde(borrow, default)]
    time: Option<Cow<'a, str>>,
    #[serde(default)]
    fields_type: Cow<'a, str>,
    #[serde(borrow, default)]
    fields_v1: Option<&'a RawValue>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Written<'s, 'a> {
    api_version: &'s str,
    fields_type: &'s str,
    fields_v1: &'s Set<'a>,
    manager: &'s str,
    operation: Operation,
    #[serde(skip_serializing_if = "str::is_empty")]
    subresource: &'s str,
    #[serde(skip_serializing_if = "str::is_empty")]
    time: &'s str,
}

impl<'a> Managed<'a> {
    /// Parses `metadata.managedFields` from any client.
    ///
    /// # Errors
    /// If it is not a list of entries, or has an invalid path.
    pub fn parse(json: &'a [u8]) -> serde_json::Result<Self> {
        let mut managed = Self::read(json, Set::parse)?;
        managed.join();
        Ok(managed)
    }

    /// Parses what [`Managed::to_json`] wrote.
    ///
    /// # Errors
    /// If the JSON has another form.
    pub fn parse_own(json: &'a [u8]) -> serde_json::Result<Self> {
        Self::read(json, Set::parse_own)
    }

    fn read(
        json: &'a [u8],
        set: fn(&'a str) -> serde_json::Result<Set<'a>>,
    ) -> serde_json::Result<Self> {
        use serde::de::Error;
        let entries: Vec<Read<'a>> = crate::internal::from_slice(json)?;
        let mut all = Vec::with_capacity(entries.len() + 1);
        for entry in entries {
            if !matches!(&*entry.fields_type, "FieldsV1" | "") {
                let why = format!("unsupported fields type: {}", entry.fields_type);
                return Err(serde_json::Error::custom(why));
            }
            let fields = match entry.fields_v1 {
                Some(raw) => set(raw.get())?,
                None => Set::default(),
            };
            let owner = Owner {
                manager: Manager {
                    name: entry.manager,
                    operation: entry.operation,
                    api_version: entry.api_version,
                    subresource: entry.subresource,
                },
                time: entry.time.unwrap_or_default(),
                fields,
            };
            if !owner.fields.is_empty() {
                all.push(owner);
            }
        }
        Ok(Managed(all))
    }

    /// Merges the entries of each manager into one.
    fn join(&mut self) {
        self.0.sort_by(|a, b| a.manager.key().cmp(&b.manager.key()));
        self.0.dedup_by(|later, earlier| {
            let same = later.manager.same(&earlier.manager);
            if same {
                earlier.fields.unite(std::mem::take(&mut later.fields));
                earlier.time = std::mem::take(&mut later.time);
            }
            same
        });
    }

    /// As JSON, in Kubernetes' order: appliers first, then by time, name, version, subresource.
    pub fn to_json(&self) -> Vec<u8> {
        let mut order: Vec<&Owner<'_>> = self.0.iter().collect();
        order.sort_by(|a, b| {
            let (x, y) = (&a.manager, &b.manager);
            let by_time = x.operation.cmp(&y.operation).then(a.time.cmp(&b.time));
            by_time
                .then(x.name.cmp(&y.name))
                .then(x.api_version.cmp(&y.api_version))
                .then(x.subresource.cmp(&y.subresource))
        });
        let entries: Vec<Written<'_, '_>> = order
            .into_iter()
            .map(|owner| Written {
                api_version: &owner.manager.api_version,
                fields_type: "FieldsV1",
                fields_v1: &owner.fields,
                manager: &owner.manager.name,
                operation: owner.manager.operation,
                subresource: &owner.manager.subresource,
                time: &owner.time,
            })
            .collect();
        // Serializing strings, lists and string-keyed maps cannot fail.
        serde_json::to_vec(&entries).unwrap_or_default()
    }

    /// The entries, in no particular order.
    pub fn owners(&self) -> &[Owner<'a>] {
        &self.0
    }

    /// True if there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether both are equal apart from their times.
    pub fn same_but_times(&self, other: &Managed<'_>) -> bool {
        let (mine, theirs) = (self.in_order(), other.in_order());
        mine.len() == theirs.len()
            && mine
                .iter()
                .zip(theirs)
                .all(|(a, b)| a.manager == b.manager && a.fields == b.fields)
    }

    fn in_order(&self) -> Vec<&Owner<'a>> {
        let mut all: Vec<&Owner<'a>> = self.0.iter().collect();
        all.sort_by(|a, b| a.manager.key().cmp(&b.manager.key()));
        all
    }

    /// Records an update by `manager`. It gains the changed fields, and all other managers lose the
    /// changed and removed ones.
    pub fn update(&mut self, diff: Diff<'a>, manager: Manager<'a>, now: &str) {
        let Diff { changed, removed } = diff;
        for owner in &mut self.0 {
            owner.fields.subtract(&changed);
            owner.fields.subtract(&removed);
        }
        let mut fields = changed;
        strip(&mut fields);
        if !fields.is_empty() {
            self.add(Owner {
                manager,
                time: Cow::Owned(now.to_owned()),
                fields,
            });
        }
        self.0.retain(|owner| !owner.fields.is_empty());
        self.cap();
    }

    /// Renames a field in every entry, for a field whose path differs between API versions. Paths
    /// are dotted, such as `spec.metrics`.
    pub fn rename(&mut self, from: &str, to: &str) {
        for owner in &mut self.0 {
            owner.fields.rename(from, to);
        }
    }

    /// The entry of a manager.
    pub(crate) fn of(&self, manager: &Manager<'_>) -> Option<&Owner<'a>> {
        self.0.iter().find(|owner| owner.manager.same(manager))
    }

    pub(crate) fn owners_mut(&mut self) -> &mut Vec<Owner<'a>> {
        &mut self.0
    }

    /// Assigns all fields of an object without entries to the `before-first-apply` manager.
    pub(crate) fn begin(&mut self, mut everything: Set<'a>, api_version: Cow<'a, str>) {
        strip(&mut everything);
        if !everything.is_empty() {
            self.0.push(Owner {
                manager: Manager {
                    name: BEFORE_FIRST_APPLY.into(),
                    operation: Operation::Update,
                    api_version,
                    subresource: "".into(),
                },
                time: Cow::Borrowed(""),
                fields: everything,
            });
        }
    }

    /// Adds to the entry of the same manager, or appends.
    fn add(&mut self, owner: Owner<'a>) {
        match self.0.iter_mut().find(|o| o.manager.same(&owner.manager)) {
            Some(mine) => {
                mine.fields.unite(owner.fields);
                mine.time = owner.time;
            }
            None => self.0.push(owner),
        }
    }

    /// Merges the oldest `Update` entries, per API version, until they are within the limit.
    fn cap(&mut self) {
        let is_update = |o: &Owner<'_>| o.manager.operation == Operation::Update;
        let mut count = self.0.iter().filter(|o| is_update(o)).count();
        if count <= UPDATERS_MAX {
            return;
        }
        let (mut updaters, rest): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.0).into_iter().partition(is_update);
        self.0 = rest;
        updaters.sort_by(|a, b| (&a.time, &a.manager.name).cmp(&(&b.time, &b.manager.name)));
        let mut first: Vec<Owner<'a>> = Vec::new();
        for owner in updaters {
            let bucket = first
                .iter_mut()
                .find(|o| o.manager.api_version == owner.manager.api_version);
            match bucket {
                Some(bucket) if count > UPDATERS_MAX => {
                    bucket.manager.name = ANCIENT.into();
                    bucket.manager.subresource = "".into();
                    bucket.time = owner.time;
                    bucket.fields.unite(owner.fields);
                    count -= 1;
                }
                _ => first.push(owner),
            }
        }
        for owner in first {
            self.add(owner);
        }
    }
}

/// Removes the fields that cannot be owned.
pub(crate) fn strip(fields: &mut Set<'_>) {
    fields.remove_field("apiVersion");
    fields.remove_field("kind");
    for (element, node) in fields.nodes_mut() {
        if matches!(element, crate::element::Element::Field(name) if name == "metadata") {
            node.member = false;
            for name in NOBODYS {
                node.below.remove_field(name);
            }
        }
    }
    fields.nodes_mut().retain(|(_, node)| !node.is_empty());
}
