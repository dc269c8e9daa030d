//! Checks whether guests can run on a node, without compiling them.

use bytes::Bytes;
use euston_images::{Capabilities, Contents, ImageRequirements, world};
use euston_sandbox::ImageInfo;
use euston_spin::{App, Component, Content};
use serde::Serialize;

/// Whether a guest can run.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Verdict {
    pub(super) runnable: bool,
    /// Why it cannot start.
    pub(super) problems: Vec<String>,
    /// What may fail once it runs.
    pub(super) warnings: Vec<String>,
}

impl Verdict {
    pub(super) fn new(problems: Vec<String>, warnings: Vec<String>) -> Self {
        Self {
            runnable: problems.is_empty(),
            problems,
            warnings,
        }
    }

    pub(super) fn failed(problem: impl ToString) -> Self {
        Self::new(vec![problem.to_string()], Vec::new())
    }

    /// Also returns what a node sees of the binary, if it can run.
    pub(super) fn of_wasm(wasm: &[u8]) -> (Self, Option<ImageInfo>) {
        let info = match euston_sandbox::check(wasm) {
            Ok(info) => info,
            Err(error) => return (Self::failed(error), None),
        };
        let unsupported = euston_sandbox::unsupported_imports(&info);
        let warning = (!unsupported.is_empty()).then(|| {
            format!(
                "calls to these unsupported imports return an error: {}",
                unsupported.join(", ")
            )
        });
        (Self::new(Vec::new(), Vec::from_iter(warning)), Some(info))
    }
}

/// The imports and exports of a binary.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Binary {
    pub(super) world: Option<String>,
    #[serde(flatten)]
    pub(super) contents: Contents,
    pub(super) needs: ImageRequirements,
}

impl From<Contents> for Binary {
    fn from(contents: Contents) -> Self {
        Self {
            world: world(&contents),
            needs: ImageRequirements::of(&contents),
            contents,
        }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct SpinReport {
    pub(super) name: String,
    pub(super) routes: Vec<Route>,
    pub(super) components: Vec<ComponentReport>,
    #[serde(skip)]
    pub(super) trigger_capabilities: Capabilities,
}

#[derive(Debug, Serialize)]
pub(super) struct Route {
    /// `None` for a private endpoint.
    pub(super) route: Option<String>,
    /// `None` for a static response.
    pub(super) component: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ComponentReport {
    pub(super) id: String,
    /// Bytes of the binary, composed with its dependencies.
    pub(super) size: u64,
    pub(super) files: usize,
    pub(super) redis_channels: Vec<String>,
    pub(super) allowed_outbound_hosts: Vec<String>,
    pub(super) key_value_stores: Vec<String>,
    pub(super) databases: Vec<String>,
    #[serde(flatten)]
    pub(super) binary: Option<Binary>,
    #[serde(flatten)]
    verdict: Verdict,
}

impl SpinReport {
    /// Checks each component. `read` returns the bytes of a binary.
    pub(super) fn new(app: &App, read: impl Fn(&Content) -> std::io::Result<Bytes>) -> Self {
        let routes = app.http.iter().map(|trigger| Route {
            route: trigger
                .route
                .as_ref()
                .map(|route| format!("{}{route}", app.base.trim_end_matches('/'))),
            component: trigger.handler.component().map(str::to_owned),
        });
        let check =
            |c| ComponentReport::new(app, c, euston_agent::compose_spin_component(c, &read));
        Self {
            name: app.name.clone(),
            routes: routes.collect(),
            components: app.components.iter().map(check).collect(),
            trigger_capabilities: app.trigger_capabilities(),
        }
    }

    /// The verdicts of all components in one.
    pub(super) fn verdict(&self) -> Verdict {
        let (mut problems, mut warnings) = (Vec::new(), Vec::new());
        for ComponentReport { id, verdict, .. } in &self.components {
            let named = |message| format!("component {id:?}: {message}");
            problems.extend(verdict.problems.iter().map(named));
            warnings.extend(verdict.warnings.iter().map(named));
        }
        Verdict::new(problems, warnings)
    }
}

impl ComponentReport {
    fn new(app: &App, component: &Component, wasm: Result<Bytes, String>) -> Self {
        let id = component.id.as_str();
        let redis = app.redis.iter().filter(|trigger| trigger.component == id);
        let redis_channels: Vec<_> = redis.map(|trigger| trigger.channel.clone()).collect();
        let verdict = match wasm.as_deref().map(Verdict::of_wasm) {
            Err(error) => Verdict::failed(error),
            Ok((verdict, Some(info))) => {
                let checked = app.check_exports(id, &info.exports);
                checked.map_or_else(Verdict::failed, |()| verdict)
            }
            Ok((verdict, None)) => verdict,
        };
        let wasm = wasm.unwrap_or_default();
        Self {
            id: id.to_owned(),
            size: wasm.len() as u64,
            files: component.files.len(),
            redis_channels,
            allowed_outbound_hosts: component.allowed_outbound_hosts.clone(),
            key_value_stores: component.key_value_stores.clone(),
            databases: component.databases.clone(),
            binary: Contents::read(&wasm).ok().map(Binary::from),
            verdict,
        }
    }
}
