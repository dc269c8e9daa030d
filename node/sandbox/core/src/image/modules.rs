//! The compiled core modules that images share. Each is loaded once, and stays while an image uses it.

use super::code_cache::{Code, CodeCache};
use super::split::Memories;
use crate::error::ImageError;
use parking_lot::Mutex;
use std::sync::Arc;
use wasmtime::{Engine, Module};

pub(crate) struct SharedModule {
    key: blake3::Hash,
    /// At most one for each engine.
    loaded: Mutex<Vec<Module>>,
}

/// What the rest of a [split](super::split) component needs.
pub(crate) struct Imports {
    pub(crate) modules: Vec<(String, Arc<SharedModule>)>,
    pub(crate) memories: Memories,
    pub(crate) cache: CodeCache,
}

impl SharedModule {
    pub(crate) fn new(key: blake3::Hash, code: Code) -> Arc<Self> {
        let loaded = Mutex::new(Vec::from_iter(code.into_module()));
        Arc::new(Self { key, loaded })
    }

    fn of_engine(&self, engine: &Engine, cache: &CodeCache) -> Result<Module, String> {
        let mut loaded = self.loaded.lock();
        if let Some(module) = loaded.iter().find(|one| Engine::same(one.engine(), engine)) {
            return Ok(module.clone());
        }
        let module = cache
            .load(engine, &self.key, false)?
            .and_then(Code::into_module);
        loaded.extend(module.clone());
        module.ok_or_else(|| "its code was removed from the cache".to_owned())
    }
}

impl Imports {
    /// The modules by the names of their imports. Blocks.
    pub(crate) fn of_engine(&self, engine: &Engine) -> Result<Vec<(&str, Module)>, ImageError> {
        let all = (self.modules.iter())
            .map(|(name, one)| Ok((&**name, one.of_engine(engine, &self.cache)?)));
        all.collect::<Result<_, String>>()
            .map_err(|reason| ImageError::Io { reason })
    }
}
