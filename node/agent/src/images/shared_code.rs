//! Compiled code from the servers, while they are reachable.

use crate::config::AgentConfig;
use crate::heartbeat::Offline;
use async_trait::async_trait;
use bytes::Bytes;
use euston_code::CodeClient;
use euston_sandbox::{CodeRequest, CodeSource};

pub(crate) struct SharedCode {
    client: CodeClient,
    offline: Offline,
}

impl SharedCode {
    pub(crate) fn new(config: &AgentConfig, offline: Offline) -> Self {
        let client = CodeClient::new(config.client.clone(), config.ca_pem.clone());
        Self { client, offline }
    }
}

#[async_trait]
impl CodeSource for SharedCode {
    async fn find(&self, request: &CodeRequest) -> Option<Bytes> {
        self.offline.unless(self.client.find(request)).await?
    }

    async fn compile(&self, request: &CodeRequest) -> Option<Bytes> {
        self.offline.unless(self.client.compile(request)).await?
    }
}
