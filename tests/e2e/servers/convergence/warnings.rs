//! Messages for commands that would otherwise mislead.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubeconfig_and_kv_say_what_they_do_not_use() {
    let site = Site::new();
    let _server = site.server(1, None, &["--no-agent"]);
    let mut command = Command::new(binary());
    command
        .arg("kubeconfig")
        .env("KUBECONFIG", site.kubeconfig("s1"));
    // Hides the `euston dev` of other tests.
    for variable in ["XDG_RUNTIME_DIR", "HOME"] {
        command.env(variable, site.dir.path());
    }
    assert_fails(&command.output().unwrap(), "with --data-dir");

    let warns = |args: &[&str]| {
        let output = site.euston("s1", args);
        assert!(output.status.success());
        String::from_utf8_lossy(&output.stderr).contains("context names shop")
    };
    assert!(!warns(&["kv", "list"]));
    let context = "config set-context --current --namespace shop";
    site.kubectl("s1").run(context, "").unwrap();
    assert!(warns(&["kv", "list"]));
    assert!(!warns(&["kv", "list", "-n", "default"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_eighth_server_joins_with_a_warning() {
    let site = Site::new();
    let _first = site.server(1, None, &["--no-agent"]);
    let mut servers = Vec::new();
    for number in 2..=8 {
        let mut command = site.command("server", &format!("s{number}"), number);
        command.args(["--no-agent", "--join", &site.url(1), "--token"]);
        let server = Logged::start(&site, command.arg(site.token("server")));
        server.logs("joined a cluster").await;
        site.voters("s1", number.into()).await;
        let log = fs::read_to_string(&server.log).unwrap();
        assert_eq!(log.contains("designed for at most 7"), number == 8, "{log}");
        servers.push(server);
    }
}
