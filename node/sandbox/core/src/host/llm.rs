//! Spin's language models. [`Llm`] is the backend; [`Host`] on a guest is the entry point for every version.

use super::HasGuest;
use super::databases::limits_of;
use crate::state::Guest;
use async_trait::async_trait;
use euston_databases::Limits;
use std::sync::Arc;
use wasmtime::component::Linker;

pub(super) use bindings::fermyon::spin::llm::Host;
pub use bindings::fermyon::spin::llm::{
    EmbeddingsResult, EmbeddingsUsage, Error, InferencingParams, InferencingResult,
    InferencingUsage,
};

#[allow(missing_docs, reason = "generated")]
pub(crate) mod bindings {
    wasmtime::component::bindgen!({ path: "../wit/llm.wit", imports: { default: async } });
}

/// Spin's parameters for a call that has none. Its SDKs fill in the same for those that a guest omits.
#[doc(hidden)]
pub const DEFAULT_PARAMS: InferencingParams = InferencingParams {
    max_tokens: 100,
    repeat_penalty: 1.1,
    repeat_penalty_last_n_token_count: 64,
    temperature: 0.8,
    top_k: 40,
    top_p: 0.9,
};

/// The language models of one component. The memory of a call counts against `limits`.
#[async_trait]
pub trait Llm: Send + Sync {
    /// Generates text.
    ///
    /// # Errors
    /// If the component may not use the model, or the call fails.
    async fn infer(
        &self,
        model: String,
        prompt: String,
        params: InferencingParams,
        limits: Arc<dyn Limits>,
    ) -> Result<InferencingResult, Error>;

    /// Returns one vector for each text, in order.
    ///
    /// # Errors
    /// As [`Llm::infer`].
    async fn embed(
        &self,
        model: String,
        texts: Vec<String>,
        limits: Arc<dyn Limits>,
    ) -> Result<EmbeddingsResult, Error>;
}

#[inline]
pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    bindings::Imports::add_to_linker::<_, HasGuest>(linker, |guest| guest)
}

fn backend(guest: &Guest) -> Result<Arc<dyn Llm>, Error> {
    let why =
        "language models need a Spin manifest with ai_models, and the capability outgoing-http";
    let backend = guest.services.llm.clone();
    backend.ok_or_else(|| Error::RuntimeError(why.to_owned()))
}

impl Host for Guest {
    async fn infer(
        &mut self,
        model: String,
        prompt: String,
        params: Option<InferencingParams>,
    ) -> Result<InferencingResult, Error> {
        let (backend, params) = (backend(self)?, params.unwrap_or(DEFAULT_PARAMS));
        backend.infer(model, prompt, params, limits_of(self)).await
    }

    async fn generate_embeddings(
        &mut self,
        model: String,
        texts: Vec<String>,
    ) -> Result<EmbeddingsResult, Error> {
        let backend = backend(self)?;
        backend.embed(model, texts, limits_of(self)).await
    }
}
