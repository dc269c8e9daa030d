//! Nodes, and the disks, certificates, versions and backups of all machines.

use std::collections::BTreeSet;

use euston_api::time::human_duration;
use euston_machine::describe::size;

use super::Facts;
use crate::facts::{Node, Server};
use crate::report::Severity::{self, Failure, Warning};
use crate::report::{Cluster, Problem, Subject};

/// Certificates are renewed long before this, so renewal has failed.
const EXPIRY_NOTICE_SECONDS: i64 = 30 * 86_400;
/// Added to twice the interval, for writing the archive.
const BACKUP_GRACE_SECONDS: u64 = 600;

pub(super) const UPGRADE: &str = "install the new binary on one machine at a time, and run `systemctl reload euston-server` or `systemctl reload euston-agent`";

pub(super) fn check(facts: &Facts, cluster: &mut Cluster, out: &mut Vec<Problem>) {
    let servers = &facts.servers.all;
    // Such a node shares its disk and its service with the server.
    let is_on_server =
        |node: &Node| facts.servers.is_dev || servers.iter().any(|one| one.name == node.name());
    let subject = |node: &Node| Subject::new("", "Node", node.name());
    cluster.nodes.total = facts.nodes.len();
    for node in &facts.nodes {
        let problem = node_problem(node, &subject(node), is_on_server(node));
        cluster.nodes.failing += usize::from(problem.is_some());
        out.extend(problem);
    }
    for server in servers {
        for file in server
            .local()
            .into_iter()
            .flat_map(|local| &local.missing_files)
        {
            let message = format!("{file} is missing or empty, and its next start needs it");
            let remedy = "before it restarts, copy the file from another server or from a backup";
            out.push(
                server
                    .subject()
                    .problem(Failure, "FileMissing", &message, remedy),
            );
        }
        if let Some(directory) = server.local().and_then(|local| local.read_only.first()) {
            let message = format!("it cannot write to {directory}");
            let remedy =
                "check the directory's owner and mount, and the kernel's log for disk errors";
            out.push(
                server
                    .subject()
                    .problem(Failure, "DirectoryReadOnly", &message, remedy),
            );
        }
    }
    let of_servers = servers.iter().filter_map(|one| {
        one.local()
            .map(|local| (one.subject(), local.disk, local.certificates_expire))
    });
    let of_nodes = facts.nodes.iter().filter_map(|one| {
        let report = one.reported()?;
        Some((
            subject(one),
            report.disk.filter(|_| !is_on_server(one)),
            report.certificates_expire,
        ))
    });
    for (machine, disk, expiry) in of_servers.chain(of_nodes) {
        if let Some(disk) = disk.filter(|disk| disk.free_bytes < disk.total_bytes / 10) {
            let message = format!(
                "{} of {} are free",
                size(disk.free_bytes),
                size(disk.total_bytes)
            );
            out.push(machine.problem(
                Warning,
                "DiskNearlyFull",
                &message,
                "free space on the disk of its data directory",
            ));
        }
        if let Some(at) = expiry.filter(|_| facts.age(expiry) > -EXPIRY_NOTICE_SECONDS) {
            let remedy = "`euston certificate check` names it, and `euston certificate rotate` renews all but the CA";
            let message = format!("a certificate is valid only until {at}");
            out.push(machine.problem(
                Severity::failure_if(at <= facts.now),
                "CertificateExpiring",
                &message,
                remedy,
            ));
        }
        cluster.certificates_expire = cluster.certificates_expire.into_iter().chain(expiry).min();
    }
    let versions = servers.iter().filter_map(|one| one.version.as_deref());
    let versions: BTreeSet<_> = versions
        .chain(facts.nodes.iter().filter_map(Node::version))
        .collect();
    cluster.versions = versions.into_iter().map(str::to_owned).collect();
    if cluster.versions.len() > 1 {
        let message = format!(
            "the machines run the versions {}",
            cluster.versions.join(", ")
        );
        out.push(Subject::cluster().problem(Warning, "MixedVersions", &message, UPGRADE));
    }
    check_backups(facts, cluster, out);
}

fn node_problem(node: &Node, subject: &Subject, is_on_server: bool) -> Option<Problem> {
    let name = node.name();
    let restart = match is_on_server {
        true => "run `systemctl restart euston-server` on it",
        false => "run `systemctl restart euston-agent` on it; a former server must join again",
    };
    let restart = format!(
        "check its network, or {restart}; if it is lost or was removed, `kubectl delete node {name}`"
    );
    let (reason, message, remedy) = match &node.report {
        _ if !node.is("Ready") => ("NodeNotReady", "it is not ready".to_owned(), restart),
        Some(Err(why)) => (
            "NodeUnresponsive",
            format!("it is Ready, but does not respond: {why}"),
            restart,
        ),
        Some(Ok(report)) if !report.unreachable_owners.is_empty() => (
            "DatabaseOwnerUnreachable",
            format!(
                "its calls to the databases on {} fail",
                report.unreachable_owners.join(", ")
            ),
            "check the network and firewalls between these nodes".to_owned(),
        ),
        _ => {
            let pressures = [("DiskPressure", "disk space"), ("MemoryPressure", "memory")];
            let (reason, resource) = pressures
                .into_iter()
                .find(|(condition, _)| node.is(condition))?;
            let remedy = format!("free {resource}; `kubectl describe node {name}` lists its pods");
            (
                reason,
                format!("it evicts pods for lack of {resource}"),
                remedy,
            )
        }
    };
    Some(subject.problem(Failure, reason, &message, &remedy))
}

fn check_backups(facts: &Facts, cluster: &mut Cluster, out: &mut Vec<Problem>) {
    let servers = &facts.servers.all;
    let schedules = servers
        .iter()
        .filter_map(|one| Some((one, one.local()?.backups.as_ref()?)));
    let log = "check the location of `--backup-to`, and `journalctl -u euston-server`";
    for (server, backups) in schedules.clone() {
        if let Some(error) = &backups.error {
            out.push(server.subject().problem(
                Failure,
                "BackupFailing",
                &format!("its scheduled backup failed: {error}"),
                log,
            ));
        }
    }
    let mut add = |severity, reason, message: &str, remedy| {
        out.push(Subject::cluster().problem(severity, reason, message, remedy))
    };
    let Some((_, latest)) = schedules.max_by_key(|(_, backups)| backups.newest) else {
        if !facts.servers.is_dev
            && servers
                .iter()
                .map(Server::local)
                .all(|local| local.is_some())
        {
            add(
                Warning,
                "NoBackupSchedule",
                "no backup is scheduled",
                "start the servers with `--backup-to LOCATION`",
            );
        }
        return;
    };
    cluster.last_backup = latest.newest;
    let age = facts.elapsed(latest.newest).unwrap_or_default();
    if age.unsigned_abs().saturating_sub(BACKUP_GRACE_SECONDS) / 2 > latest.interval_seconds {
        add(
            Failure,
            "BackupStale",
            &format!("the last backup is {} old", human_duration(age)),
            log,
        );
    }
    if latest.omissions > 0 {
        let message = format!(
            "the last backup lacks {} of the volumes and databases",
            latest.omissions
        );
        add(
            Warning,
            "BackupIncomplete",
            &message,
            "`euston backup verify LOCATION` gives the reasons",
        );
    }
}
