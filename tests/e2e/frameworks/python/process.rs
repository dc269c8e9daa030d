//! Process mode, beside native gunicorn, uvicorn and CPython. The checks are in tests/frameworks/python/process.

use std::fs;

use crate::clients::fetched;
use crate::cluster::{Cluster, binary};
use crate::frameworks::{Project, succeed};
use crate::templates::in_repository;

const CHECKS: &str = "tests/frameworks/python/process";

fn check(names: &[&str]) -> Option<(Project, Cluster)> {
    let project = Project::template("python")?;
    let python = fetched("frameworks/python/venv/bin/python", "fetch-tools.sh")?;
    let kubectl = fetched("kubectl-1.37", "fetch-kubectl.sh")?;
    let path = format!("{}:{}", kubectl.display(), std::env::var("PATH").unwrap());
    // Nodes propagate traces only if they export them.
    let tracing = [("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1")];
    let cluster = Cluster::start_with_env(&[], &tracing);
    for name in names {
        let mut command = project.command(&python);
        let script = in_repository(CHECKS).join("check.py");
        command.arg("-B").args([script, binary()]).arg(name);
        command.env("KUBECONFIG", cluster.kubeconfig());
        succeed(command.env("PATH", &path));
    }
    Some((project, cluster))
}

#[test]
fn a_python_pod_behaves_like_the_native_process() {
    let Some((template, cluster)) = check(&["wsgi", "asgi", "programs", "interleaving"]) else {
        return;
    };
    // With the same packages, the node has already compiled the program.
    let requirements = in_repository(CHECKS).join("project/requirements.txt");
    fs::copy(requirements, template.path.join("requirements.txt")).unwrap();
    template.deploy(&cluster, &[]).check_template_routes();
}

mod nightly {
    #[test]
    fn a_sqlite_file_on_a_volume_serves_two_pods_and_survives_a_kill() {
        super::check(&["sqlite_volume"]);
    }

    #[test]
    fn a_python_script_serves_on_its_own_socket() {
        super::check(&["own_server"]);
    }

    #[test]
    fn files_locks_and_sockets_behave_as_on_linux() {
        super::check(&["system"]);
    }

    #[test]
    fn python_runs_workers_migrations_and_interactive_commands() {
        super::check(&["workers", "administration", "life"]);
    }

    #[test]
    fn stock_python_clients_work_against_real_servers() {
        super::check(&["libraries"]);
    }

    #[test]
    fn celery_huey_and_rq_run_their_tasks_and_stop_in_order() {
        super::check(&["task_queues"]);
    }
}
