//! ServiceCIDR: the networks that Services get their addresses from.

use euston_api::field::{ErrorList, Path};
use euston_api::names;
use euston_api::time::whole_seconds;
use euston_model::strategy::{AGE, Column, NAME, Strategy};
use jiff::Timestamp;
use k8s_openapi::api::networking::v1::{ServiceCIDR, ServiceCIDRStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::Value;

use crate::common::cells;
use crate::common::macros::keeps_status_apart;

/// One network for each family.
const CIDRS_MAX: usize = 2;

/// The cluster's default Service network.
pub const SERVICE_NETWORK: &str = "10.96.0.0/16";
/// The name of its ServiceCIDR.
pub const SERVICE_NETWORK_NAME: &str = "kubernetes";

/// The rules of ServiceCIDRs.
pub struct ServiceCidrStrategy;

impl Strategy for ServiceCidrStrategy {
    type Object = ServiceCIDR;

    fn prepare_for_create(&self, network: &mut ServiceCIDR) {
        network.status = Some(ServiceCIDRStatus {
            conditions: Some(vec![ready(network)]),
        });
    }

    fn validate(&self, network: &ServiceCIDR) -> ErrorList {
        let mut errors = ErrorList::new();
        let cidrs = cidrs(network);
        let path = Path::new("spec").child("cidrs");
        if cidrs.is_empty() {
            errors.required(path, "at least one CIDR required");
            return errors;
        }
        if cidrs.len() > CIDRS_MAX {
            errors.invalid(path, cidrs, "may only hold up to 2 values");
            return errors;
        }
        for (index, cidr) in cidrs.iter().enumerate() {
            let path = path.index(index);
            errors.invalid_each(&path, cidr, names::canonical_cidr(cidr));
        }
        let family = |cidr: &String| names::parse_cidr(cidr).map(|c| c.address().is_ipv4());
        if let [first, second] = cidrs
            && let (Some(first), Some(second)) = (family(first), family(second))
            && first == second
        {
            errors.invalid(
                path,
                cidrs,
                "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64",
            );
        }
        errors
    }

    keeps_status_apart!();

    fn validate_update(&self, new: &ServiceCIDR, old: &ServiceCIDR) -> ErrorList {
        let mut errors = ErrorList::new();
        let (new, old) = (cidrs(new), cidrs(old));
        let path = Path::new("spec").child("cidrs");
        // A second family may be added, and nothing else.
        if new.len() < old.len() {
            errors.immutable(path, new, old);
        } else {
            for (index, (new, old)) in new.iter().zip(old).enumerate() {
                errors.immutable(path.index(index), new, old);
            }
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const COLUMNS: &[Column] = &[
            NAME,
            Column::string("CIDRs", "The networks, one for each family."),
            AGE,
        ];
        COLUMNS
    }

    fn row(&self, network: &ServiceCIDR, now: Timestamp) -> Vec<Value> {
        vec![
            cells::name(&network.metadata),
            cidrs(network).join(",").into(),
            cells::age(&network.metadata, now),
        ]
    }
}

/// The `Ready` condition. An IPv4 range is ready as soon as it is created.
fn ready(network: &ServiceCIDR) -> Condition {
    let mut cidrs = cidrs(network).iter().filter_map(|c| names::parse_cidr(c));
    let (status, reason, message) = if cidrs.any(|cidr| cidr.address().is_ipv4()) {
        ("True", "InUse", "Kubernetes Service CIDR is ready")
    } else {
        ("False", "NotUsed", "Services support only IPv4 addresses")
    };
    let created = network.metadata.creation_timestamp.clone();
    Condition {
        type_: "Ready".to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: created.unwrap_or_else(|| whole_seconds(Timestamp::UNIX_EPOCH)),
        observed_generation: None,
    }
}

fn cidrs(network: &ServiceCIDR) -> &[String] {
    let spec = network.spec.as_ref();
    spec.and_then(|s| s.cidrs.as_deref()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{check_create, check_row, check_update, created};

    fn network(cidrs: &[&str]) -> Value {
        json!({"metadata": {"name": "n"}, "spec": {"cidrs": cidrs}})
    }

    #[test]
    fn one_network_for_each_family() {
        let check = |cidrs: &[&str], expected: &[&str]| {
            check_create(&ServiceCidrStrategy, &network(cidrs), expected);
        };
        check(&["10.96.0.0/16"], &[]);
        check(&["10.96.0.0/16", "fd00::/112"], &[]);
        check(
            &[],
            &["spec.cidrs: Required value: at least one CIDR required"],
        );
        check(
            &["10.0.0.0/8", "fd00::/8", "11.0.0.0/8"],
            &[
                "spec.cidrs: Invalid value: [\"10.0.0.0/8\",\"fd00::/8\",\"11.0.0.0/8\"]: may only hold up to 2 values",
            ],
        );
        check(
            &["10.0.0.0/8", "11.0.0.0/8"],
            &[
                "spec.cidrs: Invalid value: [\"10.0.0.0/8\",\"11.0.0.0/8\"]: may specify no more than one IP for each IP family",
            ],
        );
        check(
            &["x"],
            &["spec.cidrs[0]: Invalid value: \"x\": must be a valid CIDR value"],
        );
        check(
            &["10.0.0.1/8"],
            &[
                "spec.cidrs[0]: Invalid value: \"10.0.0.1/8\": must be in canonical form (\"10.0.0.0/8\")",
            ],
        );
        check(
            &["FD00::/8"],
            &[
                "spec.cidrs[0]: Invalid value: \"FD00::/8\": must be in canonical form (\"fd00::/8\")",
            ],
        );
    }

    #[test]
    fn it_says_whether_addresses_come_from_it() {
        for (cidr, expect) in [("10.97.0.0/16", "True"), ("fd00::/112", "False")] {
            let status = created(&ServiceCidrStrategy, &network(&[cidr])).status;
            let conditions = status.and_then(|s| s.conditions).unwrap();
            assert_eq!(
                (&*conditions[0].type_, &*conditions[0].status),
                ("Ready", expect)
            );
        }
    }

    #[test]
    fn a_family_may_be_added() {
        let check = |old: &[&str], new: &[&str], expected: &[&str]| {
            check_update(&ServiceCidrStrategy, &network(old), &network(new), expected);
        };
        check(&["10.0.0.0/8"], &["10.0.0.0/8", "fd00::/8"], &[]);
        check(
            &["10.0.0.0/8"],
            &["11.0.0.0/8"],
            &["spec.cidrs[0]: Invalid value: \"11.0.0.0/8\": field is immutable"],
        );
        check(
            &["10.0.0.0/8", "fd00::/8"],
            &["10.0.0.0/8"],
            &["spec.cidrs: Invalid value: [\"10.0.0.0/8\"]: field is immutable"],
        );
        let row = [("Name", "n"), ("CIDRs", "10.0.0.0/8,fd00::/8")];
        check_row(
            &ServiceCidrStrategy,
            &network(&["10.0.0.0/8", "fd00::/8"]),
            0,
            &row,
        );
    }
}
