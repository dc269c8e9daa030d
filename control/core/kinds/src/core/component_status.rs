//! ComponentStatus: the health of the control plane's components. It is deprecated, but
//! `kubectl get cs` still uses it. Follows `pkg/registry/core/componentstatus`.

use euston_api::field::ErrorList;
use euston_model::cluster_status::ClusterStatus;
use euston_model::strategy::{Column, NAME, Strategy};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ComponentCondition, ComponentStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use crate::common::cells;

/// The one condition that there is.
const HEALTHY: &str = "Healthy";

/// Computes the ComponentStatuses.
pub struct ComponentStatusStrategy;

impl Strategy for ComponentStatusStrategy {
    type Object = ComponentStatus;

    fn validate(&self, _status: &ComponentStatus) -> ErrorList {
        ErrorList::new()
    }

    fn list_virtual(&self, cluster: &ClusterStatus) -> Vec<ComponentStatus> {
        // The controllers and the scheduler run on the store's leader.
        let leader =
            (!cluster.has_leader).then(|| "not running: the cluster has no leader".to_owned());
        vec![
            part("controller-manager", leader.clone()),
            part("etcd-0", cluster.store_error.clone()),
            part("scheduler", leader),
        ]
    }

    fn columns(&self) -> &'static [Column] {
        const COLUMNS: &[Column] = &[
            NAME,
            Column::string("Status", "Status of the component conditions"),
            Column::string("Message", "Message of the component conditions"),
            Column::string("Error", "Error of the component conditions"),
        ];
        COLUMNS
    }

    fn row(&self, part: &ComponentStatus, _now: Timestamp) -> Vec<Value> {
        let conditions = part.conditions.iter().flatten();
        let health = conditions.into_iter().find(|c| c.type_ == HEALTHY);
        let status = match health.map(|c| c.status.as_str()) {
            Some("True") => "Healthy",
            Some(_) => "Unhealthy",
            None => "Unknown",
        };
        let text = |of: fn(&ComponentCondition) -> &Option<String>| {
            health.and_then(|c| of(c).clone()).unwrap_or_default()
        };
        vec![
            cells::name(&part.metadata),
            status.into(),
            text(|c| &c.message).into(),
            text(|c| &c.error).into(),
        ]
    }
}

fn part(name: &str, error: Option<String>) -> ComponentStatus {
    ComponentStatus {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            ..ObjectMeta::default()
        },
        conditions: Some(vec![ComponentCondition {
            type_: HEALTHY.to_owned(),
            status: if error.is_none() { "True" } else { "False" }.to_owned(),
            message: error.is_none().then(|| "ok".to_owned()),
            error,
        }]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(cluster: &ClusterStatus, expect: [&str; 3]) {
        let parts = ComponentStatusStrategy.list_virtual(cluster);
        let rows = parts.iter().map(|part| {
            let row = ComponentStatusStrategy.row(part, Timestamp::UNIX_EPOCH);
            let cells = row.iter().map(|cell| cell.as_str().unwrap());
            cells.collect::<Vec<_>>().join("|")
        });
        assert_eq!(rows.collect::<Vec<_>>(), expect);
    }

    #[test]
    fn each_part_says_how_it_does() {
        let well = ClusterStatus {
            store_error: None,
            has_leader: true,
            buckets: Vec::new(),
        };
        check(
            &well,
            [
                "controller-manager|Healthy|ok|",
                "etcd-0|Healthy|ok|",
                "scheduler|Healthy|ok|",
            ],
        );
        let ill = ClusterStatus {
            store_error: Some("no leader".to_owned()),
            has_leader: false,
            buckets: Vec::new(),
        };
        check(
            &ill,
            [
                "controller-manager|Unhealthy||not running: the cluster has no leader",
                "etcd-0|Unhealthy||no leader",
                "scheduler|Unhealthy||not running: the cluster has no leader",
            ],
        );
    }
}
