//! The `wagi` executor, as the sandbox's gateway for one component.

use crate::triggers::LOG_CONTEXT;
use bytes::Bytes;
use euston_sandbox::{Gateway, LogLevel, Output};
use euston_spin::{App, Cgi, CgiOutput};
use http::Response;
use http::request::Parts;
use std::sync::Arc;

struct CgiGateway {
    /// The settings of the component's triggers, with their routes. Of equal routes, the one that applies comes first.
    triggers: Vec<(Option<String>, Cgi)>,
    output: Arc<dyn Output>,
}

/// `None` unless the component's triggers have the executor.
pub(super) fn gateway(
    app: &App,
    component: &str,
    output: Arc<dyn Output>,
) -> Option<Arc<dyn Gateway>> {
    let own = app.http.iter().rev();
    let own = own.filter(|trigger| trigger.handler.component() == Some(component));
    let own = own.filter_map(|trigger| Some((trigger.route.clone(), trigger.cgi.clone()?)));
    let triggers: Vec<_> = own.collect();
    (!triggers.is_empty()).then(|| Arc::new(CgiGateway { triggers, output }) as _)
}

impl Gateway for CgiGateway {
    fn args(&self, request: &Parts) -> Vec<String> {
        let matched = request.headers.get("spin-raw-component-route");
        let matched = matched.map(http::HeaderValue::as_bytes);
        let mut triggers = self.triggers.iter();
        let found = triggers.find(|(route, _)| route.as_deref().map(str::as_bytes) == matched);
        // A call by the component's name matches none of its routes.
        let found = found.or(self.triggers.first());
        found.map_or_else(Vec::new, |(_, cgi)| cgi.args(request))
    }

    fn env(&self, request: &Parts, body_bytes: usize) -> Vec<(String, String)> {
        Vec::from_iter(Cgi::env(request, body_bytes))
    }

    fn response(&self, output: &Bytes) -> Result<Response<Bytes>, String> {
        let parsed = CgiOutput::parse(output).map_err(|error| error.to_string())?;
        if let Some(line) = parsed.skipped {
            let message = format!("the program wrote {line:?}, which is not a valid header");
            self.output.log(LogLevel::Warn, LOG_CONTEXT, &message);
        }
        Ok(parsed.response)
    }
}
