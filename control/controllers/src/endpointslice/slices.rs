//! Distributes endpoints over slices, for both selected pods and mirrored Endpoints. Does no I/O.
//!
//! Slices hold at most 100 endpoints, endpoints stay in the slice they are in, and as few slices as possible change.

use std::collections::BTreeMap;
use std::sync::Arc;

use euston_api::canary;
use euston_api::labels::ENDPOINT_SLICE_MANAGED_BY;
use euston_api::release::PRIVATE;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

/// Endpoints per slice, Kubernetes' default: a change of one pod costs one object of bounded size.
pub(super) const ENDPOINTS_MAX: usize = 100;

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) create: Vec<EndpointSlice>,
    pub(super) update: Vec<EndpointSlice>,
    pub(super) delete: Vec<EndpointSlice>,
}

impl Plan {
    /// Merges two plans that affect different slices.
    #[must_use]
    pub(super) fn and(mut self, other: Plan) -> Plan {
        self.create.extend(other.create);
        self.update.extend(other.update);
        self.delete.extend(other.delete);
        self
    }
}

/// A sortable port: name, protocol, number, application protocol.
pub(crate) type PortKey = (String, String, Option<i32>, Option<String>);
/// An endpoint's identity: its address and its pod.
pub(super) type Identity = (String, String);
/// Endpoints grouped by address type and ports. Each group has its own slices.
pub(super) type Groups = BTreeMap<(String, Vec<PortKey>), BTreeMap<Identity, Endpoint>>;

/// What all slices of a service have in common.
pub(super) struct Frame<'a> {
    /// The prefix of their names.
    pub(super) base: &'a str,
    pub(super) namespace: Option<&'a str>,
    /// Labels that name the Service and the manager. Slices of other managers are left alone.
    pub(super) labels: BTreeMap<String, String>,
    pub(super) owner: Option<OwnerReference>,
    /// The annotation [`canary::SLICE`].
    pub(super) rollout: Option<&'a str>,
    /// The annotation [`PRIVATE`].
    pub(super) private: Option<String>,
}

impl Frame<'_> {
    /// Returns whether the annotations changed.
    fn annotate(&self, meta: &mut ObjectMeta) -> bool {
        let mut is_changed = false;
        for (key, value) in [
            (canary::SLICE, self.rollout),
            (PRIVATE, self.private.as_deref()),
        ] {
            let before = meta.annotations.as_ref().and_then(|all| all.get(key));
            if before.map(String::as_str) == value {
                continue;
            }
            let annotations = meta.annotations.get_or_insert_default();
            match value {
                Some(value) => annotations.insert(key.to_owned(), value.to_owned()),
                None => annotations.remove(key),
            };
            is_changed = true;
        }
        is_changed
    }
}

/// Plans the changes that make the `existing` slices hold exactly these endpoints. If there are
/// none and `placeholder` gives an address type, one empty slice is kept.
pub(super) fn arrange(
    frame: &Frame<'_>,
    mut groups: Groups,
    existing: &[Arc<EndpointSlice>],
    placeholder: Option<String>,
) -> Plan {
    let mut plan = Plan::default();
    let manager = frame.labels.get(ENDPOINT_SLICE_MANAGED_BY);
    let ours = existing.iter().filter(|slice| {
        let labels = slice.metadata.labels.as_ref();
        labels.and_then(|labels| labels.get(ENDPOINT_SLICE_MANAGED_BY)) == manager
            && slice.metadata.deletion_timestamp.is_none()
    });
    let mut by_group: BTreeMap<(String, Vec<PortKey>), Vec<&Arc<EndpointSlice>>> = BTreeMap::new();
    for slice in ours {
        let key = (
            slice.address_type.clone(),
            port_keys(slice.ports.as_deref().unwrap_or_default()),
        );
        by_group.entry(key).or_default().push(slice);
    }
    if let Some(address_type) = placeholder.filter(|_| groups.is_empty()) {
        let kept = by_group.keys().next().cloned();
        groups.insert(
            kept.unwrap_or_else(|| (address_type, Vec::new())),
            BTreeMap::new(),
        );
    }
    for (key, endpoints) in groups {
        let slices = by_group.remove(&key).unwrap_or_default();
        fit(frame, &key, endpoints, &slices, &mut plan);
    }
    plan.delete.extend(
        by_group
            .into_values()
            .flatten()
            .map(|slice| (**slice).clone()),
    );
    plan
}

/// Fits the endpoints of one set of ports into its slices.
fn fit(
    frame: &Frame<'_>,
    key: &(String, Vec<PortKey>),
    mut endpoints: BTreeMap<Identity, Endpoint>,
    existing: &[&Arc<EndpointSlice>],
    plan: &mut Plan,
) {
    let mut slices: Vec<(EndpointSlice, bool)> = existing
        .iter()
        .map(|slice| {
            let mut slice = (***slice).clone();
            let held = slice.endpoints.take().unwrap_or_default();
            let kept: Vec<Endpoint> = held
                .iter()
                .filter_map(|endpoint| endpoints.remove(&identity(endpoint)))
                .collect();
            let mut changed = kept != held;
            slice.endpoints = Some(kept);
            if slice.metadata.labels.as_ref() != Some(&frame.labels) {
                slice.metadata.labels = Some(frame.labels.clone());
                changed = true;
            }
            changed |= frame.annotate(&mut slice.metadata);
            (slice, changed)
        })
        .collect();
    let mut rest = endpoints.into_values().peekable();
    // Fill slices that must be written anyway, then the emptiest, to touch as few as possible.
    slices.sort_by_key(|(slice, changed)| (!changed, len(slice)));
    for (slice, changed) in &mut slices {
        let held = slice.endpoints.get_or_insert_default();
        while held.len() < ENDPOINTS_MAX
            && let Some(endpoint) = rest.next()
        {
            held.push(endpoint);
            *changed = true;
        }
    }
    let (empty, filled): (Vec<_>, Vec<_>) =
        slices.into_iter().partition(|(slice, _)| len(slice) == 0);
    let mut any = !filled.is_empty();
    plan.update.extend(
        filled
            .into_iter()
            .filter(|(_, changed)| *changed)
            .map(|(slice, _)| slice),
    );
    while rest.peek().is_some() {
        let chunk: Vec<Endpoint> = rest.by_ref().take(ENDPOINTS_MAX).collect();
        any = true;
        plan.create.push(new_slice(frame, key, chunk));
    }
    let mut empty = empty.into_iter();
    if !any {
        match empty.next() {
            Some((slice, true)) => plan.update.push(slice),
            Some((_, false)) => {}
            None => plan.create.push(new_slice(frame, key, Vec::new())),
        }
    }
    plan.delete.extend(empty.map(|(slice, _)| slice));
}

fn len(slice: &EndpointSlice) -> usize {
    slice.endpoints.as_ref().map_or(0, Vec::len)
}

pub(super) fn identity(endpoint: &Endpoint) -> Identity {
    let uid = endpoint
        .target_ref
        .as_ref()
        .and_then(|target| target.uid.clone());
    (
        endpoint.addresses.first().cloned().unwrap_or_default(),
        uid.unwrap_or_default(),
    )
}

fn new_slice(
    frame: &Frame<'_>,
    (address_type, ports): &(String, Vec<PortKey>),
    endpoints: Vec<Endpoint>,
) -> EndpointSlice {
    let mut metadata = ObjectMeta {
        generate_name: Some(format!("{}-", frame.base)),
        namespace: frame.namespace.map(str::to_owned),
        labels: Some(frame.labels.clone()),
        owner_references: frame.owner.clone().map(|owner| vec![owner]),
        ..ObjectMeta::default()
    };
    frame.annotate(&mut metadata);
    EndpointSlice {
        address_type: address_type.clone(),
        metadata,
        endpoints: Some(endpoints),
        ports: Some(ports.iter().map(port_of).collect()),
    }
}

/// The sorted ports that identify a slice's group.
pub(crate) fn port_keys(ports: &[EndpointPort]) -> Vec<PortKey> {
    let mut keys: Vec<PortKey> = ports
        .iter()
        .map(|port| {
            (
                port.name.clone().unwrap_or_default(),
                port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
                port.port,
                port.app_protocol.clone(),
            )
        })
        .collect();
    keys.sort();
    keys
}

fn port_of((name, protocol, port, app_protocol): &PortKey) -> EndpointPort {
    EndpointPort {
        name: Some(name.clone()),
        protocol: Some(protocol.clone()),
        port: *port,
        app_protocol: app_protocol.clone(),
    }
}
