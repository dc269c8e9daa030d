//! An image: code that is compiled, mapped and linked, so that a container can start at once.

pub(crate) mod adapt;
pub(crate) mod baseline;
pub(crate) mod check;
pub(crate) mod code_cache;
pub(crate) mod compile;
pub(crate) mod compiler;
pub(crate) mod compose;
pub(crate) mod cost;
mod encoding;
pub(crate) mod failure_cache;
pub(crate) mod handlers;
pub(crate) mod inspect;
pub(crate) mod large_stack;
pub(crate) mod modules;
mod old_module;
pub(crate) mod shared;
pub(crate) mod split;
pub(crate) mod stacks;

use crate::error::{ImageError, wasmtime_chain};
use crate::host::Linkers;
use crate::host::spin1::http_trigger::HttpTriggerPre;
use crate::image::code_cache::Code;
use crate::image::compile::Tier;
use crate::image::inspect::{ImageInfo, ImageKind};
use crate::limits::MEMORIES_MAX;
use crate::state::{Guest, ModuleGuest};
use euston_interfaces::{Export, WASI_P3_CANDIDATE};
use handlers::Handlers;
use modules::Imports;
use split::Memories;
use std::fmt;
use tokio::sync::SetOnce;
use wasmtime::{Engine, InstancePre, component};
use wasmtime_wasi::{p2, p3};
use wasmtime_wasi_http::{p2 as http_p2, p3 as http_p3};

/// The interface of HTTP servers in WASI 0.2.
const HTTP_P2: &str = "wasi:http/incoming-handler";
/// The interface of HTTP servers in WASI 0.3.
const HTTP_P3: &str = "wasi:http/handler";
/// The interface of commands.
const COMMAND: &str = "wasi:cli/run";
/// The function of core modules that are commands.
const START: &str = "_start";

const PAGE_BYTES: u64 = 64 << 10;

/// What an image can be run as.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Entries {
    /// It exports `wasi:http/incoming-handler@0.2`, `wasi:http/handler@0.3` or Spin 1's handler, or [is resident](ImageInfo::is_resident).
    pub http: bool,
    /// It exports `wasi:cli/run` of 0.2 or 0.3, or is a core module with `_start`.
    pub command: bool,
}

impl Entries {
    /// Reads the entries from the exports.
    pub fn of(info: &ImageInfo) -> Self {
        match info.kind {
            ImageKind::Component => Self {
                http: Export::HTTP.is_in(&info.exports) || info.is_resident(),
                command: Export::COMMAND.is_in(&info.exports),
            },
            ImageKind::Module => Self {
                http: false,
                command: info.exports.iter().any(|export| export == START),
            },
        }
    }

    pub(crate) fn describe(self) -> &'static str {
        match (self.http, self.command) {
            (true, true) => "an HTTP server and a command",
            (true, false) => "an HTTP server",
            (false, true) => "a command",
            (false, false) => "a library",
        }
    }
}

/// Whether the component exports the interface in a version of WASI 0.3.
fn exports_p3(info: &ImageInfo, interface: &str) -> bool {
    info.exports.iter().any(|export| {
        let (name, version) = euston_interfaces::split(export);
        let patch = version.strip_prefix("0.3.");
        let is_release = patch.is_some_and(|patch| patch.parse::<u32>().is_ok());
        name == interface && (is_release || version == WASI_P3_CANDIDATE)
    })
}

/// Code that is ready to run. Made by [`crate::Runtime::prepare`].
pub struct Image {
    info: ImageInfo,
    digest: blake3::Hash,
    entries: Entries,
    memories: u32,
    /// The size of its largest memory when a sandbox starts.
    pub(crate) initial_bytes: u64,
    /// See [`large_stack`].
    pub(crate) has_large_stack: bool,
    code: Linked,
    /// Keeps them available to other images.
    _imports: Option<Imports>,
    tier: Tier,
    /// Replaces `code` for new sandboxes, if that is from the baseline compiler.
    optimized: SetOnce<Box<Self>>,
}

euston_auto_traits::send_and_sync!(Image: info, digest, entries, memories, initial_bytes, has_large_stack, code, _imports, tier, optimized);

pub(crate) enum Linked {
    Component {
        http: Option<Http>,
        command: Option<Command>,
        handlers: Handlers,
    },
    Module(InstancePre<ModuleGuest>),
}

/// An HTTP handler. WASI 0.3 is preferred if a component exports both versions.
pub(crate) enum Http {
    P2(http_p2::bindings::ProxyPre<Guest>),
    P3(http_p3::bindings::ServicePre<Guest>),
    Spin1(HttpTriggerPre<Guest>),
}

/// A command. WASI 0.3 is preferred here too.
pub(crate) enum Command {
    P2(p2::bindings::CommandPre<Guest>),
    P3(p3::bindings::CommandPre<Guest>),
}

impl Http {
    fn link(info: &ImageInfo, pre: component::InstancePre<Guest>) -> wasmtime::Result<Self> {
        if exports_p3(info, HTTP_P3) {
            http_p3::bindings::ServicePre::new(pre).map(Self::P3)
        } else if info.exports.iter().any(|name| name.starts_with(HTTP_P2)) {
            http_p2::bindings::ProxyPre::new(pre).map(Self::P2)
        } else {
            HttpTriggerPre::new(pre).map(Self::Spin1)
        }
    }
}

impl Command {
    pub(crate) fn engine(&self) -> &Engine {
        match self {
            Self::P2(pre) => pre.engine(),
            Self::P3(pre) => pre.engine(),
        }
    }

    fn link(info: &ImageInfo, pre: component::InstancePre<Guest>) -> wasmtime::Result<Self> {
        if exports_p3(info, COMMAND) {
            p3::bindings::CommandPre::new(pre).map(Self::P3)
        } else {
            p2::bindings::CommandPre::new(pre).map(Self::P2)
        }
    }
}

impl Image {
    /// An image without code, for a container whose responses all come from the host, as Spin's static responses do.
    pub fn empty() -> Self {
        Self {
            info: ImageInfo {
                kind: ImageKind::Component,
                imports: Vec::new(),
                exports: Vec::new(),
                size_bytes: 0,
            },
            digest: blake3::hash(&[]),
            entries: Entries {
                http: true,
                command: false,
            },
            memories: 1,
            initial_bytes: 0,
            has_large_stack: false,
            code: Linked::Component {
                http: None,
                command: None,
                handlers: Handlers::default(),
            },
            _imports: None,
            tier: Tier::Optimized,
            optimized: SetOnce::new(),
        }
    }

    /// Checks what can be checked before compiling: that there is something to run.
    pub(crate) fn check_entries(info: &ImageInfo) -> Result<Entries, ImageError> {
        let entries = Entries::of(info);
        if entries.http || entries.command || Handlers::is_exported(info) {
            return Ok(entries);
        }
        let exports = match info.exports.as_slice() {
            [] => "nothing".to_owned(),
            [one] => format!("{one:?} only"),
            [first, rest @ ..] => format!("{first:?} and {} more", rest.len()),
        };
        let reason = match info.kind {
            ImageKind::Component => format!(
                "the component exports {exports}; an HTTP server exports {HTTP_P2}@0.2 or \
                 {HTTP_P3}@0.3, and a command {COMMAND} of either version"
            ),
            ImageKind::Module => {
                format!(
                    "the module exports {exports}; a command exports the function {START}, and a current Spin SDK exports a handler"
                )
            }
        };
        Err(ImageError::NothingToRun { reason })
    }

    pub(crate) fn link(
        linkers: &Linkers,
        (code, imports): (Code, Option<Imports>),
        info: ImageInfo,
        digest: blake3::Hash,
    ) -> Result<Self, ImageError> {
        let entries = Self::check_entries(&info)?;
        let incompatible = |error: wasmtime::Error| ImageError::IncompatibleImports {
            reason: wasmtime_chain(&error),
        };
        let compile = |error: wasmtime::Error| ImageError::Compile {
            reason: wasmtime_chain(&error),
        };
        let (code, required) = match code {
            Code::Component(component) => {
                component
                    .initialize_copy_on_write_image()
                    .map_err(compile)?;
                // Unknown only for a component that imports modules.
                let required = component.resources_required();
                let modules = match &imports {
                    Some(imports) => imports.of_engine(component.engine())?,
                    None => Vec::new(),
                };
                let pre = linkers
                    .resolve(&component, &modules)
                    .map_err(incompatible)?;
                let handlers = Handlers::link(&info, &pre).map_err(incompatible)?;
                let http = (entries.http && !info.is_resident())
                    .then(|| Http::link(&info, pre.clone()))
                    .transpose()
                    .map_err(incompatible)?;
                let command = entries
                    .command
                    .then(|| Command::link(&info, pre))
                    .transpose()
                    .map_err(incompatible)?;
                (
                    Linked::Component {
                        http,
                        command,
                        handlers,
                    },
                    required,
                )
            }
            Code::Module(module) => {
                module.initialize_copy_on_write_image().map_err(compile)?;
                let pre = linkers
                    .module
                    .instantiate_pre(&module)
                    .map_err(incompatible)?;
                (Linked::Module(pre), Some(module.resources_required()))
            }
        };
        let counted = required.map(|required| Memories {
            count: required.num_memories,
            pages: required.max_initial_memory_size.unwrap_or(0),
        });
        let Memories {
            count: memories,
            pages,
        } = (counted.or(imports.as_ref().map(|all| all.memories))).unwrap_or_default();
        if memories as usize > MEMORIES_MAX {
            return Err(ImageError::TooLarge {
                reason: format!("it has {memories} memories, at most {MEMORIES_MAX} are allowed"),
            });
        }
        Ok(Self {
            info,
            digest,
            entries,
            memories: memories.max(1),
            initial_bytes: pages.min(u32::MAX.into()) * PAGE_BYTES,
            has_large_stack: false,
            code,
            _imports: imports,
            tier: Tier::Optimized,
            optimized: SetOnce::new(),
        })
    }

    /// The code for a new sandbox. Its store must use the engine of that code.
    pub(crate) fn code(&self) -> &Linked {
        self.optimized.get().map_or(&self.code, |image| &image.code)
    }

    /// Gives new sandboxes the code of `optimized`, an image of the same binary.
    pub(crate) fn switch_to(&self, optimized: Self) {
        let _ = self.optimized.set(Box::new(optimized));
    }

    /// Waits for [`switch_to`](Self::switch_to).
    pub(crate) async fn switched(&self) {
        self.optimized.wait().await;
    }

    /// Whether new sandboxes get optimised code. See [`Runtime::for_development`](crate::Runtime::for_development).
    pub fn is_optimized(&self) -> bool {
        self.tier == Tier::Optimized || self.optimized.get().is_some()
    }

    /// The binary's kind, imports and exports.
    pub fn info(&self) -> &ImageInfo {
        &self.info
    }

    /// What it can be run as.
    pub fn entries(&self) -> Entries {
        self.entries
    }

    /// Whether it exports a handler for a [`Message`](crate::Message). Its container is started with [`Entry::Http`](crate::Entry::Http).
    pub fn handles_messages(&self) -> bool {
        Handlers::is_exported(&self.info)
    }

    /// The BLAKE3 hash of the binary, in hexadecimal: the name that this node caches it under.
    pub fn digest(&self) -> String {
        self.digest.to_hex().to_string()
    }

    /// Pool slots that one sandbox of it takes.
    pub(crate) fn slots(&self) -> u32 {
        self.memories
    }
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Image")
            .field("digest", &self.digest.to_hex())
            .field("kind", &self.info.kind)
            .field("entries", &self.entries)
            .finish_non_exhaustive()
    }
}
