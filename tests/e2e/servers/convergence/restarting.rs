//! Commands that need every server, while one restarts.

use super::*;
use crate::cluster::finish;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotations_wait_for_a_restarting_server_and_name_a_stopped_one() {
    let site = Site::new();
    let mut s1 = site.server(1, None, &["--no-agent"]);
    let _s2 = site.server(2, Some(1), &["--no-agent"]);
    let mut s3 = site.server(3, Some(1), &[]);
    site.voters("s1", 3).await;
    s1.kill();
    let _s1 = site.server(1, None, &["--no-agent"]);
    site.ask("s1", &["encryption", "rotate"]);

    for args in [
        &["encryption", "rotate"][..],
        &["certificate", "rotate"],
        &["certificate", "rotate-ca", "start"],
    ] {
        site.ask("s1", &["member", "lead", "s2"]);
        s3.kill();
        let mut command = Command::new(binary());
        command
            .args(args)
            .arg("--kubeconfig")
            .arg(site.kubeconfig("s1"));
        let command = command.stdout(Stdio::null()).spawn().unwrap();
        // The command's first attempts fail.
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        s3 = site.server(3, None, &[]);
        assert!(finish(command, "the command").status.success(), "{args:?}");
    }
    s3.kill();
    let refused = site.euston("s1", &["encryption", "rotate"]);
    assert_fails(&refused, "nothing was changed: server s3");
}
