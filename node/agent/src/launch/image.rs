//! Pulls a container's image, and selects and compiles the program to run.

use super::start::ContainerStart;
use super::{Launcher, StartFailure, config_error, setup};
use crate::env;
use crate::images::{
    ImageCommand, ImageFailure, LoadedImage, LocalImage, PodEvents, PreparedImage, Programs,
    Unpacked, secrets,
};
use crate::pod::bound::BoundPod;
use crate::pod::desired::{DesiredContainer, PullPolicy};
use crate::pod::state::HoldReason;
use euston_client::{EventType, reference};
use euston_interfaces::policy::{Capabilities, Mode};
use euston_runtime::{ApplicationImage, Confinement};
use euston_sandbox::Image;
use std::sync::Arc;
use std::time::Instant;

/// What the container runs, if the capability policy allows it. Records the events of the pull.
pub(super) async fn prepare(
    launcher: &Launcher,
    start: &ContainerStart<'_>,
    since: Instant,
) -> Result<PreparedImage, StartFailure> {
    let ContainerStart {
        desired, dir, ip, ..
    } = *start;
    let pod: &BoundPod = start.pod;
    let (name, about) = (&desired.image, &reference(pod));
    let events = PodEvents {
        recorder: &launcher.events,
        about,
    };
    let secrets = secrets::of_pod(&launcher.configs, pod, name, since, events).await;
    // The container has not ended by itself, so neither a moved tag nor a registry's outage may affect it.
    let policy = match desired.pull {
        PullPolicy::Always if start.is_returning => PullPolicy::IfNotPresent,
        wanted => launcher.pull_policy(wanted),
    };
    let present = launcher
        .images
        .ensure(name, policy, since, &secrets, events)
        .await;
    let LocalImage { id, loaded, pulled } = present.map_err(|none| (none.why, none.message))?;
    let message = match pulled {
        Some((took, bytes)) => format!(
            "Successfully pulled image {name:?} in {} ms. Image size: {bytes} bytes.",
            took.as_millis()
        ),
        None => format!("Container image {name:?} already present on machine"),
    };
    events.record("Pulled", message);
    let (application, launch) = match loaded {
        LoadedImage::Program(image) => (Arc::new(standalone(image, desired)), None),
        // Boxed: thousands of containers may wait for an image above.
        LoadedImage::Bundle(unpacked) => {
            Box::pin(async {
                let whole = pod.whole();
                let environment =
                    setup::environment(launcher, &whole, &desired.name, dir, ip, since);
                let (container, env) = environment.await.map_err(config_error)?;
                let selected = select(unpacked, &container, &env, desired, events).await;
                let (application, launch) = selected.map_err(|(why, error)| {
                    if why == HoldReason::ImageInspect {
                        launcher.images.recheck_next_time(name);
                    }
                    (why, ImageFailure::cannot_run(name, error).message)
                })?;
                Ok::<_, StartFailure>((application, Some(launch)))
            })
            .await?
        }
    };
    Ok(PreparedImage {
        confinement: confine(launcher, pod, &id, application.capabilities(), events).await?,
        id,
        application,
        launch,
    })
}

/// Arguments select the command of a program that also serves HTTP. For a resident one with a port, they select the server.
fn standalone(program: Arc<Image>, desired: &DesiredContainer) -> ApplicationImage {
    let is_command = match desired.declares_ports && program.info().is_resident() {
        true => desired.has_own_socket,
        false => desired.chosen,
    };
    ApplicationImage::standalone(program, is_command)
}

/// Checks the capabilities of the image with the digest in `id`, and records an event for a violation that is tolerated.
async fn confine(
    launcher: &Launcher,
    pod: &BoundPod,
    id: &str,
    imported: Capabilities,
    events: PodEvents<'_>,
) -> Result<Arc<Confinement>, StartFailure> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let policy = launcher.capabilities.wait_for(namespace).await;
    let policy = policy.map_err(config_error)?;
    let confinement = Confinement::new(&launcher.capabilities, namespace, policy);
    let admitted = confinement.admit(imported);
    admitted.map_err(|why| config_error(format!("image {id} {why}")))?;
    if let Some(why) = policy.violation(namespace, imported) {
        let (kind, reason, effect) = match policy.mode() {
            Mode::Warn => (EventType::Warning, "CapabilityViolation", "are not denied"),
            _ => (EventType::Normal, "CapabilitiesDenied", "will fail"),
        };
        let message = format!("Image {id} {why}; these calls {effect}");
        events.record_as(kind, reason, message);
    }
    Ok(Arc::new(confinement))
}

/// The application of an unpacked image, and its command line.
async fn select(
    unpacked: Arc<Unpacked>,
    container: &k8s_openapi::api::core::v1::Container,
    env: &env::Env,
    desired: &DesiredContainer,
    events: PodEvents<'_>,
) -> Result<(Arc<ApplicationImage>, ImageCommand), StartFailure> {
    let bad_image = |message| (HoldReason::ImageInspect, message);
    let bundle = &unpacked.bundle;
    let work_dir = container
        .working_dir
        .as_deref()
        .filter(|dir| !dir.is_empty());
    let search = bundle.config().search_path(env.get("PATH"), work_dir);
    let site = unpacked.site(events.tenant()).await.map_err(bad_image)?;
    let (application, args) = match unpacked.spin(events).await.map_err(bad_image)? {
        Some(application) => (application, env::arguments(container, env)),
        None if bundle.is_only_site() => {
            if container.command.is_some() || container.args.is_some() {
                let why = "it is a static site, which takes no command or arguments";
                return Err((HoldReason::Create, why.to_owned()));
            }
            let application = ApplicationImage::standalone(Arc::new(Image::empty()), false);
            (Arc::new(application.with_site(site)), Vec::new())
        }
        None => {
            let command = env.expand_all(&container.command);
            let args = env.expand_all(&container.args);
            let name = container.image.as_deref().unwrap_or_default();
            let why = match command.is_empty() {
                true => HoldReason::ImageInspect,
                false => HoldReason::Create,
            };
            let found = bundle.launch(name, &command, &args, &search);
            let (file, args) = found.map_err(|error| (why, error.to_string()))?;
            let program = unpacked
                .program(file, events.tenant(), Some(events))
                .await
                .map_err(bad_image)?;
            let application = standalone(program, desired);
            (Arc::new(application.with_site(site)), args)
        }
    };
    let programs = Arc::new(Programs {
        unpacked,
        search,
        tenant: events.tenant(),
    });
    Ok((application, ImageCommand { args, programs }))
}
