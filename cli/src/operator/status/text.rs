//! A report on one screen. No I/O.

use euston_api::time::human_duration;
use euston_health::report::{Cluster, Count, Group, Problem, Replica, Report, State};
use jiff::Timestamp;

use crate::common::output::{printable, size, table};

/// `-o json` has the others.
const PROBLEMS_SHOWN: usize = 10;
/// So that one cause with many effects does not hide another.
const SHOWN_PER_REASON: usize = 3;

pub(super) fn render(report: &Report, now: Timestamp) -> String {
    let mut parts = Vec::new();
    if let Some(verdict) = &report.can_stop {
        parts.push(describe(&verdict.reasons, 0));
        parts.extend(
            verdict
                .allowed
                .then(|| format!("{} may be stopped now.\n", verdict.name)),
        );
    } else {
        parts.extend(report.cluster.as_ref().map(servers));
        parts.extend((!report.server.is_empty()).then(|| summary(report, now)));
        parts.push(describe(&report.problems, report.omitted));
        let verdict = match report.problems.is_empty() {
            true => "Nothing is broken.\n",
            false => "There are warnings, but no failures.\n",
        };
        parts.extend(report.healthy.then(|| verdict.to_owned()));
    }
    parts.retain(|part| !part.is_empty());
    parts.join("\n")
}

fn servers(cluster: &Cluster) -> String {
    let replica = |replica: Replica| match replica.lag {
        Some(lag @ 1..) if replica.state != State::Current => {
            format!("{} (lag {lag})", replica.state)
        }
        _ => replica.state.to_string(),
    };
    let rows = cluster.servers.iter().map(|server| {
        let cells = [
            Some(server.name.clone()),
            Some(server.health.clone()),
            Some(replica(server.store)),
            server.data_log.map(replica),
            server.images_missing.map(|count| match count {
                0 => "all".to_owned(),
                count => format!("{count} missing"),
            }),
            server.disk_free_bytes.map(size),
        ];
        cells
            .map(|cell| printable(cell.as_deref().unwrap_or("-")))
            .to_vec()
    });
    table(
        &[
            "SERVER",
            "STATE",
            "STORE",
            "DATA LOG",
            "IMAGE BLOBS",
            "FREE DISK",
        ],
        &Vec::from_iter(rows),
    )
}

fn summary(report: &Report, now: Timestamp) -> String {
    let group = |group: &Group| {
        let margin = match group.tolerates {
            _ if !group.quorum => "no quorum".to_owned(),
            _ if group.current <= group.voters / 2 => "quorum unknown".to_owned(),
            0 => "none may fail".to_owned(),
            count => format!("{count} may fail"),
        };
        format!(
            "{} of {} voters current, {margin}",
            group.current, group.voters
        )
    };
    let count = |Count { total, failing }| match failing {
        0 => total.to_string(),
        _ => format!("{failing} of {total} failing"),
    };
    let mut lines = Vec::new();
    if let Some(cluster) = &report.cluster {
        let ago = |at: Timestamp| {
            format!(
                "{} ago",
                human_duration((now.as_second() - at.as_second()).max(0))
            )
        };
        lines.extend([
            ("Reported by:", report.server.clone()),
            ("Store:", group(&cluster.store)),
            (
                "Data log:",
                cluster
                    .data_log
                    .as_ref()
                    .map_or("not in use".to_owned(), group),
            ),
            (
                "Certificates:",
                cluster
                    .certificates_expire
                    .map_or("unknown".to_owned(), |at| {
                        format!("valid until {}", at.strftime("%F"))
                    }),
            ),
            ("Versions:", cluster.versions.join(", ")),
            (
                "Last backup:",
                cluster
                    .last_backup
                    .map_or("none by a schedule".to_owned(), ago),
            ),
            ("Nodes:", count(cluster.nodes)),
        ]);
    }
    let counts = report.counts;
    lines.extend([
        ("Applications:", count(counts.applications)),
        ("Databases:", count(counts.databases)),
        ("Triggers:", count(counts.triggers)),
    ]);
    lines
        .iter()
        .map(|(label, value)| format!("{label:<15}{}\n", printable(value)))
        .collect()
}

pub(super) fn sentence(problem: &Problem) -> String {
    printable(&format!("{}: {}", problem.subject, problem.message))
}

/// The first problems with their remedies, and the number of the others.
pub(crate) fn describe(problems: &[Problem], omitted: usize) -> String {
    let (mut shown, mut text) = (Vec::new(), String::new());
    for problem in problems {
        let similar = shown
            .iter()
            .filter(|reason| **reason == &problem.reason)
            .count();
        if problems.len() <= PROBLEMS_SHOWN
            || (shown.len() < PROBLEMS_SHOWN && similar < SHOWN_PER_REASON)
        {
            shown.push(&problem.reason);
            let severity = problem.severity.as_str().to_uppercase();
            text += &format!(
                "{severity}  {} [{}]\n         Remedy: {}\n",
                sentence(problem),
                printable(&problem.reason),
                printable(&problem.remedy)
            );
        }
    }
    match problems.len() - shown.len() + omitted {
        0 => text,
        more => format!("{text}... and {more} more; see -o json\n"),
    }
}
