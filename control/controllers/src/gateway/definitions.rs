//! The built-in CustomResourceDefinitions of the Gateway API, with the fields, defaults and bounds of its standard channel.
//! Rules between fields are not in the schemas: the translation reports them in the status.

use euston_gateway::api::GROUP;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use serde_json::{Value, json};

use crate::builtin::MANAGED_BY;

const LABEL: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const METHODS: &str = "GET HEAD POST PUT DELETE CONNECT OPTIONS TRACE PATCH";

/// `required` is separated by spaces.
fn object(required: &str, properties: Value) -> Value {
    let mut schema = json!({"type": "object", "properties": properties});
    if !required.is_empty() {
        schema["required"] = required.split(' ').collect();
    }
    schema
}

fn with(mut schema: Value, key: &str, value: impl Into<Value>) -> Value {
    schema[key] = value.into();
    schema
}

fn or(schema: Value, default: impl Into<Value>) -> Value {
    with(schema, "default", default)
}

fn text(most: u32) -> Value {
    json!({"type": "string", "maxLength": most})
}

fn name() -> Value {
    with(text(253), "minLength", 1)
}

fn one_of(words: &str) -> Value {
    json!({"type": "string", "enum": Value::from_iter(words.split(' '))})
}

fn number(least: u32, most: u32) -> Value {
    json!({"type": "integer", "format": "int32", "minimum": least, "maximum": most})
}

fn count() -> Value {
    number(0, i32::MAX.unsigned_abs())
}

fn port() -> Value {
    number(1, 65_535)
}

fn list(most: u32, items: Value) -> Value {
    json!({"type": "array", "maxItems": most, "items": items})
}

fn keyed(key: &str, most: u32, items: Value) -> Value {
    let list = with(list(most, items), "x-kubernetes-list-type", "map");
    with(list, "x-kubernetes-list-map-keys", [key])
}

fn texts() -> Value {
    json!({"type": "object", "additionalProperties": text(4096)})
}

fn hostname(may_be_wildcard: bool) -> Value {
    let start = if may_be_wildcard { r"(\*\.)?" } else { "" };
    with(name(), "pattern", format!(r"^{start}{LABEL}(\.{LABEL})*$"))
}

/// A reference whose group and kind have these defaults, with further properties.
fn reference((group, kind): (&str, &str), more: Value) -> Value {
    let mut all = json!({"group": or(text(253), group), "kind": or(name(), kind), "name": name(), "namespace": text(63)});
    for (key, value) in more.as_object().into_iter().flatten() {
        all[key] = value.clone();
    }
    object("name", all)
}

fn whole_reference(required: &str) -> Value {
    object(
        required,
        json!({"group": text(253), "kind": name(), "name": name(), "namespace": text(63)}),
    )
}

fn conditions() -> Value {
    let condition = json!({
        "type": text(316), "status": one_of("True False Unknown"), "reason": text(1024), "message": text(32_768),
        "lastTransitionTime": {"type": "string", "format": "date-time"}, "observedGeneration": {"type": "integer", "format": "int64"},
    });
    keyed(
        "type",
        8,
        object("lastTransitionTime message reason status type", condition),
    )
}

fn namespaces(from: &str, default: &str) -> Value {
    let expression = json!({"key": {"type": "string"}, "operator": {"type": "string"}, "values": list(1024, text(63))});
    let selector = json!({"matchLabels": texts(), "matchExpressions": list(1024, object("key operator", expression))});
    let all = json!({"from": or(one_of(from), default), "selector": object("", selector)});
    or(object("", all), json!({"from": default}))
}

fn class() -> (Value, Value) {
    let spec = json!({"controllerName": name(), "description": text(64), "parametersRef": whole_reference("group kind name")});
    let features = keyed("name", 64, object("name", json!({"name": name()})));
    (
        object("controllerName", spec),
        json!({"conditions": conditions(), "supportedFeatures": features}),
    )
}

fn gateway() -> (Value, Value) {
    let addresses = list(
        16,
        object(
            "",
            json!({"type": or(name(), "IPAddress"), "value": text(253)}),
        ),
    );
    let kinds = list(
        8,
        object(
            "kind",
            json!({"group": or(text(253), GROUP), "kind": name()}),
        ),
    );
    let secret = reference(("", "Secret"), json!({}));
    let allowed = json!({"kinds": kinds, "namespaces": namespaces("All Selector Same", "Same")});
    let tls = json!({"mode": or(one_of("Terminate Passthrough"), "Terminate"), "certificateRefs": list(64, secret.clone()), "options": texts()});
    let listener = json!({
        "name": hostname(false), "hostname": hostname(true), "port": port(), "protocol": name(), "tls": object("", tls),
        "allowedRoutes": or(object("", allowed), json!({"namespaces": {"from": "Same"}})),
    });
    let spec = json!({
        "gatewayClassName": name(),
        "addresses": addresses,
        "listeners": with(keyed("name", 64, object("name port protocol", listener)), "minItems", 1),
        "allowedListeners": object("", json!({"namespaces": namespaces("All Selector Same None", "None")})),
        "infrastructure": object("", json!({"labels": texts(), "annotations": texts(), "parametersRef": whole_reference("group kind name")})),
        "tls": object("", json!({
            "backend": object("", json!({"clientCertificateRef": secret})),
            "frontend": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
        })),
    });
    let state = json!({"name": name(), "attachedRoutes": count(), "supportedKinds": kinds, "conditions": conditions()});
    let listeners = keyed("name", 64, object("name attachedRoutes conditions", state));
    let status = json!({"addresses": addresses, "conditions": conditions(), "listeners": listeners, "attachedListenerSets": count()});
    (object("gatewayClassName listeners", spec), status)
}

fn filters(is_http: bool) -> Value {
    let header = || with(text(256), "pattern", r"^[A-Za-z0-9!#$%&'*+\-.^_\x60|~]+$");
    let pairs = keyed(
        "name",
        16,
        object("name value", json!({"name": header(), "value": text(4096)})),
    );
    let headers = object(
        "",
        json!({"set": pairs, "add": pairs, "remove": list(16, text(256))}),
    );
    let fraction = object(
        "numerator",
        json!({"numerator": count(), "denominator": or(with(count(), "minimum", 1), 100)}),
    );
    let service = reference(("", "Service"), json!({"port": port()}));
    let mirror = json!({"backendRef": service, "percent": number(0, 100), "fraction": fraction});
    let types = "RequestHeaderModifier ResponseHeaderModifier RequestMirror ExtensionRef";
    let mut all = json!({
        "type": one_of(types), "requestHeaderModifier": headers, "responseHeaderModifier": headers,
        "requestMirror": object("backendRef", mirror), "extensionRef": whole_reference("group kind name"),
    });
    if is_http {
        let path = json!({"type": one_of("ReplaceFullPath ReplacePrefixMatch"), "replaceFullPath": text(1024), "replacePrefixMatch": text(1024)});
        let path = object("type", path);
        let status = json!({"type": "integer", "enum": [301, 302, 303, 307, 308], "default": 302});
        let origin = with(
            name(),
            "pattern",
            r"^(\*|https?://(\*|(\*\.)?[a-zA-Z0-9][-a-zA-Z0-9.]*)(:[0-9]{1,5})?)$",
        );
        all["type"] = one_of(&format!("{types} RequestRedirect URLRewrite CORS"));
        all["urlRewrite"] = object("", json!({"hostname": hostname(false), "path": path}));
        all["requestRedirect"] = object(
            "",
            json!({
                "scheme": one_of("http https"), "hostname": hostname(false), "port": port(), "path": path, "statusCode": status,
            }),
        );
        all["cors"] = object(
            "",
            json!({
                "allowOrigins": list(64, origin), "allowMethods": list(9, one_of(&format!("{METHODS} *"))),
                "allowHeaders": list(64, header()), "exposeHeaders": list(64, header()),
                "allowCredentials": {"type": "boolean"}, "maxAge": or(with(count(), "minimum", 1), 5),
            }),
        );
    }
    list(16, object("type", all))
}

fn route(is_http: bool) -> (Value, Value) {
    let how = || or(one_of("Exact RegularExpression"), "Exact");
    let values = keyed(
        "name",
        16,
        object(
            "name value",
            json!({"type": how(), "name": text(256), "value": text(4096)}),
        ),
    );
    let more =
        json!({"port": port(), "weight": or(number(0, 1_000_000), 1), "filters": filters(is_http)});
    let mut rule = json!({"name": hostname(false), "filters": filters(is_http), "backendRefs": list(16, reference(("", "Service"), more))});
    let rules = if is_http {
        let root = json!({"type": "PathPrefix", "value": "/"});
        let path = json!({"type": or(one_of("Exact PathPrefix RegularExpression"), "PathPrefix"), "value": or(text(1024), "/")});
        let one = json!({"path": or(object("", path), root.clone()), "headers": values, "queryParams": values, "method": one_of(METHODS)});
        let duration = with(text(32), "pattern", "^([0-9]{1,5}(h|m|s|ms)){1,4}$");
        rule["matches"] = or(list(64, object("", one)), json!([{"path": root}]));
        rule["timeouts"] = object("", json!({"request": duration, "backendRequest": duration}));
        or(
            list(16, object("", rule)),
            json!([{"matches": [{"path": root}]}]),
        )
    } else {
        let method = object(
            "",
            json!({"type": how(), "service": text(1024), "method": text(1024)}),
        );
        rule["matches"] = list(64, object("", json!({"method": method, "headers": values})));
        list(16, object("", rule))
    };
    let parent = reference(
        (GROUP, "Gateway"),
        json!({"sectionName": name(), "port": port()}),
    );
    let state = json!({"parentRef": parent, "controllerName": name(), "conditions": conditions()});
    let spec = json!({"parentRefs": list(32, parent), "hostnames": list(16, hostname(true)), "rules": rules});
    (
        object("", spec),
        json!({"parents": list(32, object("parentRef controllerName conditions", state))}),
    )
}

fn grant() -> (Value, Value) {
    let some = |required| with(list(16, whole_reference(required)), "minItems", 1);
    let spec = json!({"from": some("group kind namespace"), "to": some("group kind")});
    (object("from to", spec), Value::Null)
}

/// `names` are the kind, the plural and the short names. The first version is stored.
fn definition(
    names: &[&str],
    versions: &[&str],
    (spec, status): (Value, Value),
    columns: &[(&str, &str)],
) -> serde_json::Result<CustomResourceDefinition> {
    let columns = columns
        .iter()
        .map(|(name, path)| json!({"name": name, "type": "string", "jsonPath": path}));
    let age = json!({"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"});
    let mut properties = json!({"apiVersion": {"type": "string"}, "kind": {"type": "string"}, "metadata": {"type": "object"}, "spec": spec});
    let mut version =
        json!({"served": true, "additionalPrinterColumns": Value::from_iter(columns.chain([age]))});
    if !status.is_null() {
        properties["status"] = object("", status);
        version["subresources"] = json!({"status": {}});
    }
    version["schema"] = json!({"openAPIV3Schema": object("spec", properties)});
    let named = |name: &&str| {
        with(
            with(version.clone(), "name", *name),
            "storage",
            *name == versions[0],
        )
    };
    euston_json::from_value(&json!({
        "metadata": {
            "name": format!("{}.{GROUP}", names[1]),
            "labels": {MANAGED_BY: "euston"},
            "annotations": {
                "api-approved.kubernetes.io": "https://github.com/kubernetes-sigs/gateway-api/pull/4530",
                "gateway.networking.k8s.io/bundle-version": "v1.6.1",
                "gateway.networking.k8s.io/channel": "standard",
            },
        },
        "spec": {
            "group": GROUP,
            "scope": if names[0] == "GatewayClass" { "Cluster" } else { "Namespaced" },
            "names": {
                "kind": names[0], "plural": names[1], "singular": names[0].to_lowercase(), "shortNames": names[2..],
                "categories": ["gateway-api"],
            },
            "versions": Value::from_iter(versions.iter().map(named)),
        },
    }))
}

pub(crate) fn all() -> serde_json::Result<Vec<CustomResourceDefinition>> {
    let (both, hostnames) = (["v1", "v1beta1"], [("Hostnames", ".spec.hostnames")]);
    let of_class = [
        ("Controller", ".spec.controllerName"),
        (
            "Accepted",
            r#".status.conditions[?(@.type=="Accepted")].status"#,
        ),
    ];
    let of_gateway = [
        ("Class", ".spec.gatewayClassName"),
        ("Address", ".status.addresses[*].value"),
        (
            "Programmed",
            r#".status.conditions[?(@.type=="Programmed")].status"#,
        ),
    ];
    Ok(vec![
        definition(
            &["GatewayClass", "gatewayclasses", "gc"],
            &both,
            class(),
            &of_class,
        )?,
        definition(
            &["Gateway", "gateways", "gtw"],
            &both,
            gateway(),
            &of_gateway,
        )?,
        definition(
            &["ReferenceGrant", "referencegrants", "refgrant"],
            &["v1beta1", "v1"],
            grant(),
            &[],
        )?,
        definition(&["HTTPRoute", "httproutes"], &both, route(true), &hostnames)?,
        definition(
            &["GRPCRoute", "grpcroutes"],
            &["v1"],
            route(false),
            &hostnames,
        )?,
    ])
}
