//! The output of `euston image inspect`.

use euston_images::{Capabilities, Contents, Digest, Kind, Layout, NotWasm};
use serde::Serialize;

use super::check::{Binary, SpinReport, Verdict};
use crate::common::output::{self, printable};

/// All that is known of an image.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    pub(super) reference: String,
    /// The digest of the manifest, or of the file.
    pub(super) digest: Digest,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) layout: Option<Layout>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) compiled: Option<Compiled>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) created: Option<String>,
    #[serde(flatten)]
    pub(super) start: Option<Start>,
    #[serde(flatten)]
    pub(super) guest: Guest,
}

/// The image's compiled code, and the nodes that have it.
#[derive(Serialize)]
pub(super) struct Compiled {
    pub(super) bytes: u64,
    pub(super) nodes: Vec<String>,
}

/// The execution parameters of an image, and the programs of its file system.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Start {
    pub(super) entrypoint: Vec<String>,
    pub(super) cmd: Vec<String>,
    pub(super) env: Vec<String>,
    pub(super) working_dir: String,
    pub(super) programs: Vec<String>,
}

/// What runs by default.
#[derive(Serialize)]
pub(super) struct Guest {
    /// Bytes of Wasm.
    size: u64,
    /// For a Spin application, its first component.
    #[serde(flatten)]
    binary: Option<Binary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    spin: Option<SpinReport>,
    /// What a capability policy has to allow.
    capabilities: Vec<&'static str>,
    #[serde(flatten)]
    verdict: Verdict,
}

impl Guest {
    pub(super) fn of_wasm(wasm: &[u8]) -> Result<Self, NotWasm> {
        let contents = Contents::read(wasm)?;
        let (verdict, info) = Verdict::of_wasm(wasm);
        let imports = info
            .as_ref()
            .map_or(&contents.imports, |info| &info.imports);
        Ok(Self {
            size: wasm.len() as u64,
            capabilities: Capabilities::of_imports(imports).names(),
            binary: Some(contents.into()),
            spin: None,
            verdict,
        })
    }

    pub(super) fn of_spin(verdict: Verdict, spin: SpinReport) -> Self {
        let mut capabilities = spin.trigger_capabilities;
        for component in &spin.components {
            if let Some(binary) = &component.binary {
                capabilities |= binary.contents.capabilities();
            }
        }
        Self {
            capabilities: capabilities.names(),
            size: spin.components.iter().map(|component| component.size).sum(),
            binary: spin
                .components
                .first()
                .and_then(|first| first.binary.clone()),
            spin: Some(spin),
            verdict,
        }
    }

    /// The node serves its files.
    pub(super) fn of_site() -> Self {
        Self {
            verdict: Verdict::new(Vec::new(), Vec::new()),
            ..Self::missing("")
        }
    }

    pub(super) fn missing(why: impl ToString) -> Self {
        Self {
            size: 0,
            binary: None,
            spin: None,
            capabilities: Vec::new(),
            verdict: Verdict::failed(why),
        }
    }
}

#[derive(Default)]
struct Text(String);

impl Text {
    /// Empty values are omitted.
    fn field(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.0 += &format!("{:<10} {}\n", format!("{name}:"), printable(value));
        }
    }

    fn section(&mut self, title: &str, lines: &[impl AsRef<str>]) {
        self.0 += &format!("{title}:\n");
        if lines.is_empty() {
            self.0 += "  <none>\n";
        }
        for line in lines.iter().flat_map(|line| line.as_ref().lines()) {
            self.0 += &format!("  {}\n", printable(line));
        }
    }

    fn optional_section(&mut self, title: &str, lines: &[String]) {
        if !lines.is_empty() {
            self.section(title, lines);
        }
    }

    fn spin(&mut self, spin: &SpinReport) {
        let routes = spin.routes.iter().map(|route| {
            let target = route.component.as_deref().unwrap_or("(static response)");
            format!(
                "{} -> {target}",
                route.route.as_deref().unwrap_or("(private)")
            )
        });
        self.section("Routes", &routes.collect::<Vec<_>>());
        for component in &spin.components {
            let (mut text, binary) = (Self::default(), component.binary.as_ref());
            text.field(
                "World",
                binary.and_then(|b| b.world.as_deref()).unwrap_or_default(),
            );
            text.field("Size", &output::size(component.size));
            text.field("Files", &component.files.to_string());
            text.field("Channels", &component.redis_channels.join(", "));
            text.field("Outbound", &component.allowed_outbound_hosts.join(", "));
            text.field("Stores", &component.key_value_stores.join(", "));
            text.field("Databases", &component.databases.join(", "));
            if let Some(binary) = binary {
                text.section("Imports", &binary.contents.imports);
            }
            self.section(&format!("Component {}", component.id), &[text.0]);
        }
    }
}

impl Report {
    pub(super) fn text(&self) -> String {
        let Guest {
            size,
            binary,
            spin,
            capabilities,
            verdict,
        } = &self.guest;
        let binary = binary.as_ref().filter(|_| spin.is_none());
        let mut text = Text::default();
        text.field("Name", &self.reference);
        text.field("Digest", &self.digest.to_string());
        text.field(
            "Layout",
            serde_json::json!(self.layout).as_str().unwrap_or_default(),
        );
        if let Some(spin) = spin {
            text.field("Kind", &format!("Spin application {:?}", spin.name));
        }
        if let Some(binary) = binary {
            let kind = match binary.contents.kind {
                Kind::Component => "component (WASI 0.2 or later)",
                Kind::Module => "core module (WASI 0.1)",
            };
            text.field("Kind", kind);
            text.field(
                "World",
                binary.world.as_deref().unwrap_or("none that nodes can run"),
            );
        }
        match (&self.guest.binary, spin) {
            (None, None) if verdict.runnable => text.field("Kind", "static site"),
            _ => text.field("Size", &output::size(*size)),
        }
        if let Some(Compiled { bytes, nodes }) = &self.compiled {
            text.field(
                "Compiled",
                &format!("{} on {}", output::size(*bytes), nodes.join(", ")),
            );
        }
        text.field("Created", self.created.as_deref().unwrap_or_default());
        text.field("Needs", &capabilities.join(", "));
        text.field("Runnable", if verdict.runnable { "yes" } else { "no" });
        text.optional_section("It cannot run", &verdict.problems);
        text.optional_section("Warnings", &verdict.warnings);
        if let Some(start) = &self.start {
            text.field("Workdir", &start.working_dir);
            text.optional_section("Entrypoint", &start.entrypoint);
            text.optional_section("Cmd", &start.cmd);
            text.optional_section("Env", &start.env);
            text.optional_section("Programs", &start.programs);
        }
        if let Some(spin) = spin {
            text.spin(spin);
        }
        if let Some(Binary {
            contents, needs, ..
        }) = binary
        {
            text.section("It can", &needs.capabilities);
            text.optional_section("Imports outside WASI", &needs.others);
            text.section("Imports", &contents.imports);
            text.section("Exports", &contents.exports);
        }
        text.0
    }
}
