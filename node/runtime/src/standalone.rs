//! A component without a manifest. Only its capabilities restrict it: it has the container's environment and directories,
//! every `SPIN_VARIABLE_*`, the pod's buckets, its SQLite databases, and the servers that NetworkPolicies allow.

use crate::backends::{BackendFactory, Backends};
use crate::config::Process;
use crate::error::ConfigResult;
use crate::host::resources::PodResources;
use crate::image::ApplicationImage;
use crate::plan::{ApplicationPlan, ComponentPlan};
use euston_data::names::Bindings;
use euston_interfaces::{Provider, uses};
use euston_sandbox::databases::{Databases, SqliteServices};
use euston_sandbox::llm::Llm;
use euston_sandbox::messaging::Messaging;
use euston_sandbox::sockets::Sockets;
use euston_sandbox::{Blobstore, KeyValue, Mount, OutboundHttp};
use euston_spin::RuntimeConfig;
use std::collections::BTreeSet;
use std::sync::Arc;

const VARIABLE_PREFIX: &str = "SPIN_VARIABLE_";
const DEFAULT_DATABASE: &str = "default";
const DATABASE_CLIENTS: [Provider; 5] = [
    Provider::Sqlite,
    Provider::Postgres,
    Provider::Mysql,
    Provider::Redis,
    Provider::Mqtt,
];

/// `opens_files` is whether a program of the container can open files.
pub(crate) fn plan(
    image: &ApplicationImage,
    process: Process,
    opens_files: bool,
    resources: &PodResources<'_>,
) -> ConfigResult<ApplicationPlan> {
    let component = image
        .components
        .first()
        .ok_or("the image has no component")?;
    let variables = process.env.iter().filter_map(|(name, value)| {
        let name = name.strip_prefix(VARIABLE_PREFIX)?.to_ascii_lowercase();
        Some((name, value.clone()))
    });
    let factory = Factory {
        resources,
        imports: &component.image.info().imports,
        opens_files,
    };
    let component = ComponentPlan {
        id: component.id.clone(),
        image: component.image.clone(),
        variables: variables.collect(),
        process,
        gateway: None,
        instance_memory_bytes: None,
        backends: Backends::build(resources.allowed, &factory)?,
    };
    Ok(ApplicationPlan {
        components: vec![component],
        ..ApplicationPlan::default()
    })
}

struct Factory<'a> {
    resources: &'a PodResources<'a>,
    imports: &'a [String],
    opens_files: bool,
}

impl BackendFactory for Factory<'_> {
    fn http(&self) -> Arc<dyn OutboundHttp> {
        self.resources.network.clone()
    }

    fn llm(&self) -> Option<Arc<dyn Llm>> {
        None
    }

    fn sockets(&self) -> Arc<dyn Sockets> {
        self.resources.network.clone()
    }

    fn key_value(&self) -> ConfigResult<Option<Arc<dyn KeyValue>>> {
        Ok(uses(self.imports, Provider::KeyValue).then(|| self.resources.buckets()))
    }

    fn databases(&self) -> ConfigResult<Option<Arc<Databases>>> {
        if !DATABASE_CLIENTS
            .iter()
            .any(|client| uses(self.imports, *client))
        {
            return Ok(None);
        }
        let named = self
            .resources
            .bindings
            .iter()
            .flat_map(Bindings::sqlite_labels);
        let labels = BTreeSet::from_iter(named.chain([DEFAULT_DATABASE])).into_iter();
        let labels = labels.map(|label| (label, RuntimeConfig::default().database_path(label)));
        let databases = (self.resources).databases(
            Arc::new(|_, _, _| true),
            labels,
            SqliteServices::new(),
            false,
        )?;
        Ok(Some(databases))
    }

    fn mounts(&self) -> Arc<[Mount]> {
        match self.opens_files {
            true => self.resources.mounts.clone(),
            false => Arc::default(),
        }
    }

    fn blobstore(&self) -> ConfigResult<Option<Arc<Blobstore>>> {
        self.resources.blobstore(self.imports)
    }

    fn messaging(&self) -> Option<Arc<dyn Messaging>> {
        uses(self.imports, Provider::Messaging).then(|| Arc::new(self.resources.messaging()) as _)
    }
}
