//! `euston image inspect`: describes a file, or an image of the cluster's registry or another.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use euston_client::Api;
use euston_images::{Bundle, Digest, Keyring, Layout, Puller, Reference};
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;

use super::check::SpinReport;
use super::docker_login;
use super::report::{Compiled, Guest, Report, Start};
use super::source::{self, Source};

/// The time limit for listing nodes, which only add optional details about an image.
const NODES_TIMEOUT: Duration = Duration::from_secs(3);

/// The path that `name` means, if it looks like a path and exists.
pub(super) fn file(name: &str) -> Option<PathBuf> {
    let path = Path::new(name);
    let looks = name.starts_with(['.', '/', '~'])
        || [".wasm", ".toml", "/"]
            .iter()
            .any(|end| name.ends_with(end));
    (looks && path.exists()).then(|| path.to_owned())
}

/// Reads a Wasm binary or a Spin project.
///
/// # Errors
/// When it cannot be read or is malformed.
pub(super) async fn of_file(path: &Path) -> anyhow::Result<Report> {
    let reference = path.display().to_string();
    let read = async {
        if source::is_spin_project(path)
            && let Source {
                package,
                verdict,
                spin: Some(spin),
                ..
            } = Source::load(path).await?
        {
            return anyhow::Ok((package.digest(), Guest::of_spin(verdict, spin)));
        }
        let wasm = source::read(path).await?;
        Ok((Digest::of(&wasm), Guest::of_wasm(&wasm)?))
    };
    let (digest, guest) = read
        .await
        .with_context(|| format!("cannot inspect {reference}"))?;
    Ok(Report {
        reference,
        digest,
        layout: None,
        compiled: None,
        created: None,
        start: None,
        guest,
    })
}

/// Reads an image from any registry. External registries get the credentials of `docker login`.
///
/// # Errors
/// When the image does not exist or cannot be read.
pub(super) async fn of_image(
    reference: &Reference,
    cluster: Option<kube::Client>,
) -> anyhow::Result<Report> {
    let puller = Puller::new(cluster.clone(), Vec::new());
    let keyring = match &reference.host {
        Some(host) => docker_login::keyring(host).await,
        None => Keyring::default(),
    };
    let opened = puller.find("inspect image", reference, &keyring).await?;
    let (found, dir) = (opened.found, tempfile::tempdir()?);
    let bundle = found.unpack(dir.path()).await?;
    let config = bundle.config().clone();
    let mut report = Report {
        reference: reference.to_string(),
        digest: found.digest(),
        layout: Some(bundle.spin().map_or(found.layout(), |_| Layout::Spin)),
        compiled: None,
        created: found.created().map(str::to_owned),
        start: Some(Start {
            entrypoint: config.entrypoint,
            cmd: config.cmd,
            env: config.env,
            working_dir: config.working_dir,
            programs: bundle.programs(),
        }),
        guest: guest(&bundle).with_context(|| format!("cannot inspect image {reference}"))?,
    };
    if let Some(client) = cluster {
        let id = format!("{}@{}", reference.repository(), report.digest);
        report.compiled = compiled(client, &id, bundle.bytes()).await;
    }
    Ok(report)
}

fn guest(bundle: &Bundle) -> anyhow::Result<Guest> {
    if let Some(spin) = bundle.spin() {
        let report = SpinReport::new(spin.app(), |source| spin.read_wasm(source));
        return Ok(Guest::of_spin(report.verdict(), report));
    }
    if bundle.is_only_site() {
        return Ok(Guest::of_site());
    }
    match bundle.default_program() {
        Ok(file) => Ok(Guest::of_wasm(&std::fs::read(file)?)?),
        Err(error) if bundle.programs().is_empty() => Err(error.into()),
        Err(error) => Ok(Guest::missing(format!(
            "{error}; set the container's command to one of its programs"
        ))),
    }
}

/// The size of an image's compiled code. Nodes report the disk usage of their largest images,
/// including that code, in `status.images`.
async fn compiled(client: kube::Client, id: &str, size: u64) -> Option<Compiled> {
    let nodes: Api<Node> = Api::all(client);
    let list = ListParams::default();
    let nodes = tokio::time::timeout(NODES_TIMEOUT, nodes.list(&list)).await;
    compiled_on(nodes.ok()?.ok()?.items, id, size)
}

fn compiled_on(nodes: Vec<Node>, id: &str, size: u64) -> Option<Compiled> {
    let mut found = Compiled {
        bytes: 0,
        nodes: Vec::new(),
    };
    for node in nodes {
        let images = node.status.and_then(|status| status.images);
        let image = images.into_iter().flatten().find(|image| {
            let mut names = image.names.iter().flatten();
            names.any(|name| name == id)
        });
        let taken = image.and_then(|image| u64::try_from(image.size_bytes?).ok());
        // If it equals the program's size, the image was not compiled or its code was removed.
        if let Some(bytes) = taken.and_then(|taken| taken.checked_sub(size))
            && bytes > 0
        {
            found.bytes = found.bytes.max(bytes);
            found.nodes.extend(node.metadata.name);
        }
    }
    (!found.nodes.is_empty()).then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::output;
    use serde_json::json;

    #[tokio::test]
    async fn a_file_is_described_in_words() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("app.wasm");
        let wasm = [
            &b"\0asm\x01\0\0\0"[..],
            // type section: one () -> ()
            &[1, 4, 1, 0x60, 0, 0],
            // import section: env.f, a function of type 0
            &[2, 9, 1, 3, b'e', b'n', b'v', 1, b'f', 0, 0],
            // export section: _start = function 0
            &[7, 10, 1, 6, b'_', b's', b't', b'a', b'r', b't', 0, 0],
        ];
        std::fs::write(&path, wasm.concat()).unwrap();
        let name = path.to_str().unwrap();
        let text = of_file(&file(name).unwrap()).await.unwrap().text();
        for expect in [
            "World:     wasi_snapshot_preview1 command\n",
            "Size:      37 B\n",
            "Runnable:  no\nIt cannot run:\n",
            "It can:\n  <none>\n",
            "Imports outside WASI:\n  env.f\n",
            "Exports:\n  _start\n",
        ] {
            assert!(text.contains(expect), "{text}");
        }
        assert_eq!(file("app:v1"), None);
        assert_eq!(file("none.wasm"), None);
        std::fs::write(&path, "#!/bin/sh").unwrap();
        let error = output::sentence(&of_file(&path).await.err().unwrap());
        assert!(error.contains("a script, not a Wasm binary"), "{error}");
    }

    #[test]
    fn nodes_tell_how_large_the_code_is() {
        let node = |name: &str, images: serde_json::Value| -> Node {
            let node = json!({"metadata": {"name": name}, "status": {"images": images}});
            serde_json::from_value(node).unwrap()
        };
        let image = |name: &str, bytes: u64| json!({"names": [name, "other"], "sizeBytes": bytes});
        let nodes = vec![
            node("a", json!([image("x@1", 5000), image("app@1", 1500)])),
            node("b", json!([image("app@1", 100)])),
            node("c", json!([])),
        ];
        let found = compiled_on(nodes.clone(), "app@1", 100).unwrap();
        assert_eq!((found.bytes, found.nodes), (1400, vec!["a".to_owned()]));
        assert!(compiled_on(nodes, "app@2", 100).is_none());
    }
}
