//! Fetches one metric of a HorizontalPodAutoscaler and converts it to a replica count.

use euston_api::quantity::parse_milli;
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, ExternalMetricStatus, MetricSpec, MetricStatus, MetricTarget,
    ObjectMetricStatus, PodsMetricStatus, ResourceMetricStatus,
};
use kube::Client;

use super::plan::{MetricFailure, ReplicaRecommendation};
use super::proposal::{Proposal, Target, UsageTarget, of_share, of_whole, per_pod};
use super::source;

/// The client and scope for metric queries.
#[derive(Clone, Copy)]
pub(super) struct MetricQuery<'a> {
    pub(super) client: &'a Client,
    pub(super) namespace: &'a str,
    /// The target's pod selector.
    pub(super) selector: &'a str,
    pub(super) target: Target<'a>,
}

fn named(name: String, proposal: Proposal, status: MetricStatus) -> ReplicaRecommendation {
    ReplicaRecommendation {
        replicas: proposal.replicas,
        name,
        status,
    }
}

/// The target's `averageValue`, in thousandths.
fn average(target: &MetricTarget) -> Option<i64> {
    target.average_value.as_ref().and_then(parse_milli)
}

pub(super) async fn wish(
    metric: &MetricSpec,
    asked: MetricQuery<'_>,
) -> Result<ReplicaRecommendation, MetricFailure> {
    let type_ = metric.type_.clone();
    let status = MetricStatus {
        type_: type_.clone(),
        ..MetricStatus::default()
    };
    let trouble = |reason: &'static str| move |message: String| MetricFailure { reason, message };
    if let Some(source) = &metric.resource {
        let (proposal, name) = of_resource(&source.name, None, &source.target, asked)
            .await
            .map_err(trouble("FailedGetResourceMetric"))?;
        let current = proposal.current.clone();
        let resource = Some(ResourceMetricStatus {
            name: source.name.clone(),
            current,
        });
        return Ok(named(name, proposal, MetricStatus { resource, ..status }));
    }
    if let Some(source) = &metric.container_resource {
        let container = Some(source.container.as_str());
        let (proposal, name) = of_resource(&source.name, container, &source.target, asked)
            .await
            .map_err(trouble("FailedGetContainerResourceMetric"))?;
        let container_resource = Some(ContainerResourceMetricStatus {
            container: source.container.clone(),
            name: source.name.clone(),
            current: proposal.current.clone(),
        });
        return Ok(named(
            name,
            proposal,
            MetricStatus {
                container_resource,
                ..status
            },
        ));
    }
    if let Some(source) = &metric.pods {
        let failed = trouble("FailedGetPodsMetric");
        let MetricQuery {
            client,
            namespace,
            selector,
            target,
        } = asked;
        let samples = source::of_pods(client, namespace, selector, &source.metric)
            .await
            .map_err(failed)?;
        let aim = UsageTarget::Average {
            milli: average(&source.target).unwrap_or(1),
            resource: None,
        };
        let proposal = per_pod(&aim, &samples, &target).map_err(failed)?;
        let current = proposal.current.clone();
        let pods = Some(PodsMetricStatus {
            metric: source.metric.clone(),
            current,
        });
        let name = format!("pods metric {}", source.metric.name);
        return Ok(named(name, proposal, MetricStatus { pods, ..status }));
    }
    if let Some(source) = &metric.object {
        let failed = trouble("FailedGetObjectMetric");
        let object = &source.described_object;
        let value = source::of_object(asked.client, asked.namespace, object, &source.metric).await;
        let proposal =
            of_value(value.map_err(failed)?, &source.target, &asked.target).map_err(failed)?;
        let name = format!("{} metric {}", object.kind, source.metric.name);
        let object = Some(ObjectMetricStatus {
            current: proposal.current.clone(),
            described_object: object.clone(),
            metric: source.metric.clone(),
        });
        return Ok(named(name, proposal, MetricStatus { object, ..status }));
    }
    if let Some(source) = &metric.external {
        let failed = trouble("FailedGetExternalMetric");
        let value = source::external(asked.client, asked.namespace, &source.metric).await;
        let proposal =
            of_value(value.map_err(failed)?, &source.target, &asked.target).map_err(failed)?;
        let name = format!("external metric {}", source.metric.name);
        let current = proposal.current.clone();
        let external = Some(ExternalMetricStatus {
            current,
            metric: source.metric.clone(),
        });
        return Ok(named(name, proposal, MetricStatus { external, ..status }));
    }
    Err(trouble("InvalidMetricSourceType")(format!(
        "unknown metric source type {type_:?}"
    )))
}

/// The proposal for a metric that has one value for all pods.
fn of_value(value: i64, aim: &MetricTarget, target: &Target<'_>) -> Result<Proposal, String> {
    match (average(aim), aim.value.as_ref().and_then(parse_milli)) {
        (Some(each), _) => Ok(of_share(value, each, target)),
        (None, Some(all)) => of_whole(value, all, target),
        (None, None) => {
            Err("neither a value target nor an average value target was set".to_owned())
        }
    }
}

async fn of_resource(
    resource: &str,
    container: Option<&str>,
    target: &MetricTarget,
    asked: MetricQuery<'_>,
) -> Result<(Proposal, String), String> {
    let what = if container.is_some() {
        "container resource"
    } else {
        "resource"
    };
    let (aim, name) = match (average(target), target.average_utilization) {
        (Some(milli), _) => (
            UsageTarget::Average {
                milli,
                resource: Some(resource),
            },
            format!("{resource} {what}"),
        ),
        (None, Some(percent)) => (
            UsageTarget::Utilization {
                percent,
                resource,
                container,
            },
            format!("{resource} {what} utilization (percentage of request)"),
        ),
        (None, None) => {
            return Err("neither a utilization target nor a value target was set".to_owned());
        }
    };
    let failed = |why: String| format!("failed to get {resource} utilization: {why}");
    let MetricQuery {
        client,
        namespace,
        selector,
        target,
    } = asked;
    let samples = source::usage(client, namespace, selector, resource, container)
        .await
        .map_err(failed)?;
    let proposal = per_pod(&aim, &samples, &target).map_err(failed)?;
    Ok((proposal, name))
}
