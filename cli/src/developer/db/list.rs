//! `euston db list`.

use std::collections::HashMap;

use euston_api::time::human_duration;
use euston_client::Api;
use euston_database_service::history::protocol::{Deleted, History, Overview};
use euston_kinds::data::Database;
use kube::api::ListParams;
use serde_json::json;

use super::history;
use super::session::{Session, request};
use crate::common::output::{self, Format};

/// The first column is the namespace.
fn print<const N: usize>(
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
    all_namespaces: bool,
) -> anyhow::Result<()> {
    let skipped = usize::from(!all_namespaces);
    let rows = Vec::from_iter(rows.map(|cells| cells[skipped..].to_vec()));
    output::text(&output::table(&header[skipped..], &rows))
}

impl Session {
    async fn overview(&self, all_namespaces: bool) -> anyhow::Result<Overview> {
        let overview =
            history::overview(&self.client, (!all_namespaces).then_some(&self.namespace)).await?;
        output::warnings(overview.disabled.as_slice());
        Ok(overview)
    }

    pub(super) async fn list(&self, all_namespaces: bool) -> anyhow::Result<()> {
        let api = match all_namespaces {
            true => Api::all(self.client.clone()),
            false => self.api(),
        };
        let databases = request(api.list(&ListParams::default())).await?.items;
        // The objects are still of use while the data log has no quorum.
        let (overview, absent) = match self.overview(all_namespaces).await {
            Ok(overview) => (overview, "<none>"),
            Err(error) => {
                output::warnings(&[format!("cannot read the history: {error}")]);
                (Overview::default(), "<unknown>")
            }
        };
        let histories: HashMap<_, _> = overview
            .histories
            .iter()
            .map(|one| ((one.namespace.clone(), one.name.clone()), one))
            .collect();
        let history = |one: &Database| {
            histories
                .get(
                    &one.metadata
                        .namespace
                        .clone()
                        .zip(one.metadata.name.clone())?,
                )
                .copied()
        };
        if self.format == Format::Json {
            let entry = |one: &Database| {
                json!({
                    "namespace": one.metadata.namespace, "name": one.metadata.name, "type": one.data_kind(), "bytes": one.size(),
                    "owner": one.owner(), "ready": one.ready().is_some_and(|ready| ready.status == "True"),
                    "reason": one.ready().map(|ready| &ready.reason),
                    "historySince": history(one).map(|found| found.since), "historyBytes": history(one).map(|found| found.bytes),
                    "historyExactSince": history(one).and_then(|found| found.exact_since),
                })
            };
            return output::json(&Vec::from_iter(databases.iter().map(entry)));
        }
        let age = |time| human_duration(overview.now.duration_since(time).as_secs().max(0));
        let reach = |one: &History| format!("{} ({})", age(one.since), output::size(one.bytes));
        let exact = |one: &History| one.exact_since.map_or_else(|| "<unknown>".to_owned(), age);
        let row = |one: &Database| {
            [
                one.metadata.namespace.clone().unwrap_or_default(),
                one.metadata.name.clone().unwrap_or_default(),
                format!("{:?}", one.data_kind()),
                output::size(one.size()),
                one.owner().unwrap_or("<none>").to_owned(),
                one.readiness(),
                history(one).map_or_else(|| absent.to_owned(), reach),
                history(one).map_or_else(|| absent.to_owned(), exact),
            ]
        };
        print(
            [
                "NAMESPACE",
                "NAME",
                "TYPE",
                "SIZE",
                "OWNER",
                "READY",
                "HISTORY",
                "EXACT",
            ],
            databases.iter().map(row),
            all_namespaces,
        )
    }

    pub(super) async fn list_deleted(&self, all_namespaces: bool) -> anyhow::Result<()> {
        let deleted = self.overview(all_namespaces).await?.deleted;
        if self.format == Format::Json {
            return output::json(&deleted);
        }
        let row = |one: Deleted| {
            [
                one.namespace,
                one.name,
                one.id,
                format!("{:?}", one.kind),
                output::size(one.bytes),
                format!("{:.0}", one.deleted_at),
                format!("{:.0}", one.expires_at),
                if one.earlier_namespace {
                    "from an earlier namespace"
                } else {
                    ""
                }
                .to_owned(),
            ]
        };
        print(
            [
                "NAMESPACE",
                "NAME",
                "ID",
                "TYPE",
                "SIZE",
                "DELETED",
                "EXPIRES",
                "NOTE",
            ],
            deleted.into_iter().map(row),
            all_namespaces,
        )
    }
}
