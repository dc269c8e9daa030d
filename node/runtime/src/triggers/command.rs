//! Spin's command trigger: the container runs one component, and ends with it.

use super::LOG_CONTEXT;
use crate::error::ConfigResult;
use euston_sandbox::{LogLevel, Output};
use euston_spin::App;

/// Drops all command triggers but the first, as Spin does.
pub(crate) fn retain_first(app: &mut App, output: &dyn Output) -> ConfigResult<()> {
    if let [first, _, ..] = &app.command[..] {
        let message = format!(
            "only the first command trigger runs, with component {:?}; set {} to select another",
            first.component,
            euston_spin::ENV_COMPONENTS
        );
        output.log(LogLevel::Warn, LOG_CONTEXT, &message);
        *app = app.retain(&first.component)?;
    }
    Ok(())
}

/// The container's arguments, with the component's ID as the program's name.
pub(crate) fn arguments(component: &str, container: &[String]) -> Vec<String> {
    let given = container.iter().skip(1).cloned();
    std::iter::once(component.to_owned()).chain(given).collect()
}
