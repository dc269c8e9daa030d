//! Serializes an application in the locked format.

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use serde_json::{Value, json};

use crate::app::{App, Component, Handler, HttpTrigger};
use crate::content::Content;

impl App {
    /// The locked application. The output is deterministic.
    pub fn to_json(&self) -> Vec<u8> {
        let redis = self.redis.iter().map(|t| {
            let config =
                json!({"component": t.component, "address": t.address, "channel": t.channel});
            json!({"id": t.id, "trigger_type": "redis", "trigger_config": config})
        });
        let mut metadata = json!({"name": self.name, "version": self.version, "triggers": {}});
        if self.base != "/" {
            metadata["triggers"]["http"] = json!({"base": self.base});
        }
        let locked = json!({
            "spin_lock_version": 0,
            "metadata": metadata,
            "variables": self.variables,
            "triggers": self.http.iter().map(http_trigger).chain(redis).collect::<Value>(),
            "components": self.components.iter().map(component).collect::<Value>(),
        });
        locked.to_string().into_bytes()
    }
}

fn http_trigger(trigger: &HttpTrigger) -> Value {
    let text = |bytes| json!(String::from_utf8_lossy(bytes));
    let mut config = match &trigger.handler {
        Handler::Component(id) => json!({"component": id}),
        Handler::Static(response) => {
            let headers = (response.headers.iter())
                .map(|(name, value)| (name.as_str(), text(value.as_bytes())));
            json!({"static_response": {
                "status_code": response.status.as_u16(),
                "headers": headers.collect::<Value>(),
                "body": text(&response.body),
            }})
        }
    };
    config["route"] = (trigger.route.as_deref()).map_or(json!({"private": true}), Value::from);
    json!({"id": trigger.id, "trigger_type": "http", "trigger_config": config})
}

fn component(component: &Component) -> Value {
    let wasm = |source| with_content(json!({"content_type": "application/wasm"}), source);
    let files = (component.files.iter())
        .map(|file| with_content(json!({"path": file.path}), &file.content));
    let dependencies = component.dependencies.iter().map(|(name, d)| {
        (
            name,
            json!({"source": wasm(&d.source), "export": d.export, "inherit": d.inherit}),
        )
    });
    json!({
        "id": component.id,
        "source": wasm(&component.source),
        "env": component.env,
        "config": component.config,
        "files": files.collect::<Value>(),
        "dependencies": dependencies.collect::<Value>(),
        "metadata": {
            "allowed_outbound_hosts": component.allowed_outbound_hosts,
            "key_value_stores": component.key_value_stores,
            "databases": component.databases,
            "ai_models": component.ai_models,
        },
    })
}

fn with_content(mut object: Value, content: &Content) -> Value {
    object["digest"] = json!(content.digest);
    if let Some(inline) = &content.inline {
        object["inline"] = json!(BASE64_STANDARD_NO_PAD.encode(inline));
    }
    object
}
