//! From the bytes of a manifest to the objects to apply. No I/O.

use anyhow::{Context, anyhow, ensure};
use euston_api::labels::LAST_APPLIED;
use kube::core::{GroupVersionKind, TypeMeta};
use serde_json::Value;

/// Metadata that an exported object has from its former cluster.
const SERVER_METADATA: [&str; 6] = [
    "creationTimestamp",
    "generation",
    "managedFields",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// An object of a manifest.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    pub(super) kind: GroupVersionKind,
    pub(super) namespace: Option<String>,
    pub(super) name: String,
    /// Untyped, so that the server sees misspelt fields. Its `metadata` is an object.
    pub(super) content: Value,
    /// `FILE, document 2`
    pub(super) origin: String,
}

/// The objects of a file, with lists replaced by their items.
pub(super) fn parse(
    bytes: &[u8],
    file: &str,
    warn: &mut dyn FnMut(String),
) -> anyhow::Result<Vec<Object>> {
    let manifest = euston_types::manifest::read(bytes).map_err(|e| anyhow!("{file}, {e}"))?;
    if let Some(line) = manifest.invalid_line {
        warn(format!(
            "{file}, line {line}: bytes that are not UTF-8 are read as U+FFFD"
        ));
    }
    let mut objects = Vec::new();
    for (document, number) in manifest.documents.into_iter().zip(1..) {
        let origin = format!("{file}, document {number}");
        for duplicate in document.duplicates {
            warn(format!("{origin}: {duplicate}; the last value applies"));
        }
        if !document.value.is_null() {
            flatten(document.value, origin, &mut objects)?;
        }
    }
    Ok(objects)
}

fn flatten(mut value: Value, origin: String, objects: &mut Vec<Object>) -> anyhow::Result<()> {
    let text = |field: &str| {
        let text = value[field].as_str().filter(|text| !text.is_empty());
        text.map(str::to_owned).with_context(|| {
            format!("{origin} is not a Kubernetes object: apiVersion and kind are needed")
        })
    };
    let (api_version, kind) = (text("apiVersion")?, text("kind")?);
    let item_kind = kind.strip_suffix("List");
    let (Some(item_kind), Some(Value::Array(items))) = (item_kind, value.get_mut("items")) else {
        objects.push(object(value, &TypeMeta { api_version, kind }, origin)?);
        return Ok(());
    };
    for (mut item, number) in std::mem::take(items).into_iter().zip(1..) {
        // The items of a typed list, such as PodList, may omit their type.
        if let Some(item) = item.as_object_mut() {
            item.entry("apiVersion")
                .or_insert(api_version.as_str().into());
            item.entry("kind").or_insert(item_kind.into());
        }
        flatten(item, format!("{origin}, item {number}"), objects)?;
    }
    Ok(())
}

fn object(mut content: Value, types: &TypeMeta, origin: String) -> anyhow::Result<Object> {
    let kind = GroupVersionKind::try_from(types).with_context(|| {
        format!(
            "{origin} has the invalid apiVersion {:?}",
            types.api_version
        )
    })?;
    let text = |field: &str| {
        let value = &content["metadata"][field];
        ensure!(
            value.is_null() || value.is_string(),
            "{origin}: metadata.{field} is {value}, but must be a string; quote it"
        );
        Ok(value
            .as_str()
            .filter(|text| !text.is_empty())
            .map(str::to_owned))
    };
    let namespace = text("namespace")?;
    let name = text("name")?
        .with_context(|| format!("{origin} has no metadata.name, which applying requires"))?;
    if let Some(metadata) = content["metadata"].as_object_mut() {
        metadata.retain(|field, _| !SERVER_METADATA.contains(&field.as_str()));
        let annotations = metadata.get_mut("annotations");
        if let Some(Value::Object(annotations)) = annotations {
            annotations.remove(LAST_APPLIED);
        } else {
            ensure!(
                annotations.is_none_or(|value| value.is_null()),
                "{origin}: metadata.annotations must be a mapping"
            );
        }
    }
    Ok(Object {
        kind,
        namespace,
        name,
        content,
        origin,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const POD: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\n";

    /// The warnings, followed by the objects or the error.
    fn outcome(text: &[u8]) -> Vec<String> {
        let mut lines = Vec::new();
        match parse(text, "f", &mut |warning| lines.push(warning)) {
            Ok(objects) => {
                let line = |o: &Object| format!("{}: {} {}", o.origin, o.kind.kind, o.name);
                lines.extend(objects.iter().map(line));
            }
            Err(error) => lines.push(error.to_string()),
        }
        lines
    }

    #[test]
    fn documents_and_lists_are_split_into_objects() {
        let text = format!(
            "{POD}---\n# empty\n---\n{}\n---\n{}\n---\n{}",
            "{apiVersion: v1, kind: List, items: [{apiVersion: v1, kind: Service, metadata: {name: b}}]}",
            "{apiVersion: v1, kind: SecretList, items: [{metadata: {name: c}}]}",
            "{apiVersion: a.b/v1, kind: AllowList, metadata: {name: d}}",
        );
        let expect = [
            "f, document 1: Pod a",
            "f, document 3, item 1: Service b",
            "f, document 4, item 1: Secret c",
            "f, document 5: AllowList d",
        ];
        assert_eq!(outcome(text.as_bytes()), expect);
    }

    #[test]
    fn errors_and_warnings_name_the_file_and_the_position() {
        let pod = |from, to| POD.replace(from, to).into_bytes();
        for (text, expect) in [
            (b"a: [".to_vec(), "f, document 1 is not valid YAML"),
            (b"- 1".to_vec(), "f, document 1 is not a Kubernetes object"),
            (
                pod("kind", "sort"),
                "f, document 1 is not a Kubernetes object",
            ),
            (
                pod("name", "generateName"),
                "f, document 1 has no metadata.name",
            ),
            (pod("{name: a}", "a"), "f, document 1 has no metadata.name"),
            (pod("a}", "no}"), "f, document 1: metadata.name is false"),
            (
                pod("}", ", annotations: [a]}"),
                "f, document 1: metadata.annotations",
            ),
            (
                pod("}", ", name: b}"),
                "f, document 1: line 3: key \"name\"",
            ),
            (b"\n# \xe9".to_vec(), "f, line 2: bytes that are not UTF-8"),
        ] {
            let lines = outcome(&text);
            assert!(lines[0].starts_with(expect), "{lines:?}");
        }
    }
}
