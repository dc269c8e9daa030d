//! Moves middleware from a manifest's triggers to components, where a locked application has it.

use serde_json::Value;

use crate::app::App;
use crate::error::{Result, fail};
use crate::triggers::Handler;

/// A component of the manifest behind one trigger's middleware.
pub(super) struct Pipeline {
    /// Its ID in the application.
    pub(super) id: String,
    /// Its ID in the manifest.
    pub(super) component: String,
    /// Dependencies as the manifest states them.
    pub(super) middleware: Vec<Value>,
}

/// `lists` has the middleware of each HTTP trigger. A trigger that shares its component is pointed at a copy of it, named
/// as in Spin.
pub(super) fn assign(app: &mut App, lists: Vec<Vec<Value>>) -> Result<Vec<Pipeline>> {
    let invoked = app.triggers().into_iter().filter_map(|t| t.component());
    let invoked: Vec<_> = invoked.map(str::to_owned).collect();
    let mut pipelines = Vec::new();
    for (trigger, middleware) in app.http.iter_mut().zip(lists) {
        if middleware.is_empty() {
            continue;
        }
        let Handler::Component(id) = &mut trigger.handler else {
            fail!(
                "trigger {:?}: a static response cannot have middleware",
                trigger.id
            );
        };
        let component = id.clone();
        if invoked.iter().filter(|other| **other == component).count() > 1 {
            *id = format!("{component}-for-{}", trigger.id);
        }
        pipelines.push(Pipeline {
            id: id.clone(),
            component,
            middleware,
        });
    }
    Ok(pipelines)
}
