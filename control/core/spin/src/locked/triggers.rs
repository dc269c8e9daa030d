//! Trigger settings, which have the same form in a manifest and in a locked application.

use std::collections::BTreeMap;

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::app::{Handler, HttpTrigger, RedisTrigger, StaticResponse};
use crate::error::{Context, Result, fail};

/// Collects an application's triggers.
pub(crate) struct Triggers {
    pub(crate) base: String,
    pub(crate) http: Vec<HttpTrigger>,
    pub(crate) redis: Vec<RedisTrigger>,
    redis_address: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HttpConfig {
    route: Value,
    component: Option<String>,
    static_response: Option<StaticConfig>,
    executor: Option<Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StaticConfig {
    status_code: Option<u16>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    body: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RedisConfig {
    component: String,
    channel: String,
    address: Option<String>,
    /// Older versions of Spin accept this field and give it no meaning.
    #[serde(rename = "executor")]
    _executor: Option<Value>,
}

impl Triggers {
    /// `settings` are the application-wide settings by trigger type.
    pub(crate) fn new(settings: &Map<String, Value>) -> Result<Self> {
        Ok(Self {
            base: only_setting(settings, "http", "base")?.unwrap_or("/".into()),
            redis_address: only_setting(settings, "redis", "address")?,
            http: Vec::new(),
            redis: Vec::new(),
        })
    }

    pub(crate) fn add(&mut self, id: &str, kind: &str, config: Value) -> Result<()> {
        let place = format!("trigger {id:?}");
        let id = id.to_owned();
        match kind {
            "http" => {
                let config = HttpConfig::deserialize(config).at(&place)?;
                self.http.push(config.convert(id).at(&place)?);
            }
            "redis" => {
                let RedisConfig {
                    component,
                    channel,
                    address,
                    ..
                } = RedisConfig::deserialize(config).at(&place)?;
                let Some(address) = address.or_else(|| self.redis_address.clone()) else {
                    fail!("{place}: set address in the trigger or in [application.trigger.redis]");
                };
                self.redis.push(RedisTrigger {
                    id,
                    component,
                    address,
                    channel,
                });
            }
            _ => fail!(
                "{place}: trigger type {kind:?} is not supported; the supported types are http and redis"
            ),
        }
        Ok(())
    }
}

/// The one application-wide setting that a trigger type has.
fn only_setting(settings: &Map<String, Value>, kind: &str, name: &str) -> Result<Option<String>> {
    // The value is copied for every trigger.
    const BYTES_MAX: usize = 2048;
    let place = format!("application.trigger.{kind}");
    let table = settings
        .get(kind)
        .map(BTreeMap::<String, String>::deserialize);
    let mut table = table.transpose().at(&place)?.unwrap_or_default();
    match (table.remove(name), table.keys().find(|key| *key != "type")) {
        (_, Some(other)) => fail!("{place}: unknown field {other:?}, expected {name:?}"),
        (Some(value), _) if value.len() > BYTES_MAX => {
            fail!("{place}: {name} is longer than {BYTES_MAX} bytes")
        }
        (value, _) => Ok(value),
    }
}

impl HttpConfig {
    fn convert(self, id: String) -> Result<HttpTrigger> {
        if let Some(kind) = self.executor.as_ref().map(|executor| &executor["type"])
            && !matches!(
                kind.as_str(),
                Some("http" | "spin" | "wasi" | "wasip3-unstable")
            )
        {
            fail!("executor {kind} is not supported; rebuild the component as a wasi:http handler");
        }
        let route = match self.route {
            Value::String(route) => Some(route),
            private if private == json!({"private": true}) => None,
            _ => fail!("route must be a string or {{ private = true }}"),
        };
        let handler = match (self.component, self.static_response) {
            (Some(id), None) => Handler::Component(id),
            (None, Some(response)) => Handler::Static(response.convert().at("static_response")?),
            _ => fail!("exactly one of component and static_response is required"),
        };
        Ok(HttpTrigger { id, route, handler })
    }
}

impl StaticConfig {
    fn convert(self) -> Result<StaticResponse> {
        let mut headers = HeaderMap::new();
        for (name, value) in self.headers {
            let place = format!("header {name:?}");
            let value = HeaderValue::try_from(value).at(&place)?;
            headers
                .try_insert(HeaderName::try_from(name).at(&place)?, value)
                .at(&place)?;
        }
        Ok(StaticResponse {
            status: StatusCode::from_u16(self.status_code.unwrap_or(200)).at("status_code")?,
            headers,
            body: self.body.unwrap_or_default().into(),
        })
    }
}
