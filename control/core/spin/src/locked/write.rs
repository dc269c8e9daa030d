//! Serializes an application in the locked format.

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use serde_json::{Value, json};

use super::MIDDLEWARE;
use crate::app::{App, Component, Dependency};
use crate::content::Content;

impl App {
    /// The locked application. The output is deterministic.
    pub fn to_json(&self) -> Vec<u8> {
        let triggers = self.triggers().into_iter().map(
            |t| json!({"id": t.id(), "trigger_type": t.kind().name, "trigger_config": t.config()}),
        );
        let mut metadata = json!({"name": self.name, "version": self.version, "triggers": {}});
        if self.base != "/" {
            metadata["triggers"]["http"] = json!({"base": self.base});
        }
        if let Some(trigger) = self.mqtt.first() {
            metadata["triggers"]["mqtt"] = json!(trigger.broker);
        }
        let mut locked = json!({
            "spin_lock_version": 0,
            "metadata": metadata,
            "variables": self.variables,
            "triggers": triggers.collect::<Value>(),
            "components": self.components.iter().map(component).collect::<Value>(),
        });
        // A host without middleware must reject the application.
        if self.components.iter().any(|c| !c.middleware.is_empty()) {
            locked["spin_lock_version"] = json!(1);
            locked["must_understand"] = json!(["component_host_requirements"]);
        }
        locked.to_string().into_bytes()
    }
}

fn component(component: &Component) -> Value {
    let wasm = |source: &Content| with_content(json!({"content_type": "application/wasm"}), source);
    let files = (component.files.iter())
        .map(|file| with_content(json!({"path": file.path}), &file.content));
    let part = |d: &Dependency| json!({"source": wasm(&d.source), "export": d.export, "inherit": d.inherit});
    let dependencies = (component.dependencies.iter()).map(|(name, d)| (name, part(d)));
    let mut locked = json!({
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
    });
    if !component.middleware.is_empty() {
        let middleware: Value = component.middleware.iter().map(part).collect();
        locked["trigger_dependencies"] = json!({MIDDLEWARE: middleware});
        locked["host_requirements"] = json!({MIDDLEWARE: "required"});
        locked["metadata"]["resolve-trigger-dependencies-using"] = json!("http");
    }
    locked
}

fn with_content(mut object: Value, content: &Content) -> Value {
    object["digest"] = json!(content.digest);
    if let Some(inline) = &content.inline {
        object["inline"] = json!(BASE64_STANDARD_NO_PAD.encode(inline));
    }
    object
}
