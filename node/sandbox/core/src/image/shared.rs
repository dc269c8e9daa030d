//! Native code that one machine compiles for others: a [`CodeSource`] on the machines that run it, and a [`CodeStore`] on the one
//! that compiles. Transport and authentication are the caller's.

use crate::engine;
use crate::error::{ImageError, SandboxError};
use crate::image::code_cache::{CodeCache, fingerprint};
use crate::image::compile::{self, Job, Need, Tier};
use crate::image::compiler::Compiler;
use crate::image::cost::CompileCost;
use crate::image::failure_cache::CompileFailureCache;
use async_trait::async_trait;
use bytes::Bytes;
use std::fs::File;
use std::io::{self, Seek};
use std::path::Path;
use wasmtime::Engine;

/// Identifies compiled code by everything that it depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct CodeKey {
    /// The hash of the compiler's version, its settings and the CPU's features.
    pub engine: blake3::Hash,
    /// The hash of the binary.
    pub wasm: blake3::Hash,
}

/// A binary to compile.
#[derive(Debug, Clone)]
pub struct CodeRequest {
    /// The key of the result.
    pub key: CodeKey,
    /// The features of the CPU that will run it, separated by commas.
    pub cpu_features: String,
    /// The binary.
    pub wasm: Bytes,
}

/// Supplies compiled code to a [`Runtime`](crate::Runtime), which compiles by itself if it gets `None`.
///
/// The runtime executes what it gets, outside any sandbox. An implementation must prove that a trusted [`CodeStore`] produced the
/// code for the request's key. It must also bound its time.
#[async_trait]
pub trait CodeSource: Send + Sync {
    /// The code, if it exists or is being compiled.
    async fn find(&self, request: &CodeRequest) -> Option<Bytes>;
    /// Has the binary compiled.
    async fn compile(&self, request: &CodeRequest) -> Option<Bytes>;
}

/// Code whose integrity has been checked.
#[derive(Debug)]
pub struct StoredCode {
    /// Positioned at its start.
    pub file: File,
    /// Its length.
    pub bytes: u64,
    /// The hash of its content.
    pub hash: blake3::Hash,
}

/// Compiles and stores code for other machines, and never loads it. All methods block.
pub struct CodeStore {
    cache: CodeCache,
    compiler: Option<Compiler>,
    failures: CompileFailureCache,
}

impl CodeStore {
    /// Opens or creates the store. Above `bytes_max`, the least recently used code is removed. Without a `compiler`, this process
    /// compiles, without limits.
    ///
    /// # Errors
    /// The directory cannot be used.
    pub fn open(
        dir: &Path,
        bytes_max: u64,
        compiler: Option<Compiler>,
    ) -> Result<Self, SandboxError> {
        let engine =
            engine::without_sandboxes(None).map_err(|reason| SandboxError::Engine { reason })?;
        Ok(Self {
            cache: CodeCache::open(dir, bytes_max, &engine)?,
            compiler,
            failures: CompileFailureCache::default(),
        })
    }

    /// Whether code is stored under the key. It is not verified.
    pub fn contains(&self, key: &CodeKey) -> bool {
        self.cache.of_engine(key.engine).bytes(&key.wasm) > 0
    }

    /// The code under the key. Damaged code is removed.
    pub fn get(&self, key: &CodeKey) -> Option<StoredCode> {
        let cache = self.cache.of_engine(key.engine);
        let measure = |mut file: File| -> io::Result<StoredCode> {
            let mut hasher = blake3::Hasher::new();
            file.rewind()?;
            hasher.update_reader(&mut file)?;
            file.rewind()?;
            let (bytes, hash) = (hasher.count(), hasher.finalize());
            Ok(StoredCode { file, bytes, hash })
        };
        match cache.open_verified(&key.wasm) {
            Ok(file) => measure(file?).ok(),
            Err(reason) => {
                tracing::warn!(wasm = %key.wasm, reason, "removing damaged compiled code");
                cache.forget(&key.wasm);
                None
            }
        }
    }

    /// Stores code that a trusted store has produced for the key.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn insert(&self, key: &CodeKey, mut code: &[u8]) -> Result<(), ImageError> {
        self.cache
            .of_engine(key.engine)
            .insert(&key.wasm, &mut code, &|_| false)
    }

    /// Checks that [`Self::compile`] would be attempted.
    ///
    /// # Errors
    /// The key does not match the binary or this version's compiler, or the binary failed to compile recently.
    pub fn check(&self, request: &CodeRequest) -> Result<(), ImageError> {
        self.engine_for(request).map(drop)
    }

    /// Compiles a binary and stores its code.
    ///
    /// # Errors
    /// As [`Self::check`], and those of the compiler and the disk.
    pub fn compile(&self, request: &CodeRequest) -> Result<(), ImageError> {
        let engine = self.engine_for(request)?;
        let job = Job {
            wasm: &request.wasm,
            component: wasmparser::Parser::is_component(&request.wasm),
            // Not estimated, so that only the compiler process parses the binary.
            effort: CompileCost::Much,
            need: Need::Later,
            tier: Tier::Optimized,
            cpu_features: Some(&request.cpu_features),
        };
        let key = &request.key;
        let compiled = compile::compile(&engine, self.compiler.as_ref(), &job);
        let mut code = compiled.inspect_err(|error| self.failures.note(key.wasm, error))?;
        self.cache
            .of_engine(key.engine)
            .insert(&key.wasm, &mut code, &|_| false)
    }

    fn engine_for(&self, request: &CodeRequest) -> Result<Engine, ImageError> {
        let rejected = |reason: String| ImageError::Compile { reason };
        if blake3::hash(&request.wasm) != request.key.wasm {
            return Err(rejected("the binary does not have the given hash".into()));
        }
        let engine = engine::without_sandboxes(Some(&request.cpu_features)).map_err(rejected)?;
        if fingerprint(&engine) != request.key.engine {
            return Err(rejected(
                "this machine has another architecture or version of the compiler".into(),
            ));
        }
        self.failures.of(&request.key.wasm).map_or(Ok(engine), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(cpu_features: &str) -> CodeRequest {
        let wasm = wat::parse_str("(module (func (export \"_start\")))").unwrap();
        let engine = engine::without_sandboxes(Some(cpu_features)).unwrap();
        CodeRequest {
            key: CodeKey {
                engine: fingerprint(&engine),
                wasm: blake3::hash(&wasm),
            },
            cpu_features: cpu_features.to_owned(),
            wasm: wasm.into(),
        }
    }

    #[test]
    fn code_is_kept_apart_by_cpu_features() {
        let dir = tempfile::tempdir().unwrap();
        let store = CodeStore::open(dir.path(), u64::MAX, None).unwrap();
        let (native, baseline) = (request(&engine::cpu_features()), request(""));
        assert_eq!(native.key.engine, store.cache.fingerprint);
        assert_ne!(native.key, baseline.key);
        store.compile(&baseline).unwrap();
        assert!(store.get(&baseline.key).is_some() && store.get(&native.key).is_none());
    }

    #[test]
    fn a_request_cannot_put_code_under_another_key() {
        let dir = tempfile::tempdir().unwrap();
        let store = CodeStore::open(dir.path(), u64::MAX, None).unwrap();
        let check = |change: fn(&mut CodeRequest), expect: &str| {
            let mut request = request("");
            change(&mut request);
            let error = store.compile(&request).unwrap_err().to_string();
            assert!(
                error.contains(expect) && !store.contains(&request.key),
                "{error}"
            );
        };
        check(|request| request.key.wasm = blake3::hash(b""), "given hash");
        check(
            |request| request.cpu_features = engine::cpu_features(),
            "another architecture",
        );
        check(
            |request| request.cpu_features = "enable_pinned_reg".into(),
            "no CPU feature",
        );
    }

    #[test]
    fn damaged_code_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let store = CodeStore::open(dir.path(), u64::MAX, None).unwrap();
        let key = request("").key;
        store.insert(&key, b"code").unwrap();
        assert_eq!(store.get(&key).unwrap().hash, blake3::hash(b"code"));
        let mut files = dir
            .path()
            .read_dir()
            .unwrap()
            .map(|file| file.unwrap().path());
        let file = files.find(|path| path.extension().is_some_and(|end| end == "cwasm"));
        std::fs::write(file.unwrap(), "other").unwrap();
        assert!(store.get(&key).is_none() && !store.contains(&key));
    }
}
