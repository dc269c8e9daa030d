//! Updates `managedFields` on every write. The logic is in `euston-fields`.

use std::borrow::Cow;

use euston_fields::{Managed, Manager, Operation, compare_objects};
use euston_model::error::{ApiError, Result};
use euston_model::kind::{Kind, Part, Subresource};
use euston_model::managed_fields::Parts;
use euston_model::options::WriteOptions;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};

use crate::resources::metadata;

/// The `managedFields` that a client sent.
pub(super) enum RequestedFields {
    /// Absent: keep the stored entries.
    Nothing,
    /// Clear all entries.
    Reset,
    /// Replace the entries with this JSON.
    Entries(Vec<u8>),
}

/// The new `managedFields` of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Owners {
    /// The stored entries are kept.
    Unchanged,
    /// The new entries as JSON, or `None` if there are none.
    New(Option<Vec<u8>>),
}

impl Owners {
    fn of(managed: &Managed<'_>) -> Self {
        Owners::New((!managed.is_empty()).then(|| managed.to_json()))
    }

    /// The entries to store, given the `old` ones.
    pub(super) fn or<'a>(&'a self, old: Option<&'a [u8]>) -> Option<&'a [u8]> {
        match self {
            Owners::Unchanged => old,
            Owners::New(json) => json.as_deref(),
        }
    }
}

/// Takes `managedFields` out of a client's object. An empty list, or a single empty entry, resets
/// them
/// (<https://kubernetes.io/docs/reference/using-api/server-side-apply/#clearing-managedfields>).
pub(super) fn asked(meta: &mut ObjectMeta) -> Result<RequestedFields> {
    let Some(entries) = meta.managed_fields.take() else {
        return Ok(RequestedFields::Nothing);
    };
    match &entries[..] {
        [] => Ok(RequestedFields::Reset),
        [one] if *one == ManagedFieldsEntry::default() => Ok(RequestedFields::Reset),
        all => Ok(RequestedFields::Entries(
            serde_json::to_vec(all).map_err(ApiError::internal)?,
        )),
    }
}

/// The `subresource` value for the write's entry.
pub(super) fn through(part: Part, options: &WriteOptions) -> &'static str {
    match part {
        Part::Status => Subresource::Status.name(),
        Part::Of(subresource) => subresource.name(),
        Part::Main | Part::Computed => options.subresource,
    }
}

/// The current time in the format of an entry.
pub(super) fn now() -> String {
    metadata::now().0.to_string()
}

/// The stored entries.
pub(super) fn read<'a>(kind: &Kind, owners: Option<&'a [u8]>) -> Managed<'a> {
    let Some(json) = owners else {
        return Managed::default();
    };
    Managed::parse_own(json).unwrap_or_else(|error| {
        // Only another server version could have stored this. The object itself is intact.
        tracing::error!(kind = %kind.names.kind, %error, "stored managedFields cannot be read");
        Managed::default()
    })
}

/// The `managedFields` after a write other than an apply. `old` is `None` on creation, and `new` is
/// the object without `managedFields`. `sent` is its state before admission and the strategy, whose changes the client
/// does not own.
pub(super) fn written(
    kind: &Kind,
    part: Part,
    options: &WriteOptions,
    old: Option<&Parts<'_>>,
    new: &[u8],
    sent: Option<&[u8]>,
    asked: &RequestedFields,
) -> Result<Owners> {
    let same = old.is_some_and(|old| old.lean == new);
    let subresource = through(part, options);
    // A subresource cannot set `managedFields`.
    let asked = if subresource.is_empty() {
        asked
    } else {
        &RequestedFields::Nothing
    };
    // Nothing changed, or the write has no field manager.
    if (same || options.manager.is_none()) && matches!(asked, RequestedFields::Nothing) {
        return Ok(Owners::Unchanged);
    }
    let manager = options.manager.as_deref().map(|name| Manager {
        name: Cow::Borrowed(name),
        operation: Operation::Update,
        api_version: Cow::Owned(kind.owned_in()),
        subresource: Cow::Borrowed(subresource),
    });
    if let (None, Some(manager), RequestedFields::Nothing) = (old, &manager, asked) {
        // The server sets the status, so the client does not own it.
        let but = has_status(kind).then_some("status");
        let schema = kind.rules.type_schema();
        let owners = kind.beginnings.owners(schema, new, but, manager, &now());
        return Ok(Owners::New(owners.map_err(ApiError::internal)?));
    }
    let live = old.and_then(|old| old.owners);
    let mut managed = match asked {
        RequestedFields::Nothing => read(kind, live),
        RequestedFields::Reset => Managed::default(),
        // Ignore invalid or empty entries, so that an unaware client cannot clear them by accident.
        RequestedFields::Entries(json) => match Managed::parse(json) {
            Ok(managed) if !managed.is_empty() => managed,
            _ => read(kind, live),
        },
    };
    if let Some(manager) = manager.filter(|_| !same) {
        let schema = kind.rules.type_schema();
        let old_json = old.map(|old| &*old.lean);
        let mut diff = compare_objects(schema, old_json, new).map_err(ApiError::internal)?;
        if let Some(sent) = sent.filter(|sent| *sent != new) {
            let requested = compare_objects(schema, old_json, sent).map_err(ApiError::internal)?;
            diff.changed = diff.changed.intersection(&requested.changed);
        }
        if old.is_none() && has_status(kind) {
            // The server sets the status, so the client does not own it.
            diff.changed.remove_field("status");
        }
        managed.update(diff, manager, &now());
    }
    if same && managed.same_but_times(&read(kind, live)) {
        return Ok(Owners::Unchanged);
    }
    Ok(Owners::of(&managed))
}

/// The `managedFields` after an apply: `json`, unless only timestamps changed.
pub(super) fn applied(kind: &Kind, old: &Parts<'_>, new: &[u8], json: Vec<u8>) -> Owners {
    let same = old.lean == new && {
        let before = read(kind, old.owners);
        read(kind, Some(&json)).same_but_times(&before)
    };
    if same {
        Owners::Unchanged
    } else {
        Owners::New(Some(json).filter(|json| json != b"[]"))
    }
}

/// Whether the kind has a status subresource.
pub(super) fn has_status(kind: &Kind) -> bool {
    kind.subresources.contains(&Subresource::Status)
}
