//! Reads and writes the Service and the Ingress of an application.

use euston_release::{Action, Objects, Write};

use super::target::Target;

/// A role may lack Ingresses.
pub(crate) async fn read(target: &Target, name: &str) -> anyhow::Result<Objects> {
    let service = target.get("Service", name).await?;
    Ok(Objects::new(
        name,
        service,
        target.get_optional("Ingress", name).await?,
    ))
}

pub(crate) async fn write(
    target: &Target,
    name: &str,
    writes: Vec<Write>,
    dry_run: bool,
) -> anyhow::Result<()> {
    for Write {
        kind,
        action,
        mut body,
    } in writes
    {
        // Controllers change the objects' status at any time.
        if let Some(metadata) = body["metadata"].as_object_mut() {
            metadata.remove("resourceVersion");
        }
        match action {
            Action::Create => drop(target.apply(&body, dry_run).await?),
            Action::Patch => drop(target.merge(&body, dry_run).await?),
            Action::Delete if dry_run => {}
            Action::Delete => target.delete(kind.name(), name).await?,
        }
    }
    Ok(())
}
