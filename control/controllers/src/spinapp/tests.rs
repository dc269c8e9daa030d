use super::*;

fn object(name: &str, spec: Value) -> Arc<DynamicObject> {
    serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap()
}

/// The Deployment for a spec in which every reference selects `value`.
fn deployment(spec: Value, value: Option<&str>) -> Result<Value, Problem> {
    let object = object("shop", spec);
    let app = App::of(&object);
    let references = runtime_config::references(&app).into_iter();
    let values = references.filter_map(|r| Some((r, value?.to_owned())));
    let config = runtime_config::render(&app, &values.collect())?;
    plan::deployment(&app, &Executor::select(&app, &[])?, &config, Some("ca"))
}

#[test]
fn the_container_follows_the_operators_contract() {
    let spec = json!({
        "image": "shop:v1", "enableAutoscaling": true, "components": ["a", "b"],
        "variables": [{"name": "db_url", "value": "x"}], "invocationLimits": {"memory": "1Mi"},
        "checks": {"liveness": {"httpGet": {"path": "/up"}, "periodSeconds": 3}},
    });
    let expected = json!([{
        "name": "shop", "image": "shop:v1", "command": ["/"],
        "ports": [{"name": "http-app", "containerPort": 80}],
        "env": [
            {"name": "SPIN_VARIABLE_DB_URL", "value": "x"},
            {"name": "SPIN_HTTP_LISTEN_ADDR", "value": "0.0.0.0:80"},
            {"name": "SPIN_MAX_INSTANCE_MEMORY", "value": "1048576"},
            {"name": "SPIN_COMPONENTS_TO_RETAIN", "value": "a,b"},
        ],
        "livenessProbe": {"httpGet": {"path": "/up", "port": 80}, "periodSeconds": 3},
        "volumeMounts": [{
            "name": "spin-ca", "mountPath": "/etc/ssl/certs/ca-certificates.crt",
            "subPath": "ca-certificates.crt", "readOnly": true,
        }],
    }]);
    let spec = &deployment(spec, None).unwrap()["spec"];
    assert_eq!(spec["template"]["spec"]["containers"], expected);
    assert_eq!(spec.get("replicas"), None);
}

#[test]
fn a_referenced_value_is_quoted_and_a_referenced_file_is_parsed() {
    let buckets = |config: Value, value| {
        let made = deployment(json!({"runtimeConfig": config}), Some(value)).unwrap();
        made["spec"]["template"]["metadata"]["annotations"]["euston.dev/keyvalue"].clone()
    };
    let path = json!({"name": "path", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}});
    let inline = json!({"keyValueStores": [{"name": "a", "type": "spin", "options": [path]}]});
    assert_eq!(
        buckets(inline, "\x7f\"\n[key_value_store.b]\ntype = \"spin"),
        "a,default"
    );
    assert_eq!(
        buckets(
            json!({"loadFromSecret": "s"}),
            "key_value_store.b.type = 'spin'"
        ),
        "b,default"
    );
}

#[test]
fn buckets_are_shared_with_a_warning_unless_they_are_the_applications_own() {
    let spec = json!({"runtimeConfig": {"keyValueStores": [{"name": "carts", "type": "spin"}]}});
    let planned = deployment(spec, None).unwrap();
    let shop = object(
        "shop",
        json!({"podAnnotations": {SCOPE_ANNOTATION: "application"}}),
    );
    let app = App::of(&shop);
    let warnings = |existing: &Value, mut other: Value| {
        other["metadata"]["name"] = json!("blog");
        let other: Arc<Deployment> = serde_json::from_value(other).unwrap();
        buckets::sharing(&app, (&planned, existing), || vec![other.clone()])
    };
    let other = deployment(json!({}), None).unwrap();
    let found = warnings(&Value::Null, other.clone());
    assert!(matches!(&found[..], [one] if one.contains("\"default\", this application and blog")));
    assert!(warnings(&planned, other).is_empty());

    let mut own = planned.clone();
    assert_eq!(buckets::scope(&app), Ok(Some(BucketScope::Application)));
    buckets::make_own(&app, &mut own);
    let expected = json!({"euston.dev/keyvalue": "shop.carts,shop.default", "euston.dev/keyvalue-prefix": "shop"});
    assert_eq!(own["spec"]["template"]["metadata"]["annotations"], expected);
    assert!(warnings(&Value::Null, own).is_empty());
    let wrong = object("shop", json!({"podAnnotations": {SCOPE_ANNOTATION: "own"}}));
    assert!(buckets::scope(&App::of(&wrong)).is_err());
}

#[test]
fn invalid_specs_are_problems() {
    for (spec, message) in [
        (json!({"executor": "other"}), "\"other\" not found"),
        (
            json!({"enableAutoscaling": true, "replicas": 2}),
            "exclusive",
        ),
        (json!({"invocationLimits": {"memory": "64MB"}}), "\"64MB\""),
        (
            json!({"deploymentAnnotations": {"euston.dev/scale-to-zero": "9s"}}),
            "requires enableAutoscaling",
        ),
        (
            json!({"runtimeConfig": {"loadFromSecret": "s"}}),
            "Secret \"s\"",
        ),
    ] {
        let problem = deployment(spec, None).unwrap_err();
        assert!(problem.message.contains(message), "{problem:?}");
    }
}

#[test]
fn the_default_executor_is_the_first_by_name() {
    let spec = json!({"deploymentConfig": {"installDefaultCACerts": true, "spinImage": "spin"}});
    let executors = [object("b", json!({})), object("a", spec)];
    let object = object("shop", json!({}));
    let app = App::of(&object);
    let executor = Executor::select(&app, &executors).unwrap();
    assert_eq!(executor.ca_secret(|_| true), Some("spin-ca"));
    assert_eq!(executor.ca_secret(|_| false), None);
    assert!(plan::warnings(&app, &executor)[0].contains("spinImage"));
}
