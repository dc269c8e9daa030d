//! A component's language models: those of its `ai_models`, on the server of the runtime configuration.

mod wire;

use crate::host::json_client::JsonClient;
use crate::triggers::LOG_CONTEXT;
use async_trait::async_trait;
use euston_databases::Limits;
use euston_databases::libsql::{Http, Reply};
use euston_sandbox::llm::{EmbeddingsResult, Error, InferencingParams, InferencingResult, Llm};
use euston_sandbox::{LogLevel, OutboundHttp, Output};
use euston_spin::{Component, LlmApi, LlmCompute};
use std::sync::Arc;

pub(super) struct Models {
    component: String,
    allowed: Vec<String>,
    server: Option<Server>,
    output: Arc<dyn Output>,
}

struct Server {
    api: LlmApi,
    url: String,
    client: JsonClient,
}

impl Models {
    pub(super) fn new(
        component: &Component,
        compute: Option<&LlmCompute>,
        http: Arc<dyn OutboundHttp>,
        output: Arc<dyn Output>,
    ) -> Self {
        let server = compute.map(|LlmCompute { api, endpoint }| Server {
            api: *api,
            url: endpoint.url.clone(),
            client: JsonClient {
                http,
                token: endpoint.token.clone(),
            },
        });
        Self {
            component: component.id.clone(),
            allowed: component.ai_models.clone(),
            server,
            output,
        }
    }

    fn server(&self, model: &str) -> Result<&Server, Error> {
        if !self.allowed.iter().any(|allowed| allowed == model) {
            let message = format!(
                "component {:?} may not use the model {:?}; add it to ai_models",
                self.component,
                &model[..model.floor_char_boundary(100)]
            );
            self.output.log(LogLevel::Warn, LOG_CONTEXT, &message);
            return Err(Error::InvalidInput(message));
        }
        let why = "nodes run no models; set llm_compute in the runtime configuration";
        (self.server.as_ref()).ok_or_else(|| Error::RuntimeError(why.to_owned()))
    }
}

impl Server {
    async fn post(
        &self,
        (path, body): wire::Call,
        limits: &Arc<dyn Limits>,
    ) -> Result<Reply, Error> {
        let url = format!("{}{path}", self.url);
        let reply = self.client.post(&url, body, limits).await;
        let reply = reply.map_err(|error| Error::RuntimeError(error.to_string()))?;
        if !(200..300).contains(&reply.status) {
            let message = format!("the LLM server responded with {}", reply.summary());
            return Err(Error::RuntimeError(message));
        }
        Ok(reply)
    }
}

#[async_trait]
impl Llm for Models {
    async fn infer(
        &self,
        model: String,
        prompt: String,
        params: InferencingParams,
        limits: Arc<dyn Limits>,
    ) -> Result<InferencingResult, Error> {
        let server = self.server(&model)?;
        let call = wire::infer(server.api, &model, prompt, params)?;
        wire::inference(server.api, &server.post(call, &limits).await?.body)
    }

    async fn embed(
        &self,
        model: String,
        texts: Vec<String>,
        limits: Arc<dyn Limits>,
    ) -> Result<EmbeddingsResult, Error> {
        let (server, count) = (self.server(&model)?, texts.len());
        let call = wire::embed(server.api, &model, texts);
        wire::embeddings(server.api, &server.post(call, &limits).await?.body, count)
    }
}
