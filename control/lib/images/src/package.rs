//! An image assembled in memory, ready to push.

use std::collections::BTreeMap;

use bytes::Bytes;
use euston_spin::Project;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::config::RunConfig;
use crate::contents::{Contents, Kind, NotWasm};
use crate::file_layer::{FileLayer, PackedLayer};
use crate::layout::{AUTO_PRUNE, CREATED, IMAGE_CONFIG, Layer, MANIFEST, WASM_CONFIG, WASM_LAYER};
use crate::roles::{FileRoles, RolesFile};
use crate::{Digest, spin};

/// An image in memory. Unless it is [dated](Self::dated), its digest depends only on its content.
#[derive(Clone)]
pub struct Package {
    layers: Vec<Layer>,
    config_type: &'static str,
    config: Value,
    created: Option<String>,
    annotations: BTreeMap<&'static str, String>,
}

impl std::fmt::Debug for Package {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Package").field(&self.digest()).finish()
    }
}

impl Package {
    /// A CNCF Wasm artifact. `oras pull` writes the binary to `file_name`.
    ///
    /// # Errors
    /// When the bytes are not a Wasm binary.
    pub fn wasm(file_name: &str, wasm: Bytes) -> Result<Self, NotWasm> {
        let contents = Contents::read(&wasm)?;
        let layer = Layer::new(WASM_LAYER, wasm).titled(file_name);
        let mut config = json!({
            "created": Timestamp::UNIX_EPOCH,
            "architecture": "wasm",
            "os": match contents.kind { Kind::Module => "wasip1", Kind::Component => "wasip2" },
            "layerDigests": [layer.descriptor.digest],
        });
        if contents.kind == Kind::Component {
            config["component"] = json!({
                "imports": contents.imports,
                "exports": contents.exports,
                "target": null,
            });
        }
        Ok(Self {
            layers: vec![layer],
            config_type: WASM_CONFIG,
            config,
            created: None,
            annotations: BTreeMap::new(),
        })
    }

    /// A Spin application in the layout of `spin registry push`. Hashes all its files.
    ///
    /// # Errors
    /// When the project has pending downloads.
    pub fn spin(project: &Project) -> std::io::Result<Self> {
        let layers = spin::layers(project)?;
        let description = layers.last().map(|layer| layer.descriptor.digest);
        let config = json!({
            "architecture": "wasm",
            "os": "wasip1",
            "rootfs": {"type": "layers", "diff_ids": []},
            "config": {"Labels": {"com.fermyon.spin.lockedAppDigest": description}},
        });
        Ok(Self {
            layers,
            config_type: IMAGE_CONFIG,
            config,
            created: None,
            annotations: BTreeMap::new(),
        })
    }

    /// A file system, with the binary of `program` as its default program. Only a static site needs none.
    ///
    /// # Errors
    /// When an archive cannot be completed.
    #[doc(hidden)]
    pub fn with_files(
        program: Option<Self>,
        files: Vec<FileLayer>,
        roles: &FileRoles,
    ) -> std::io::Result<Self> {
        let files = files
            .into_iter()
            .map(FileLayer::finish)
            .collect::<Result<_, _>>()?;
        Self::with_named_program(program, None, files, roles)
    }

    /// The same, with the `path` by which command lines name the program.
    ///
    /// # Errors
    /// As [`Self::with_files`].
    #[doc(hidden)]
    pub fn with_named_program(
        program: Option<Self>,
        path: Option<String>,
        files: Vec<PackedLayer>,
        roles: &FileRoles,
    ) -> std::io::Result<Self> {
        let roles = &RolesFile {
            roles: roles.clone(),
            program: path,
        };
        let mut layers = program.map_or_else(Vec::new, |program| program.layers);
        let mut diff_ids = Vec::from_iter(layers.iter().map(|layer| layer.descriptor.digest));
        for PackedLayer { layer, diff_id } in files
            .into_iter()
            .chain([FileLayer::of_roles(roles)?.finish()?])
        {
            layers.push(layer);
            diff_ids.push(diff_id);
        }
        let config = json!({
            "architecture": "wasm",
            "os": "wasip2",
            "rootfs": {"type": "layers", "diff_ids": diff_ids},
        });
        Ok(Self {
            layers,
            config_type: IMAGE_CONFIG,
            config,
            created: None,
            annotations: BTreeMap::new(),
        })
    }

    /// Sets the execution parameters of the result of [`Self::with_files`].
    #[doc(hidden)]
    #[must_use]
    pub fn with_run_config(mut self, config: &RunConfig) -> Self {
        self.config["config"] = json!(config);
        self
    }

    /// Records the current time as the time of creation.
    #[must_use]
    pub fn dated(mut self) -> Self {
        self.created = Some(format!("{:.0}", Timestamp::now()));
        self.config["created"] = json!(self.created);
        self
    }

    /// Has the cluster's registry remove the image once it has no tag and nothing uses it. This changes its digest.
    #[must_use]
    pub fn auto_pruned(self) -> Self {
        self.annotated(AUTO_PRUNE, "true")
    }

    /// Adds an annotation to its manifest.
    #[doc(hidden)]
    #[must_use]
    pub fn annotated(mut self, key: &'static str, value: &str) -> Self {
        self.annotations.insert(key, value.to_owned());
        self
    }

    /// Adds a layer to the result of [`Self::with_files`].
    ///
    /// # Errors
    /// When the archive cannot be completed.
    #[doc(hidden)]
    pub fn with_layer(mut self, files: FileLayer) -> std::io::Result<Self> {
        let PackedLayer { layer, diff_id } = files.finish()?;
        self.layers.push(layer);
        if let Some(Value::Array(all)) = self.config.pointer_mut("/rootfs/diff_ids") {
            all.push(json!(diff_id));
        }
        Ok(self)
    }

    /// The digest of its manifest.
    pub fn digest(&self) -> Digest {
        Digest::of(&self.manifest())
    }

    /// Bytes of all layers.
    pub fn size(&self) -> u64 {
        self.layers.iter().map(|layer| layer.descriptor.size).sum()
    }

    /// The layers and the config.
    pub(crate) fn blobs(&self) -> Vec<Layer> {
        self.layers
            .iter()
            .cloned()
            .chain([self.config_blob()])
            .collect()
    }

    pub(crate) fn manifest(&self) -> Bytes {
        let layers: Vec<_> = self.layers.iter().map(|layer| &layer.descriptor).collect();
        let mut manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": self.config_blob().descriptor,
            "layers": layers,
        });
        if let Some(created) = &self.created {
            manifest["annotations"] = json!({CREATED: created});
        }
        for (key, value) in &self.annotations {
            manifest["annotations"][key] = json!(value);
        }
        manifest.to_string().into()
    }

    fn config_blob(&self) -> Layer {
        Layer::new(self.config_type, self.config.to_string().into())
    }
}
