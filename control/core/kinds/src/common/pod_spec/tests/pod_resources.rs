use serde_json::json;

use super::{check_spec, pod};
use crate::core::pod::PodStrategy;
use crate::testing::created;

#[test]
fn a_pod_asks_as_a_whole_for_what_its_containers_do() {
    let spec = |resources: serde_json::Value| {
        let ask = |cpu: &str| json!({"requests": {"cpu": cpu}, "limits": {"memory": "1Gi"}});
        let containers = json!([
            {"name": "a", "image": "app:v1", "resources": ask("100m")},
            {"name": "b", "image": "app:v1", "resources": ask("200m")},
        ]);
        pod(json!({"containers": containers, "resources": resources}))
    };
    for (sent, kept) in [
        (json!({}), json!({})),
        (
            json!({"limits": {"cpu": "2", "memory": "4Gi"}}),
            json!({"limits": {"cpu": "2", "memory": "4Gi"}, "requests": {"cpu": "300m", "memory": "2Gi"}}),
        ),
        (
            json!({"requests": {"cpu": "1"}}),
            json!({"requests": {"cpu": "1", "memory": "2Gi"}}),
        ),
    ] {
        let pod = serde_json::to_value(created(&PodStrategy, &spec(sent.clone()))).unwrap();
        assert_eq!(pod["spec"]["resources"], kept, "{sent}");
    }
}

#[test]
fn a_pod_has_what_its_containers_have() {
    let own = json!({"requests": {"cpu": "500m"}, "limits": {"cpu": "2"}});
    let containers = json!([{"name": "a", "image": "app:v1", "resources": own}]);
    check_spec(
        json!({"containers": containers, "resources": {"requests": {"cpu": "100m"}, "limits": {"cpu": "1"}}}),
        &[
            "spec.resources.requests[cpu]: Invalid value: \"100m\": must be greater than or equal to aggregate container requests of 500m",
            "spec.containers[0].resources.limits[cpu]: Invalid value: \"2\": must be less than or equal to pod limits of 1",
        ],
    );
    check_spec(
        json!({"resources": {"limits": {"ephemeral-storage": "1Gi"}, "claims": [{"name": "a"}]}}),
        &[
            "spec.resources.claims: Forbidden: claims cannot be set for Resources at pod-level",
            "spec.resources.limits[ephemeral-storage]: Unsupported value: \"ephemeral-storage\": supported values: \"cpu\", \"hugepages-\", \"memory\"",
        ],
    );
    check_spec(
        json!({"overhead": {"cpu": "-1"}}),
        &["spec.overhead[cpu]: Invalid value: \"-1\": must be greater than or equal to 0"],
    );
}

#[test]
fn users_of_its_own_go_with_nothing_of_the_hosts() {
    check_spec(
        json!({"hostUsers": false, "hostPID": true}),
        &["spec.hostPID: Forbidden: when `hostUsers` is false"],
    );
    check_spec(json!({"hostUsers": true, "hostPID": true}), &[]);
}
