use std::sync::Arc;

use euston_api::volumes::{FINALIZER_CLAIM, FINALIZER_LOCAL_PATH, FINALIZER_VOLUME};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use serde_json::{Value, json};

use super::plan::{ClaimContext, plan};
use super::reclaim;

fn merge(into: &mut Value, from: &Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                merge(into.entry(key.clone()).or_insert(Value::Null), value);
            }
        }
        (into, from) => *into = from.clone(),
    }
}

fn object<T: serde::de::DeserializeOwned>(mut base: Value, change: &Value) -> T {
    merge(&mut base, change);
    serde_json::from_value(base).unwrap()
}

fn claim(change: &Value) -> PersistentVolumeClaim {
    let base = json!({
        "metadata": {"name": "data", "namespace": "shop", "uid": "u1", "resourceVersion": "7"},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "fast", "resources": {"requests": {"storage": "1Gi"}}},
        "status": {"phase": "Pending"},
    });
    object(base, change)
}

fn volume(change: &Value) -> PersistentVolume {
    let base = json!({
        "metadata": {"name": "pv", "resourceVersion": "5"},
        "spec": {"capacity": {"storage": "2Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "fast",
            "persistentVolumeReclaimPolicy": "Retain"},
        "status": {"phase": "Available"},
    });
    object(base, change)
}

fn class(provisioner: &str, mode: &str) -> Option<Arc<StorageClass>> {
    let class = json!({"metadata": {"name": "fast"}, "provisioner": provisioner, "volumeBindingMode": mode, "reclaimPolicy": "Delete"});
    Some(Arc::new(serde_json::from_value(class).unwrap()))
}

/// Phase and volume of the claim, what is written of the volume, and the events.
fn decided(claim_change: &Value, around: &ClaimContext) -> String {
    let claim = claim(claim_change);
    let plan = plan(&claim, around);
    let phase = plan.claim.status.as_ref().and_then(|s| s.phase.clone());
    let mut said = phase.unwrap_or_default();
    if let Some(name) = plan
        .claim
        .spec
        .as_ref()
        .and_then(|s| s.volume_name.as_ref())
    {
        said += &format!(" {name}");
    }
    if let Some(volume) = &plan.volume {
        let new = volume.metadata.resource_version.is_none();
        said += if new {
            ", new volume"
        } else {
            ", volume changed"
        };
    }
    for note in &plan.notes {
        said += &format!("; {}: {}", note.reason, note.message);
    }
    said
}

const OURS: &str = euston_api::volumes::LOCAL_PATH;
const LATER: &str = "WaitForFirstConsumer";

fn local(node: &str) -> Value {
    json!({"driver": OURS, "volumeHandle": "pv", "volumeAttributes": {"node": node}})
}

#[test]
fn a_claim_gets_what_is_there_or_is_made_for_it() {
    let check = |case: &str, claim: Value, around: ClaimContext, expect: &str| {
        assert_eq!(decided(&claim, &around), expect, "{case}");
    };
    let with = |provisioner, mode| ClaimContext {
        class: class(provisioner, mode),
        ..ClaimContext::default()
    };
    let selected =
        json!({"metadata": {"annotations": {"volume.kubernetes.io/selected-node": "n1"}}});
    let free = || vec![Arc::new(volume(&json!({})))];
    check(
        "no class",
        json!({"spec": {"storageClassName": ""}}),
        ClaimContext::default(),
        "Pending; FailedBinding: no persistent volumes available for this claim and no storage class is set",
    );
    check(
        "no such class",
        json!({}),
        ClaimContext::default(),
        "Pending; ProvisioningFailed: storageclass.storage.k8s.io \"fast\" not found",
    );
    check(
        "nobody makes volumes",
        json!({}),
        with("kubernetes.io/no-provisioner", "Immediate"),
        "Pending; ProvisioningFailed: no volume plugin matched name: kubernetes.io/no-provisioner",
    );
    check(
        "a free one",
        json!({}),
        ClaimContext {
            candidates: free(),
            ..with("x.com/y", "Immediate")
        },
        "Bound pv, volume changed",
    );
    check(
        "a free one whose node matters",
        json!({}),
        ClaimContext {
            candidates: free(),
            ..with(OURS, LATER)
        },
        "Pending; WaitForFirstConsumer: waiting for first consumer to be created before binding",
    );
    check(
        "a pod waits",
        json!({}),
        ClaimContext {
            waiting: vec!["p".into()],
            ..with(OURS, LATER)
        },
        "Pending; WaitForPodScheduled: waiting for pod p to be scheduled",
    );
    check(
        "pods wait",
        json!({}),
        ClaimContext {
            waiting: vec!["p".into(), "q".into()],
            ..with(OURS, LATER)
        },
        "Pending; WaitForPodScheduled: waiting for pods p,q to be scheduled",
    );
    check(
        "the node is chosen",
        selected.clone(),
        ClaimContext {
            node_known: true,
            ..with(OURS, LATER)
        },
        "Bound pvc-u1, new volume; ProvisioningSucceeded: Successfully provisioned volume pvc-u1",
    );
    check(
        "and gone",
        selected.clone(),
        with(OURS, LATER),
        "Pending; ProvisioningFailed: failed to get target node: nodes \"n1\" not found",
    );
    check(
        "too early",
        json!({}),
        with(OURS, "Immediate"),
        "Pending; ProvisioningFailed: failed to provision volume with StorageClass \"fast\": volumes are local to one node, and no node is selected yet; the StorageClass \"fast\" needs volumeBindingMode: WaitForFirstConsumer",
    );
    let mut many = selected;
    merge(
        &mut many,
        &json!({"spec": {"accessModes": ["ReadWriteMany"]}}),
    );
    check(
        "for many nodes",
        many,
        ClaimContext {
            node_known: true,
            ..with(OURS, LATER)
        },
        "Pending; ProvisioningFailed: failed to provision volume with StorageClass \"fast\": volumes are local to one node, so ReadWriteMany is not supported; use ReadWriteOnce or ReadWriteOncePod",
    );
    check(
        "somebody else makes them",
        json!({}),
        with("x.com/y", "Immediate"),
        "Pending; ExternalProvisioning: Waiting for a volume to be created either by the external provisioner 'x.com/y' or manually by the system administrator. If volume creation is delayed, please verify that the provisioner is running and correctly registered.",
    );
}

#[test]
fn a_claim_may_name_its_volume() {
    let check = |case: &str, change: Option<Value>, expect: &str| {
        let around = ClaimContext {
            named: change.map(|change| Arc::new(volume(&change))),
            ..ClaimContext::default()
        };
        assert_eq!(
            decided(&json!({"spec": {"volumeName": "pv"}}), &around),
            expect,
            "{case}"
        );
    };
    let of = |name: &str, uid: Value| json!({"spec": {"claimRef": {"name": name, "namespace": "shop", "uid": uid}}});
    check("free", Some(json!({})), "Bound pv, volume changed");
    check(
        "meant for it",
        Some(of("data", Value::Null)),
        "Bound pv, volume changed",
    );
    check("half bound", Some(of("data", json!("u1"))), "Bound pv");
    check(
        "another's",
        Some(of("other", json!("u2"))),
        "Pending pv; FailedBinding: volume \"pv\" already bound to a different claim.",
    );
    check(
        "too small",
        Some(json!({"spec": {"capacity": {"storage": "1Mi"}}})),
        "Pending pv; VolumeMismatch: Cannot bind to requested volume \"pv\": requested PV is too small",
    );
    check(
        "going",
        Some(json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})),
        "Pending pv; VolumeMismatch: Cannot bind to requested volume \"pv\": the volume is marked for deletion",
    );
    check(
        "nowhere",
        None,
        "Pending pv; FailedBinding: volume \"pv\" does not exist.",
    );
}

#[test]
fn a_bound_claim_keeps_its_volume_or_says_that_it_is_lost() {
    let bound = json!({
        "metadata": {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}},
        "spec": {"volumeName": "pv"},
        "status": {"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "2Gi"}},
    });
    let check = |case: &str, claim: Value, change: Option<Value>, expect: &str| {
        let mut all = bound.clone();
        merge(&mut all, &claim);
        let named = change.map(|change| Arc::new(volume(&change)));
        let around = ClaimContext {
            named,
            ..ClaimContext::default()
        };
        assert_eq!(decided(&all, &around), expect, "{case}");
    };
    let mine = json!({"spec": {"claimRef": {"name": "data", "namespace": "shop", "uid": "u1"}}});
    let mut directory = mine.clone();
    merge(&mut directory, &json!({"spec": {"csi": local("n1")}}));
    let more = json!({"spec": {"resources": {"requests": {"storage": "3Gi"}}}});
    check("as it was", json!({}), Some(mine.clone()), "Bound pv");
    check(
        "the volume forgot",
        json!({}),
        Some(json!({})),
        "Bound pv, volume changed",
    );
    check(
        "the volume is gone",
        json!({}),
        None,
        "Lost pv; ClaimLost: Bound claim has lost its PersistentVolume. Data on the volume is lost!",
    );
    check(
        "said once",
        json!({"status": {"phase": "Lost"}}),
        None,
        "Lost pv",
    );
    check(
        "the name is gone",
        json!({"spec": {"volumeName": ""}}),
        Some(mine.clone()),
        "Lost ; ClaimLost: Bound claim has lost reference to PersistentVolume. Data on the volume is lost!",
    );
    check(
        "somebody else has it",
        json!({}),
        Some(json!({"spec": {"claimRef": {"name": "x", "namespace": "shop", "uid": "u2"}}})),
        "Lost pv; ClaimMisbound: Two claims are bound to the same volume, this one is bound incorrectly",
    );
    check(
        "a directory grows",
        more.clone(),
        Some(directory),
        "Bound pv, volume changed; VolumeResizeSuccessful: Resize volume succeeded",
    );
    check(
        "others are grown by others",
        more,
        Some(mine),
        "Bound pv; ExternalExpanding: waiting for an external controller to expand this PVC",
    );
}

#[test]
fn a_claim_goes_when_no_pod_has_it() {
    let held = |change: Value, used: bool| {
        let around = ClaimContext {
            used,
            ..ClaimContext::default()
        };
        let plan = plan(&claim(&change), &around);
        plan.claim.metadata.finalizers.unwrap_or_default()
    };
    let going = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [FINALIZER_CLAIM, "x.com/y"]}});
    assert_eq!(held(json!({}), false), [FINALIZER_CLAIM]);
    assert_eq!(held(going.clone(), true), [FINALIZER_CLAIM, "x.com/y"]);
    assert_eq!(held(going, false), ["x.com/y"]);
}

#[test]
fn a_provisioned_volume_is_bound_to_its_node_and_claim() {
    let selected =
        json!({"metadata": {"annotations": {"volume.kubernetes.io/selected-node": "n1"}}});
    let around = ClaimContext {
        class: class(OURS, LATER),
        node_known: true,
        ..ClaimContext::default()
    };
    let made = serde_json::to_value(plan(&claim(&selected), &around).volume.unwrap()).unwrap();
    assert_eq!(
        made["metadata"]["labels"],
        json!({"kubernetes.io/hostname": "n1"})
    );
    assert_eq!(
        made["metadata"]["finalizers"],
        json!([FINALIZER_VOLUME, FINALIZER_LOCAL_PATH])
    );
    assert_eq!(made["spec"]["claimRef"]["uid"], "u1");
    assert_eq!(made["spec"]["persistentVolumeReclaimPolicy"], "Delete");
    assert_eq!(
        made["spec"]["csi"],
        json!({"driver": OURS, "volumeHandle": "pvc-u1", "volumeAttributes": {"node": "n1"}})
    );
    let terms = &made["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"];
    assert_eq!(
        terms[0]["matchExpressions"][0],
        json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["n1"]})
    );
}

#[test]
fn a_volume_follows_its_claim() {
    // (the volume, the claim's uid and volume, node known) -> phase, and what else happens
    let check = |case: &str, change: Value, has: Option<(&str, &str)>, node: bool, expect: &str| {
        let claim = has.map(|(uid, name)| {
            claim(&json!({"metadata": {"uid": uid}, "spec": {"volumeName": name}}))
        });
        let plan = reclaim::plan(
            &volume(&change),
            claim.as_ref(),
            node,
            Timestamp::UNIX_EPOCH,
        );
        let mut said = plan.volume.status.clone().unwrap().phase.unwrap();
        let spec = plan.volume.spec.clone().unwrap();
        match spec.claim_ref {
            None => said += " free",
            Some(reference) if reference.uid.is_none() => said += " reserved",
            Some(_) => {}
        }
        said += if plan.delete { " delete" } else { "" };
        let finalizers = plan.volume.metadata.finalizers.unwrap_or_default();
        said += &format!(" {}", finalizers.len());
        for note in plan.notes {
            said += &format!("; {}", note.reason);
        }
        assert_eq!(said, expect, "{case}");
    };
    let of = |change: Value| {
        let mut all =
            json!({"spec": {"claimRef": {"name": "data", "namespace": "shop", "uid": "u1"}}});
        merge(&mut all, &change);
        all
    };
    let policy = |policy: &str| json!({"spec": {"persistentVolumeReclaimPolicy": policy}});
    let directory = |policy: &str| {
        of(json!({"spec": {"persistentVolumeReclaimPolicy": policy, "csi": local("n1")}}))
    };
    check(
        "new",
        json!({"status": {"phase": "Pending"}}),
        None,
        true,
        "Available free 1",
    );
    check(
        "reserved",
        json!({"spec": {"claimRef": {"name": "data", "namespace": "shop"}}}),
        None,
        true,
        "Available reserved 1",
    );
    check("had", of(json!({})), Some(("u1", "pv")), true, "Bound 1");
    check(
        "about to be had",
        of(json!({})),
        Some(("u1", "")),
        true,
        "Available 1",
    );
    check("kept", of(json!({})), None, true, "Released 1");
    check(
        "a new claim of the name",
        of(json!({})),
        Some(("u2", "pv")),
        true,
        "Released 1",
    );
    check(
        "nobody can delete it",
        of(policy("Delete")),
        None,
        true,
        "Failed 1; VolumeFailedDelete",
    );
    check(
        "nor empty it",
        of(policy("Recycle")),
        None,
        true,
        "Failed 1; VolumeFailedRecycle",
    );
    let mut made = of(policy("Delete"));
    merge(
        &mut made,
        &json!({"metadata": {"annotations": {"pv.kubernetes.io/provisioned-by": "x.com/y"}}}),
    );
    check("its maker deletes it", made, None, true, "Released 1");
    check(
        "a directory is deleted",
        directory("Delete"),
        None,
        true,
        "Released delete 2",
    );
    check("or kept", directory("Retain"), None, true, "Released 2");
    check(
        "the claim took another",
        of(json!({})),
        Some(("u1", "other")),
        true,
        "Available reserved 1",
    );
    let ours =
        json!({"metadata": {"annotations": {"pv.kubernetes.io/bound-by-controller": "yes"}}});
    check(
        "which we had given it",
        of(ours),
        Some(("u1", "other")),
        true,
        "Available free 1",
    );
    let going = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [FINALIZER_VOLUME, FINALIZER_LOCAL_PATH]}});
    let mut gone = directory("Delete");
    merge(&mut gone, &going);
    check(
        "deleted in use",
        gone.clone(),
        Some(("u1", "pv")),
        true,
        "Bound 2",
    );
    check(
        "deleted after use: the node comes first",
        gone.clone(),
        None,
        true,
        "Released 1",
    );
    check(
        "unless there is none",
        gone,
        None,
        false,
        "Released 0; NodeGone",
    );
}
