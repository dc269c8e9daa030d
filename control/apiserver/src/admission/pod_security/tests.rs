use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};

use super::*;

fn modes(labels: &[(&str, &str)]) -> (String, usize) {
    let label = |(key, value): &(&str, &str)| {
        let key = format!("pod-security.kubernetes.io/{key}");
        (key, (*value).to_owned())
    };
    let labels: BTreeMap<_, _> = labels.iter().map(label).collect();
    let (modes, errors) = Modes::parse(Some(&labels), Modes::default());
    let text = format!("{} {} {}", modes.enforce, modes.audit, modes.warn);
    (text, errors.len())
}

#[test]
fn labels_select_the_standard_of_each_mode() {
    let check = |labels: &[(&str, &str)], expect: &str, errors| {
        let expect = expect.replace('-', "privileged:latest");
        assert_eq!(modes(labels), (expect, errors));
    };
    let (baseline, pinned) = (("enforce", "baseline"), ("enforce-version", "v1.25"));
    check(&[], "- - -", 0);
    check(&[baseline, pinned], "baseline:v1.25 - baseline:v1.25", 0);
    let latest = ("warn-version", "latest");
    check(
        &[baseline, pinned, latest],
        "baseline:v1.25 - baseline:latest",
        0,
    );
    check(
        &[baseline, ("warn", "privileged")],
        "baseline:latest - -",
        0,
    );
    check(&[("audit", "restricted")], "- restricted:latest -", 0);
    check(&[("enforce", "strict")], "restricted:latest - -", 1);
    check(&[("audit", ""), ("warn", "Baseline")], "- - -", 2);
}

#[test]
fn a_version_is_valid_only_in_its_canonical_form() {
    let mut random = StdRng::seed_from_u64(1);
    let pieces = ["v1.", "v1.", "v2.", "0", "7", "99999999999", "-", "+", "é"];
    for _ in 0..2000 {
        let count = random.random_range(0..4);
        let version: String = (0..count)
            .map(|_| *pieces.choose(&mut random).unwrap())
            .collect();
        let is_valid = version.strip_prefix("v1.").is_some_and(|x| {
            let digits = x.bytes().all(|byte| byte.is_ascii_digit());
            digits && x.parse::<i64>().is_ok() && (x == "0" || !x.starts_with('0'))
        });
        let (text, errors) = modes(&[("enforce-version", &version)]);
        let shown = if is_valid { &version } else { "latest" };
        assert!(text.starts_with(&format!("privileged:{shown} ")), "{text}");
        assert_eq!(errors, usize::from(!is_valid), "{version:?}");
    }
}

/// Evaluates a pod that meets `restricted`, after a merge patch to its spec and one to its container.
fn evaluate(level: Level, minor: i64, spec: &Value, container: &Value) -> Option<Violations> {
    let mut main = json!({"name": "a", "securityContext": {
        "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]},
    }});
    json_patch::merge(&mut main, container);
    let mut pod = json!({"containers": [main], "securityContext": {
        "runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"},
    }});
    json_patch::merge(&mut pod, spec);
    let pod: Pod = serde_json::from_value(json!({"spec": pod})).unwrap();
    let minor = Some(minor);
    Standard { level, minor }.evaluate(&pod.metadata, &pod.spec.unwrap())
}

/// The expected texts are those of kube-apiserver 1.34.
#[test]
fn each_control_has_the_message_of_kubernetes() {
    use Level::{Baseline, Restricted};
    let check = |level, spec: Value, container: Value, expect: &str| {
        let found = evaluate(level, 34, &spec, &container).unwrap();
        let found = found.describe(Standard { level, minor: None });
        assert_eq!(found.split_once("\": ").unwrap().1, expect);
    };
    let (none, context) = (|| json!({}), |value| json!({"securityContext": value}));
    let volumes = json!({"volumes": [
        {"name": "h", "hostPath": {"path": "/"}}, {"name": "n", "nfs": {}}, {"name": "e", "emptyDir": {}},
    ]});
    check(
        Baseline,
        volumes.clone(),
        none(),
        r#"hostPath volumes (volume "h")"#,
    );
    check(
        Restricted,
        volumes,
        none(),
        r#"restricted volume types (volumes "h", "n" use restricted volume types "hostPath", "nfs")"#,
    );
    check(
        Baseline,
        json!({"hostNetwork": true, "hostIPC": true}),
        json!({"ports": [{"hostPort": 80}, {"hostPort": 443}, {}], "startupProbe": {"tcpSocket": {"host": "db"}}}),
        r#"host namespaces (hostNetwork=true, hostIPC=true), hostPort (container "a" uses hostPorts 443, 80), probe or lifecycle host (container "a" uses probe or lifecycle host "db")"#,
    );
    check(
        Baseline,
        json!({"ephemeralContainers": [{"name": "e", "securityContext": {"privileged": true}}]}),
        context(json!({"privileged": true, "capabilities": {"add": ["KILL", "NET_RAW"]}})),
        r#"non-default capabilities (container "a" must not include "NET_RAW" in securityContext.capabilities.add), privileged (containers "a", "e" must not set securityContext.privileged=true)"#,
    );
    check(
        Baseline,
        context(
            json!({"appArmorProfile": {"type": "Unconfined"}, "seLinuxOptions": {"user": "u"}}),
        ),
        context(
            json!({"seLinuxOptions": {"type": "spc_t"}, "windowsOptions": {"hostProcess": true}}),
        ),
        r#"forbidden AppArmor profile (pod must not set AppArmor profile type to "Unconfined"), seLinuxOptions (pod and container "a" set forbidden securityContext.seLinuxOptions: type "spc_t"; user may not be set), hostProcess (container "a" must not set securityContext.windowsOptions.hostProcess=true)"#,
    );
    check(
        Restricted,
        context(json!({"runAsUser": 0})),
        context(json!({"runAsNonRoot": false, "seccompProfile": {"type": "Unconfined"}})),
        r#"runAsNonRoot != true (container "a" must not set securityContext.runAsNonRoot=false), runAsUser=0 (pod must not set runAsUser=0), seccompProfile (container "a" must not set securityContext.seccompProfile.type to "Unconfined")"#,
    );
    check(
        Restricted,
        context(Value::Null),
        context(Value::Null),
        r#"allowPrivilegeEscalation != false (container "a" must set securityContext.allowPrivilegeEscalation=false), unrestricted capabilities (container "a" must set securityContext.capabilities.drop=["ALL"]), runAsNonRoot != true (pod or container "a" must set securityContext.runAsNonRoot=true), seccompProfile (pod or container "a" must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost")"#,
    );
}

#[test]
fn a_pinned_version_has_the_controls_of_its_release() {
    use Level::{Baseline, Restricted};
    let context = |value| json!({"securityContext": value});
    let sysctl = |name| context(json!({"sysctls": [{"name": name}]}));
    let (none, own_users) = (json!({}), json!({"hostUsers": false}));
    let unmasked = context(json!({"procMount": "Unmasked"}));
    let keeping = context(json!({"capabilities": null}));
    let windows = json!({"os": {"name": "windows"}});
    let probe = json!({"livenessProbe": {"httpGet": {"host": "db"}}});
    let sysctls = "forbidden sysctls";
    let capabilities = "unrestricted capabilities";
    for (level, since, spec, container, before, after) in [
        (Restricted, 22, &none, &keeping, "", capabilities),
        (Restricted, 25, &windows, &keeping, capabilities, ""),
        (
            Baseline,
            32,
            &sysctl("net.ipv4.tcp_rmem"),
            &none,
            sysctls,
            "",
        ),
        (Baseline, 34, &none, &probe, "", "probe or lifecycle host"),
        (Baseline, 35, &own_users, &unmasked, "procMount", ""),
        (
            Restricted,
            35,
            &own_users,
            &unmasked,
            "procMount",
            "procMount",
        ),
    ] {
        for (minor, expect) in [(since - 1, before), (since, after)] {
            let found = evaluate(level, minor, spec, container);
            let found = found.map(|found| found.reasons()).unwrap_or_default();
            assert_eq!(found, expect, "v1.{minor} {spec} {container}");
        }
    }
}
