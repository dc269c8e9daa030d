//! Lists the images of the cluster's registry, and reads what an image imports.

use std::collections::BTreeSet;
use std::error::Error;
use std::iter::once;
use std::time::Duration;

use axum::http::StatusCode;
use euston_images::{
    Bundle, Capabilities, Contents, ImageClient, ImageError, Keyring, Puller, Reference,
};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::Shared;
use crate::failure::Failure;

const LIST_TIMEOUT: Duration = Duration::from_secs(12);
const INSPECT_TIMEOUT: Duration = Duration::from_secs(60);

impl From<ImageError> for Failure {
    fn from(error: ImageError) -> Self {
        let code = match &error {
            ImageError::Refused { status, .. } => *status,
            ImageError::NotFound { .. } | ImageError::NotThere { .. } => StatusCode::NOT_FOUND,
            _ => StatusCode::BAD_GATEWAY,
        };
        Self::new(code, error)
    }
}

fn timed_out(_: impl Error) -> Failure {
    Failure::new(StatusCode::GATEWAY_TIMEOUT, "the registry timed out")
}

fn unusable(error: impl ToString) -> Failure {
    Failure::new(StatusCode::UNPROCESSABLE_ENTITY, error)
}

pub(crate) async fn list(shared: &Shared) -> Result<Value, Failure> {
    let images = ImageClient::new(shared.cluster.client.clone());
    let listed = timeout(LIST_TIMEOUT, images.list_all()).await;
    Ok(json!(listed.map_err(timed_out)??))
}

/// Inspects the parameter `image`. Another registry is contacted only with `external`, and without credentials.
pub(crate) async fn inspect(shared: &Shared, query: &str) -> Result<Value, Failure> {
    let parameter =
        |wanted| form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == wanted);
    let (_, image) = parameter("image").unwrap_or_default();
    let reference: Reference = image.parse().map_err(unusable)?;
    if reference.host.is_some() && parameter("external").is_none_or(|(_, value)| value != "true") {
        return Err(unusable(format!("{image} is in another registry")));
    }
    let work = async {
        let permit = shared.binaries.clone().acquire_owned().await;
        let puller = Puller::new(Some(shared.cluster.client.clone()), Vec::new());
        let keyring = Keyring::default();
        let opened = puller.find("inspect image", &reference, &keyring).await?;
        let dir = tempfile::tempdir().map_err(unusable)?;
        let bundle = opened.found.unpack(dir.path()).await?;
        let task = tokio::task::spawn_blocking(move || {
            let _held = (permit, dir);
            describe(&bundle).map_err(unusable)
        });
        task.await.map_err(unusable)?
    };
    let result = timeout(INSPECT_TIMEOUT, Box::pin(work)).await;
    result.map_err(timed_out)?
}

/// The imports of the default program, or of all components of a Spin application.
fn describe(bundle: &Bundle) -> Result<Value, Box<dyn Error>> {
    let (mut capabilities, mut imports) = (Capabilities::NONE, BTreeSet::new());
    let mut add = |contents: Contents| {
        capabilities |= contents.capabilities();
        imports.extend(contents.imports);
    };
    if let Some(spin) = bundle.spin() {
        for component in &spin.app().components {
            let dependencies = component.parts();
            for source in once(&component.source).chain(dependencies.map(|other| &other.source)) {
                add(Contents::read(&spin.read_wasm(source)?)?);
            }
        }
        capabilities |= spin.app().trigger_capabilities();
    } else if !bundle.is_only_site() {
        add(Contents::read(&std::fs::read(bundle.default_program()?)?)?);
    }
    Ok(json!({"capabilities": capabilities.names(), "imports": imports}))
}
