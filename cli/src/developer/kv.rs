//! `euston kv`: reads and changes the key-value buckets of pods.

use std::io::Read;

use anyhow::{Context, bail};
use euston_api::keyvalue;
use form_urlencoded::Serializer;
use http::{Method, Request};
use http_body_util::BodyExt;
use kube::client::Body;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::common::destination::{self, Access, FirstEdition};
use crate::common::global::Global;
use crate::common::output;
use crate::common::output::Format;

#[derive(clap::Args, Debug, Clone)]
pub(crate) struct KvArgs {
    /// The namespace of the bucket [default: where a project with edition 2 deploys; otherwise default, regardless of the kubeconfig's context]
    #[arg(short, long, global = true)]
    pub(crate) namespace: Option<String>,
    /// The bucket
    #[arg(short, long, global = true, default_value = "default")]
    pub(crate) bucket: String,
    #[command(subcommand)]
    pub(crate) command: KvCommand,
}

#[derive(clap::Subcommand, Debug, Clone)]
pub(crate) enum KvCommand {
    /// Print the raw value of a key
    Get {
        /// The key
        key: String,
    },
    /// Write a value
    Put {
        /// The key
        key: String,
        /// The value [default: read from stdin]
        value: Option<String>,
    },
    /// List keys; `kubectl get buckets` lists buckets
    List {
        /// Key prefix
        #[arg(default_value = "")]
        prefix: String,
    },
    /// Delete keys; `kubectl delete bucket` deletes a whole bucket
    Delete {
        /// The keys
        #[arg(required = true)]
        keys: Vec<String>,
    },
    /// Show or set how long the bucket's entries live after each write
    Ttl {
        /// Such as 90s, 30m or 24h; 0 turns expiry off. Applies to later writes
        #[arg(value_parser = ttl_seconds)]
        duration: Option<u32>,
    },
}

fn ttl_seconds(text: &str) -> Result<u32, String> {
    const SECOND: i64 = 1_000_000_000;
    let nanoseconds = euston_api::duration::parse(text)?;
    let seconds = u32::try_from(nanoseconds / SECOND).ok();
    let seconds = seconds.filter(|_| nanoseconds % SECOND == 0);
    seconds.ok_or_else(|| format!("use 0 to {} whole seconds", u32::MAX))
}

/// A page of keys.
#[derive(Deserialize)]
struct Page {
    keys: Vec<String>,
    more: bool,
    #[serde(default, rename = "ttlSeconds")]
    ttl_seconds: u32,
}

/// One bucket of the cluster.
struct Bucket {
    client: kube::Client,
    namespace: String,
    name: String,
}

/// Runs a command about a bucket.
///
/// # Errors
/// When there is no cluster, or it refuses.
pub(crate) async fn run(options: KvArgs, global: &Global) -> anyhow::Result<()> {
    let is_destructive = match &options.command {
        KvCommand::Get { .. } | KvCommand::List { .. } => false,
        KvCommand::Put { .. } | KvCommand::Delete { .. } => true,
        KvCommand::Ttl { duration } => duration.is_some(),
    };
    let access = Access::namespaced(options.namespace.as_deref(), FirstEdition::DefaultNamespace);
    let connection = destination::open(global, access.destructive(is_destructive)).await?;
    let bucket = Bucket {
        namespace: connection.namespace().to_owned(),
        client: connection.client,
        name: options.bucket,
    };
    let format = global.output;
    match options.command {
        KvCommand::Get { key } => {
            let value = bucket.send(Method::GET, &[("key", &key)], Vec::new()).await;
            let value = value.with_context(|| bucket.attempt("read", &key))?;
            match format {
                Format::Json => output::json(&shown(&key, &value)),
                Format::Text => output::bytes(&value),
            }
        }
        KvCommand::Put { key, value } => {
            let value = match value {
                Some(value) => value.into_bytes(),
                None => {
                    let mut value = Vec::new();
                    // Read one byte over the limit, so that the server rejects the value and states
                    // the limit.
                    let most = keyvalue::VALUE_BYTES_MAX as u64 + 1;
                    let input = std::io::stdin().lock().take(most).read_to_end(&mut value);
                    input.context("cannot read the value from stdin")?;
                    value
                }
            };
            let done = bucket.send(Method::PUT, &[("key", &key)], value).await;
            done.with_context(|| bucket.attempt("write", &key))?;
            said(format, "written", &[key])
        }
        KvCommand::List { prefix } => {
            let mut all = Vec::new();
            let mut after = String::new();
            loop {
                let query = [("prefix", &*prefix), ("after", &*after)];
                let page = bucket.send(Method::GET, &query, Vec::new()).await;
                let page = page.with_context(|| bucket.attempt("list", &prefix))?;
                let page: Page =
                    serde_json::from_slice(&page).context("the response is not a list of keys")?;
                after = page.keys.last().cloned().unwrap_or_default();
                match format {
                    Format::Json => all.extend(page.keys),
                    Format::Text => output::list(&page.keys)?,
                }
                if !page.more {
                    break;
                }
            }
            match format {
                Format::Json => output::json(&all),
                Format::Text => Ok(()),
            }
        }
        KvCommand::Delete { keys } => {
            for key in &keys {
                let done = bucket
                    .send(Method::DELETE, &[("key", key)], Vec::new())
                    .await;
                done.with_context(|| bucket.attempt("delete", key))?;
            }
            said(format, "deleted", &keys)
        }
        KvCommand::Ttl { duration } => {
            let seconds = bucket.ttl(duration).await.with_context(|| {
                let (namespace, name) = (&bucket.namespace, &bucket.name);
                format!("cannot access the time to live of the bucket {namespace}/{name}")
            })?;
            match (format, seconds) {
                (Format::Json, _) => output::json(&json!({ "ttlSeconds": seconds })),
                (Format::Text, 0) => output::text("new entries do not expire\n"),
                (Format::Text, _) => {
                    output::text(&format!("new entries expire after {seconds}s\n"))
                }
            }
        }
    }
}

fn said(format: Format, done: &str, keys: &[String]) -> anyhow::Result<()> {
    match format {
        Format::Json => output::json(&json!({ done: keys })),
        Format::Text => output::list(&Vec::from_iter(
            keys.iter().map(|key| format!("{key} {done}")),
        )),
    }
}

/// A value in JSON: as text if it is text.
fn shown(key: &str, value: &[u8]) -> Value {
    use base64::Engine;
    match std::str::from_utf8(value) {
        Ok(text) => json!({ "key": key, "value": text }),
        Err(_) => {
            let encoded = base64::engine::general_purpose::STANDARD.encode(value);
            json!({ "key": key, "valueBase64": encoded })
        }
    }
}

impl Bucket {
    fn attempt(&self, verb: &str, key: &str) -> String {
        let Bucket {
            namespace, name, ..
        } = self;
        format!("cannot {verb} {key:?} in the bucket {namespace}/{name}")
    }

    /// Sets the time to live if there is a new one, and returns it.
    async fn ttl(&self, new: Option<u32>) -> anyhow::Result<u32> {
        let Some(seconds) = new else {
            let page = self
                .send(Method::GET, &[("limit", "1")], Vec::new())
                .await?;
            return Ok(serde_json::from_slice::<Page>(&page)?.ttl_seconds);
        };
        let text = seconds.to_string();
        match self.send(Method::PUT, &[("ttl", &text)], Vec::new()).await {
            // A server of release 0.1.0 takes the request for a write.
            Err(error) if error.to_string().contains("key is required") => {
                bail!("entries can expire only when every server is upgraded")
            }
            result => result.map(|_| seconds),
        }
    }

    async fn send(
        &self,
        method: Method,
        query: &[(&str, &str)],
        body: Vec<u8>,
    ) -> anyhow::Result<Vec<u8>> {
        let given = query.iter().filter(|(_, value)| !value.is_empty());
        let query = Serializer::new(String::new()).extend_pairs(given).finish();
        let path = keyvalue::path(&self.namespace, &self.name);
        let request = Request::builder()
            .method(method)
            .uri(format!("{path}?{query}"));
        let request = request.body(Body::from(body));
        let request = request.context("invalid namespace or bucket name")?;
        let response = self.client.send(request).await?;
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        if !status.is_success() {
            let said: Value = serde_json::from_slice(&body).unwrap_or_default();
            bail!("{}", said["message"].as_str().unwrap_or(status.as_str()));
        }
        Ok(body.to_vec())
    }
}
