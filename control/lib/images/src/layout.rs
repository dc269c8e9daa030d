//! Manifests and indexes, and which of their layers hold the program. No I/O.
//!
//! Layouts: <https://tag-runtime.cncf.io/wgs/wasm/deliverables/wasm-oci-artifact/>, the older
//! `vnd.wasm.config.v1` of wasm-to-oci, Spin's application layers, and file systems for runwasi
//! (`docker buildx build --platform wasi/wasm`).

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Digest;
use crate::config::{RunConfig, null_as_default};

pub(crate) const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(crate) const INDEX: &str = "application/vnd.oci.image.index.v1+json";
pub(crate) const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
pub(crate) const DOCKER_LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";

pub(crate) const WASM_CONFIG: &str = "application/vnd.wasm.config.v0+json";
const LEGACY_CONFIG: &str = "application/vnd.wasm.config.v1+json";
pub(crate) const IMAGE_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
pub(crate) const SPIN_CONFIG: &str = "application/vnd.fermyon.spin.application.v1+config";
pub(crate) const WASM_LAYER: &str = "application/wasm";
pub(crate) const CONTENT_LAYER: &str = "application/vnd.wasm.content.layer.v1+wasm";
pub(crate) const TAR_LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

/// The annotation with the file name of an artifact's layer.
pub(crate) const TITLE: &str = "org.opencontainers.image.title";
/// The annotation with the time of creation, RFC 3339.
pub(crate) const CREATED: &str = "org.opencontainers.image.created";
/// The annotation, with the value `true`, of a manifest that is removed once it is untagged and unused.
pub(crate) const AUTO_PRUNE: &str = "euston.dev/auto-prune";
/// Set by `oras push` on the archive of a directory.
const ORAS_UNPACK: &str = "io.deis.oras.content.unpack";
/// Set by BuildKit on index entries that are attestations.
const REFERENCE_TYPE: &str = "vnd.docker.reference.type";

/// A pointer to a blob or manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    #[serde(default)]
    pub(crate) media_type: String,
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) platform: Option<Platform>,
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub(crate) annotations: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Platform {
    #[serde(default)]
    pub(crate) architecture: String,
    #[serde(default)]
    pub(crate) os: String,
}

/// A blob to be pushed.
#[derive(Clone)]
pub(crate) struct Layer {
    pub(crate) descriptor: Descriptor,
    pub(crate) content: Bytes,
}

impl Layer {
    pub(crate) fn new(media_type: &str, content: Bytes) -> Self {
        let descriptor = Descriptor {
            media_type: media_type.to_owned(),
            digest: Digest::of(&content),
            size: content.len() as u64,
            platform: None,
            annotations: BTreeMap::new(),
        };
        Self {
            descriptor,
            content,
        }
    }

    /// Sets its file name. `oras pull` skips layers that have none.
    pub(crate) fn titled(mut self, title: impl ToString) -> Self {
        self.descriptor
            .annotations
            .insert(TITLE.to_owned(), title.to_string());
        self
    }
}

/// An image manifest or an index, depending on which lists are set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    pub(crate) schema_version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) media_type: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) artifact_type: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) config: Option<Descriptor>,
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub(crate) layers: Vec<Descriptor>,
    /// The entries of an index.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub(crate) manifests: Vec<Descriptor>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<Descriptor>,
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub(crate) annotations: BTreeMap<String, String>,
}

/// How an image is laid out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Layout {
    /// The CNCF Wasm artifact: `application/vnd.wasm.config.v0+json`.
    WasmArtifact,
    /// Its predecessor: `application/vnd.wasm.config.v1+json`.
    Legacy,
    /// A Spin application.
    Spin,
    /// Any other image with a Wasm layer, or an artifact of named files (`oras push`).
    Plain,
    /// A container's file system with a `.wasm` file in it, as runwasi has it.
    FileSystem,
}

/// The roles of a manifest's blobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Parts {
    pub(crate) layout: Layout,
    /// The image configuration. Artifacts have none.
    pub(crate) config: Option<Descriptor>,
    /// The layer that is declared to be Wasm, if there is exactly one.
    pub(crate) program: Option<Descriptor>,
    /// The layers of the root file system, lowest first.
    pub(crate) files: Vec<Descriptor>,
    /// The description of a Spin application.
    pub(crate) spin: Option<Descriptor>,
}

/// The fields of an image configuration that apply to Wasm.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct ImageConfig {
    #[serde(flatten)]
    pub(crate) platform: Platform,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) config: RunConfig,
}

/// Layers of one image: twice the number at which Spin switches to archives.
const LAYERS_MAX: usize = 1000;
/// What marks Wasm images that say they are for Linux, for old tools that know no other platform.
const VARIANT: &str = "module.wasm.image/variant";

/// Why there is no program to take out of an image. Each is a sentence about "it", the image.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LayoutError {
    /// Built for Linux.
    #[error(
        "it is a Linux container image ({0}); this cluster runs WebAssembly only: build the program \
         for wasm32-wasip2 and push the .wasm file with `euston image push`, or build the image \
         with `--platform wasi/wasm`"
    )]
    Linux(String),
    /// More than one layer might be the program.
    #[error("it holds {0} Wasm layers and one is expected, so it is unclear which one to run")]
    SeveralPrograms(usize),
    /// Neither Linux nor Wasm.
    #[error("it holds no Wasm layer; its layers are: {0}")]
    NoProgram(String),
    /// A file system in which no file is the program.
    #[error(
        "no file in it is the program: a .wasm file is expected, the one that its entrypoint names"
    )]
    NoFile,
    /// A file system in which any file may be the program.
    #[error("there are several .wasm files in it, and its entrypoint names none of them")]
    SeveralFiles,
    /// Too many layers.
    #[error("it has {0} layers and at most {LAYERS_MAX} are accepted")]
    Layers(usize),
    /// Too many entries in one archive.
    #[error("a layer of it has more than {0} files")]
    Files(usize),
    /// Larger than programs may be.
    #[error("its program exceeds the limit of {0} bytes")]
    TooLarge(u64),
    /// An index without an entry that can run here.
    #[error("it is an index without an entry for WebAssembly; it has: {0}")]
    NoPlatform(String),
    /// Neither an image manifest nor an index.
    #[error("its manifest is not an image manifest")]
    NotAnImage,
}

impl Platform {
    pub(crate) fn is_wasm(&self) -> bool {
        self.architecture.starts_with("wasm") || self.os.starts_with("wasi")
    }
}

impl Descriptor {
    pub(crate) fn title(&self) -> Option<&str> {
        let title = self.annotations.get(TITLE).map(String::as_str);
        title.filter(|title| !title.is_empty())
    }

    /// Whether clients may leave the layer out when they push its image.
    pub(crate) fn is_non_distributable(&self) -> bool {
        [
            "application/vnd.oci.image.layer.nondistributable.",
            "application/vnd.docker.image.rootfs.foreign.",
        ]
        .iter()
        .any(|prefix| self.media_type.starts_with(prefix))
    }

    /// Tools have coined many media types for Wasm layers; all have this suffix.
    fn is_wasm(&self) -> bool {
        self.media_type == WASM_LAYER || self.media_type.ends_with("+wasm")
    }

    fn is_file_system(&self) -> bool {
        self.media_type
            .starts_with("application/vnd.oci.image.layer.")
            || self
                .media_type
                .starts_with("application/vnd.docker.image.rootfs.")
    }

    /// Whether the layer, which begins with `head`, is unpacked rather than stored as one file.
    pub(crate) fn is_archive(&self, head: &[u8]) -> bool {
        if self
            .annotations
            .get(ORAS_UNPACK)
            .is_some_and(|v| v == "true")
        {
            return true;
        }
        match self.title() {
            // `oras push` gives this media type to any file.
            Some(title) if self.media_type == TAR_LAYER => {
                head.get(257..262) == Some(b"ustar")
                    || [".tar.gz", ".tgz", ".tar.zst"]
                        .iter()
                        .any(|end| title.ends_with(end))
            }
            _ => self.is_file_system(),
        }
    }

    /// The preference for an index entry, lowest first; `None` for an entry that is no image.
    fn rank(&self) -> Option<u8> {
        let here = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let known = ["", MANIFEST, INDEX, DOCKER_MANIFEST, DOCKER_LIST];
        if !known.contains(&self.media_type.as_str())
            || self.annotations.contains_key(REFERENCE_TYPE)
        {
            return None;
        }
        match &self.platform {
            Some(platform) if platform.is_wasm() => Some(0),
            None => Some(1),
            Some(platform) if platform.os == "unknown" => None,
            Some(platform) if platform.os == "linux" && platform.architecture == here => Some(2),
            Some(platform) if platform.os == "linux" => Some(3),
            Some(_) => Some(4),
        }
    }
}

impl std::fmt::Display for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.os.is_empty() && self.architecture.is_empty() {
            return f.write_str("it names no platform");
        }
        write!(f, "{}/{}", self.os, self.architecture)
    }
}

impl Manifest {
    /// Every blob and manifest that this one needs.
    pub(crate) fn references(&self) -> impl Iterator<Item = &Descriptor> {
        self.config
            .iter()
            .chain(&self.layers)
            .chain(&self.manifests)
    }

    /// Checks that this is an image manifest within the limits, and returns its config.
    pub(crate) fn check_image(&self) -> Result<&Descriptor, LayoutError> {
        if self.layers.len() > LAYERS_MAX {
            return Err(LayoutError::Layers(self.layers.len()));
        }
        let config = self.config.as_ref().filter(|_| self.schema_version == 2);
        config.ok_or(LayoutError::NotAnImage)
    }

    /// Determines the layout, and the role of each blob.
    pub(crate) fn parts(&self) -> Result<Parts, LayoutError> {
        let config = self.check_image()?;
        let (mut programs, mut files): (Vec<_>, Vec<_>) =
            self.layers.iter().cloned().partition(Descriptor::is_wasm);
        let count = programs.len();
        let program = programs.pop().filter(|_| count == 1);
        // Older versions of Spin store the description as the config.
        let mut blobs = self.layers.iter().chain([config]);
        if let Some(description) = blobs.find(|blob| blob.media_type == SPIN_CONFIG) {
            return Ok(Parts {
                layout: Layout::Spin,
                config: None,
                program,
                files: Vec::new(),
                spin: Some(description.clone()),
            });
        }
        if count > 1 {
            return Err(LayoutError::SeveralPrograms(count));
        }
        files.retain(|layer| layer.is_file_system() || layer.title().is_some());
        let may_hold_wasm = |layer: &Descriptor| {
            layer.is_file_system() || layer.title().is_some_and(|t| t.ends_with(".wasm"))
        };
        if program.is_none() && !files.iter().any(may_hold_wasm) {
            let types = list(self.layers.iter().map(|l| l.media_type.as_str()));
            return Err(LayoutError::NoProgram(types));
        }
        let layout = match config.media_type.as_str() {
            _ if program.is_none() && files.iter().any(|l| l.title().is_none()) => {
                Layout::FileSystem
            }
            WASM_CONFIG => Layout::WasmArtifact,
            LEGACY_CONFIG => Layout::Legacy,
            _ => Layout::Plain,
        };
        let has_config = layout == Layout::FileSystem
            || matches!(config.media_type.as_str(), IMAGE_CONFIG | DOCKER_CONFIG);
        Ok(Parts {
            layout,
            config: (has_config && config.size > 0).then(|| config.clone()),
            program,
            files,
            spin: None,
        })
    }

    /// Rejects a Linux file system before its layers are downloaded. Without `--platform`, Docker
    /// labels Wasm images as Linux too; their entrypoint identifies them.
    pub(crate) fn check_platform(&self, image: &ImageConfig) -> Result<(), LayoutError> {
        let command = image.config.command_line(&[], &[]);
        let starts_wasm = command
            .first()
            .is_some_and(|word| word.ends_with(".wasm") || word.ends_with("spin.toml"));
        if image.platform.is_wasm() || starts_wasm || self.annotations.contains_key(VARIANT) {
            return Ok(());
        }
        Err(LayoutError::Linux(image.platform.to_string()))
    }

    /// For an index, the entries to try, best first: those for Wasm, those without a platform
    /// (nested indexes, artifacts), and one of another platform.
    pub(crate) fn entries(&self) -> Option<Result<Vec<Digest>, LayoutError>> {
        if self.config.is_some() || self.manifests.is_empty() {
            return None;
        }
        let ranked = self
            .manifests
            .iter()
            .filter_map(|m| Some((m.rank()?, m.digest)));
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.truncate(ranked.partition_point(|(rank, _)| *rank <= 1) + 1);
        if ranked.is_empty() {
            let name = |m: &Descriptor| {
                m.platform
                    .as_ref()
                    .map_or_else(|| m.media_type.clone(), Platform::to_string)
            };
            let names: Vec<_> = self.manifests.iter().map(name).collect();
            return Some(Err(LayoutError::NoPlatform(list(
                names.iter().map(String::as_str),
            ))));
        }
        Some(Ok(ranked.into_iter().map(|(_, digest)| digest).collect()))
    }
}

/// Lists only a few names, because manifests are untrusted input.
fn list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.collect();
    let shown = names.iter().take(4).copied().collect::<Vec<_>>().join(", ");
    match names.len() {
        0 => "none".to_owned(),
        1..=4 => shown,
        n => format!("{shown} and {} more", n - 4),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn manifest(config: &str, layers: &[&str]) -> Manifest {
        let descriptor = |media_type: &str| json!({"mediaType": media_type, "digest": Digest::of(media_type.as_bytes()), "size": 7});
        let layers: Vec<_> = layers.iter().map(|l| descriptor(l)).collect();
        serde_json::from_value(
            json!({"schemaVersion": 2, "config": descriptor(config), "layers": layers}),
        )
        .unwrap()
    }

    #[test]
    fn known_layouts_yield_their_program() {
        let tar = "application/vnd.wasm.content.bundle.v1.tar+gzip";
        for (config, layers, expect) in [
            (WASM_CONFIG, vec![WASM_LAYER], Layout::WasmArtifact),
            (LEGACY_CONFIG, vec![WASM_LAYER], Layout::Legacy),
            (LEGACY_CONFIG, vec![CONTENT_LAYER], Layout::Legacy),
            (SPIN_CONFIG, vec![CONTENT_LAYER], Layout::Spin),
            (IMAGE_CONFIG, vec![CONTENT_LAYER, SPIN_CONFIG], Layout::Spin),
            (
                IMAGE_CONFIG,
                vec!["application/vnd.w3c.wasm.module.v1+wasm"],
                Layout::Plain,
            ),
            (SPIN_CONFIG, vec![tar, WASM_LAYER], Layout::Spin),
            (
                "application/vnd.oci.empty.v1+json",
                vec![WASM_LAYER],
                Layout::Plain,
            ),
        ] {
            let manifest = manifest(config, &layers);
            let program = manifest.parts().unwrap();
            assert_eq!(program.layout, expect, "{config} {layers:?}");
            assert!(program.program.unwrap().is_wasm());
        }
    }

    #[test]
    fn other_images_are_refused_by_what_they_are() {
        for (config, layers, expect) in [
            (WASM_CONFIG, vec![WASM_LAYER, WASM_LAYER], "2 Wasm layers"),
            (
                "application/vnd.cncf.helm.config.v1+json",
                vec!["application/vnd.cncf.helm.chart.content.v1.tar+gzip"],
                "no Wasm layer; its layers are: application/vnd.cncf.helm",
            ),
            (WASM_CONFIG, vec![], "its layers are: none"),
            (WASM_CONFIG, vec!["a"; 9], "and 5 more"),
            (IMAGE_CONFIG, vec![TAR_LAYER; 1001], "it has 1001 layers"),
        ] {
            let error = manifest(config, &layers).parts().unwrap_err().to_string();
            assert!(error.contains(expect), "{error}");
        }
    }

    #[test]
    fn a_file_system_is_for_wasm_if_its_config_says_so() {
        let docker = "application/vnd.docker.image.rootfs.diff.tar.gzip";
        let image = manifest("application/vnd.oci.image.config.v1+json", &[docker]);
        assert_eq!(image.parts().unwrap().files, image.layers);
        for (os, architecture, config, expect) in [
            ("wasi", "wasm", json!({"Entrypoint": ["/app"]}), true),
            ("wasip1", "wasm", json!(null), true),
            ("linux", "amd64", json!({"Entrypoint": ["/app.wasm"]}), true),
            (
                "linux",
                "amd64",
                json!({"Cmd": ["wasmtime", "app.wasm"]}),
                false,
            ),
            ("", "", json!(null), false),
        ] {
            let config = json!({"os": os, "architecture": architecture, "config": config});
            let checked = image.check_platform(&ImageConfig::deserialize(&config).unwrap());
            assert_eq!(checked.is_ok(), expect, "{config}");
        }
        let mut marked = image.clone();
        marked.annotations.insert(VARIANT.into(), "compat".into());
        assert_eq!(marked.check_platform(&ImageConfig::default()), Ok(()));
    }

    #[test]
    fn index_entries_are_tried_wasm_first_and_attestations_never() {
        let digest = |platform: &&str| Digest::of(platform.as_bytes());
        let entries = |platforms: &[&str]| {
            let entry = |name: &&str| {
                let platform = name
                    .split_once('/')
                    .map(|(os, arch)| json!({"os": os, "architecture": arch}));
                json!({"mediaType": MANIFEST, "digest": digest(name), "size": 1, "platform": platform})
            };
            let manifests: Vec<_> = platforms.iter().map(entry).collect();
            let index = json!({"schemaVersion": 2, "manifests": manifests});
            Manifest::deserialize(index).unwrap().entries().unwrap()
        };
        assert_eq!(
            entries(&[
                "unknown/unknown",
                "windows/amd64",
                "linux/mips",
                "none",
                "wasip1/wasm"
            ]),
            Ok(["wasip1/wasm", "none", "linux/mips"]
                .iter()
                .map(digest)
                .collect())
        );
        assert_eq!(
            entries(&["unknown/unknown"]),
            Err(LayoutError::NoPlatform("unknown/unknown".into()))
        );
        assert!(manifest(WASM_CONFIG, &[WASM_LAYER]).entries().is_none());
    }
}
