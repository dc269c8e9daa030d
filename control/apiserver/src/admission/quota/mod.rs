//! ResourceQuota: enforces namespace limits exactly, even with concurrent writes through several
//! servers.
//!
//! The quota's status is updated in the same transaction that creates, changes or deletes the
//! object, with a precondition on the quota's revision. Two writes therefore never use the same
//! headroom, and a failed write is never counted. After a conflict one write succeeds and the
//! others retry. Writes through one server are serialized to avoid such retries.
//!
//! Follows <https://kubernetes.io/docs/concepts/policy/resource-quotas/>, except that a deletion
//! releases its usage immediately instead of through a controller.

mod buckets;
mod measure;
mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use euston_kinds::common::pod_totals::{Amounts, add};
use euston_model::error::{ApiError, Result};
use euston_model::kind::{Names, Part};
use euston_model::managed_fields::join;
use euston_model::object::AnyObject;
use k8s_openapi::api::core::v1::{ResourceQuota, ResourceQuotaStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use tokio::sync::{Mutex, MutexGuard};

use super::plugin::{Lookup, Request};
use crate::resources::table::Table;
use crate::storage::{CompanionWrite, Entry, Limits, ResourceCache, Storage, prefix};
use measure::{ObjectUsage, count_name, is_plain, measure, plain};
use plan::{Step, charge, masked};

/// The number of lock stripes that serialize writes per namespace. Namespaces that share a stripe
/// merely wait for each other.
const TURNS: usize = 64;
/// How long a write waits for the lock before the client is told to retry. This is half of
/// Kubernetes' request timeout.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a count waits for the caches, which trail the store by less than a millisecond.
const COUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// Enforces the quotas of namespaces.
pub struct Quotas {
    quotas: Lookup<ResourceQuota>,
    storage: Arc<Storage>,
    table: Arc<Table>,
    turns: [Mutex<()>; TURNS],
}

/// The quota updates for a write. It holds the namespace's lock until dropped.
#[derive(Default)]
pub struct Charged<'a> {
    /// The quotas as they are after the write.
    pub companions: Vec<CompanionWrite>,
    _turn: Option<MutexGuard<'a, ()>>,
}

impl Quotas {
    /// Enforces the quotas in this cache on every kind in `table`.
    pub fn new(quotas: Arc<ResourceCache>, storage: Arc<Storage>, table: Arc<Table>) -> Self {
        Quotas {
            quotas: Lookup::new(quotas),
            storage,
            table,
            turns: std::array::from_fn(|_| Mutex::new(())),
        }
    }

    /// Computes the quota updates for writing `new`, or for a deletion if it is `None`.
    ///
    /// # Errors
    /// 403 if a quota is exceeded; 429 if the lock times out; store errors.
    pub async fn charge(
        &self,
        request: &Request<'_>,
        new: Option<&dyn AnyObject>,
    ) -> Result<Charged<'_>> {
        let names = &request.resource.kind.names;
        let Some(object) = new.or(request.old) else {
            return Ok(Charged::default());
        };
        let namespace = object.meta().namespace.as_deref().unwrap_or_default();
        if !names.namespaced || self.quotas.cache().within(namespace).is_empty() {
            return Ok(Charged::default());
        }
        let step = Step {
            old: request.old.map(|old| measure(names, old)),
            new: new.map(|new| measure(names, new)),
            may_be_refused: request.part == Part::Main && new.is_some(),
        };
        if step.old == step.new {
            return Ok(Charged::default());
        }
        let refused = |why: String| request.forbidden(object, &why);
        let touched = |quotas: &[(Arc<Entry>, Arc<ResourceQuota>)]| {
            charge(&step, quotas.iter().map(|(_, quota)| &**quota)).map_err(refused)
        };
        if touched(&self.quotas.within(namespace))?.is_empty() {
            return Ok(Charged::default());
        }
        let turn = self.turn(namespace).await?;
        // Catch up with the writes of the previous lock holder.
        self.storage.fresh().await?;
        let quotas = self.quotas.within(namespace);
        // A quota may count itself. Its deletion leaves no status to update, and a transaction writes each key once.
        let is_quota = Arc::ptr_eq(request.resource.cache, self.quotas.cache());
        let is_itself =
            |quota: &ResourceQuota| is_quota && quota.metadata.name == object.meta().name;
        let companions = touched(&quotas)?
            .into_iter()
            .filter(|(place, _)| !is_itself(&quotas[*place].1))
            .map(|(place, used)| {
                let (entry, quota) = &quotas[place];
                self.charged(entry, (**quota).clone(), used)
            })
            .collect::<Result<_>>()?;
        Ok(Charged {
            companions,
            _turn: Some(turn),
        })
    }

    async fn turn(&self, namespace: &str) -> Result<MutexGuard<'_, ()>> {
        let mut hasher = DefaultHasher::new();
        namespace.hash(&mut hasher);
        let place = hasher.finish() as usize % TURNS;
        let turn = self.turns[place].lock();
        tokio::time::timeout(TURN_TIMEOUT, turn).await.map_err(|_| {
            ApiError::too_many_requests(format!(
                "too many writes are waiting for the quotas of namespace {namespace:?}"
            ))
        })
    }

    fn charged(
        &self,
        entry: &Entry,
        mut quota: ResourceQuota,
        used: BTreeMap<String, ApiQuantity>,
    ) -> Result<CompanionWrite> {
        quota.status.get_or_insert_default().used = Some(used);
        // Keep `managedFields` unchanged: no field manager has applied the usage.
        let lean = euston_json::to_vec(&quota).map_err(ApiError::internal)?;
        let value = join(lean, entry.parts().owners);
        Ok(CompanionWrite {
            key: format!(
                "{}{}",
                prefix(self.quotas.cache().kind()),
                entry.key.as_str()
            ),
            revision: entry.revision,
            value: value.into(),
        })
    }

    /// Computes a quota's status from its spec and the existing objects. `at` is its stored
    /// revision, or 0 if it is new.
    ///
    /// The first status may miss a write that had not seen the new quota yet. Periodic maintenance
    /// recounts it.
    ///
    /// # Errors
    /// 504 if the caches lag for too long.
    pub async fn settle(&self, object: &mut dyn AnyObject, at: u64) -> Result<()> {
        let Some(quota) = object.as_any_mut().downcast_mut::<ResourceQuota>() else {
            return Ok(());
        };
        // All caches must include the objects that were written together with the quota.
        self.storage.wait_for(at, COUNT_TIMEOUT).await?;
        self.count(quota, at == 0);
        if buckets::bounded(quota) {
            let namespace = quota.metadata.namespace.as_deref();
            let ledgers = self.storage.key_value().ledgers(namespace).await?;
            let ledger = ledgers.into_iter().next().unwrap_or_default().1;
            if let Some(used) = quota.status.as_mut().and_then(|s| s.used.as_mut()) {
                buckets::report(used, &ledger);
            }
        }
        Ok(())
    }

    /// The limits on a namespace's key-value buckets.
    pub fn limits_of_buckets(&self, namespace: &str) -> Limits {
        let quotas = self.quotas.within(namespace);
        buckets::limits(quotas.iter().map(|(_, quota)| &**quota))
    }

    fn count(&self, quota: &mut ResourceQuota, is_new: bool) {
        let default = Default::default();
        let spec = quota.spec.as_ref().unwrap_or(&default);
        let hard = spec.hard.clone().unwrap_or_default();
        let namespace = quota.metadata.namespace.as_deref().unwrap_or_default();
        let mut usage = Amounts::new();
        let mut counted = BTreeSet::new();
        for row in self.table.now().iter() {
            let (cache, names) = (&row.cache, &row.kind.names);
            // Count a kind with several served versions only once.
            if names.namespaced && counted.insert((names.group.clone(), names.plural.clone())) {
                let bounds = |name: &String| hard.contains_key(name);
                let taken = if is_plain(names) {
                    let one = plain(names);
                    if one.keys().any(bounds) && ObjectUsage::default().is_within(spec) {
                        let itself = is_new && Arc::ptr_eq(cache, self.quotas.cache());
                        let count = cache.within(namespace).len() + usize::from(itself);
                        std::iter::repeat_n(one, count).collect()
                    } else {
                        Vec::new()
                    }
                } else if hard.keys().any(|name| is_about(names, name)) {
                    let entries = cache.within(namespace);
                    let measured = entries.iter().filter_map(|entry| {
                        let object = cache.kind().rules.decode_stored(&entry.value).ok()?;
                        Some(measure(names, object.as_ref()))
                    });
                    let within = measured.filter(|m| m.is_within(spec));
                    within.map(|m| m.usage).collect()
                } else {
                    Vec::new()
                };
                for one in &taken {
                    add(&mut usage, one);
                }
            }
        }
        quota.status = Some(ResourceQuotaStatus {
            used: Some(masked(&usage, &hard)),
            hard: Some(hard),
        });
    }
}

/// Whether objects of this kind can use the quota resource named `bounded`.
fn is_about(names: &Names, bounded: &str) -> bool {
    match bounded.strip_prefix("count/") {
        Some(_) => bounded == count_name(names),
        None if measure::has_backlog(names) => bounded == euston_knative::eventing::QUOTA_BYTES,
        None => match names.plural.as_str() {
            "databases" => bounded == euston_data::names::QUOTA_BYTES,
            "services" => bounded.starts_with("services"),
            "persistentvolumeclaims" => {
                bounded.contains("persistentvolumeclaims") || bounded.contains("requests.storage")
            }
            _ => !bounded.starts_with("services"),
        },
    }
}
