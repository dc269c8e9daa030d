//! Server-side apply: merges a configuration into an object and updates its managed fields.

use std::borrow::Cow;

use crate::compare::{Diff, compare};
use crate::conflict::{Conflict, Conflicts};
use crate::last_applied;
use crate::managed::{Managed, Manager, Owner, strip};
use crate::merge::{merge, settle_nulls};
use crate::owned::{SchemaMismatch, owned};
use crate::remove::remove;
use crate::schema::Schema;
use crate::set::Set;
use crate::tree::Tree;

/// The input of an apply.
#[derive(Debug, Clone)]
pub struct Config<'a> {
    /// The configuration that the client sent.
    pub object: Tree<'a>,
    /// The field manager, whose operation is `Apply`.
    pub manager: Manager<'a>,
    /// Whether to take over fields from other managers.
    pub force: bool,
    /// The only top-level field to apply (`status` for that subresource).
    pub only: Option<&'static str>,
    /// A top-level field to ignore (`status`, if the kind has that subresource).
    pub except: Option<&'static str>,
}

/// The result of an apply.
#[derive(Debug, Clone)]
pub struct Applied<'a> {
    /// The merged object. Defaults are not applied yet.
    pub object: Tree<'a>,
    /// The new managed fields.
    pub managed: Managed<'a>,
}

/// Why nothing was applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplyError {
    /// The configuration does not match the type.
    Misfits(Vec<SchemaMismatch>),
    /// It would change fields of other managers.
    Conflicts(Conflicts),
}

/// Applies a configuration to `live`, which is `None` if the object does not exist. The manager's
/// entry always gets the time `now`. The caller detects a no-op after defaulting
/// ([`Managed::same_but_times`]).
///
/// # Errors
/// See [`ApplyError`]. With `force` there are no conflicts.
pub fn apply<'a>(
    schema: &dyn Schema,
    live: Option<&Tree<'a>>,
    mut managed: Managed<'a>,
    config: &Config<'a>,
    now: &str,
) -> Result<Applied<'a>, ApplyError> {
    let wanted = relevant(config);
    let named = owned(schema, &wanted).map_err(ApplyError::Misfits)?;
    let mut fields = named.clone();
    strip(&mut fields);
    let manager = &config.manager;
    let Some(live) = live else {
        managed.owners_mut().clear();
        replace(&mut managed, manager, fields, now);
        return Ok(Applied {
            object: wanted,
            managed,
        });
    };
    if managed.is_empty() {
        let everything = compare(schema, None, live).changed;
        managed.begin(everything, manager.api_version.clone());
    }
    let last = managed.of(manager).map(|owner| owner.fields.clone());
    let last = last.filter(|last| *last != fields);
    let mut object = merge(schema, live.clone(), &wanted);
    replace(&mut managed, manager, fields, now);
    if let Some(last) = last {
        // Include the fields that cannot be owned, so that the object's name is not removed.
        let mut all = named;
        for owner in managed.owners() {
            all.unite(owner.fields.clone());
        }
        remove(schema, &mut object, &last, &all);
    }
    settle_nulls(&mut object, &wanted);
    let diff = compare(schema, Some(live), &object);
    if !config.force {
        refuse_conflicts(schema, live, &managed, manager, &diff)?;
    }
    for owner in managed.owners_mut() {
        if owner.manager != *manager {
            owner.fields.subtract(&diff.changed);
            owner.fields.subtract(&diff.removed);
        }
    }
    managed
        .owners_mut()
        .retain(|owner| !owner.fields.is_empty());
    if manager.name == last_applied::KUBECTL {
        last_applied::refresh(&mut object, &config.object);
    }
    Ok(Applied { object, managed })
}

/// The configuration restricted by `only` and `except`.
fn relevant<'a>(config: &Config<'a>) -> Tree<'a> {
    let mut object = config.object.clone();
    if let Tree::Map(map) = &mut object {
        map.retain(|key, _| match (config.only, config.except) {
            (Some(only), _) => matches!(key, "apiVersion" | "kind") || key == only,
            (None, except) => except != Some(key),
        });
    }
    object
}

/// Sets the manager's entry to exactly these fields.
fn replace<'a>(managed: &mut Managed<'a>, manager: &Manager<'a>, fields: Set<'a>, now: &str) {
    let owner = Owner {
        manager: manager.clone(),
        time: Cow::Owned(now.to_owned()),
        fields,
    };
    let at = managed.of(manager).map(|o| o.manager.clone());
    let owners = managed.owners_mut();
    owners.retain(|o| Some(&o.manager) != at.as_ref());
    if !owner.fields.is_empty() {
        owners.push(owner);
    }
}

fn refuse_conflicts<'a>(
    schema: &dyn Schema,
    live: &Tree<'a>,
    managed: &Managed<'a>,
    manager: &Manager<'a>,
    diff: &Diff<'a>,
) -> Result<(), ApplyError> {
    let mut others = Vec::new();
    for owner in managed.owners() {
        if owner.manager != *manager {
            let fields = owner.fields.intersection(&diff.changed);
            if !fields.is_empty() {
                others.push((&owner.manager, fields));
            }
        }
    }
    if others.is_empty() {
        return Ok(());
    }
    if manager.name == last_applied::KUBECTL {
        let allowed = last_applied::untouched(schema, live);
        for (_, fields) in &mut others {
            fields.subtract(&allowed);
        }
    }
    others.sort_by_key(|(manager, _)| manager.to_string());
    let mut conflicts = Vec::new();
    for (manager, fields) in others {
        for path in fields.paths() {
            conflicts.push(Conflict {
                manager: manager.clone().into_owned(),
                path,
            });
        }
    }
    if conflicts.is_empty() {
        return Ok(());
    }
    Err(ApplyError::Conflicts(Conflicts(conflicts)))
}
