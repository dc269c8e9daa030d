//! Reads the server's secrets from inside the node's process, through a pod that mounts the whole machine.

use super::*;

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let below = |path: PathBuf| match path.is_dir() && !path.is_symlink() {
        true => files_below(&path),
        false => vec![path],
    };
    entries.flat_map(below).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_servers_node_reads_no_secret_of_its_server() {
    const TOKEN: &str = "a-join-token";
    let host = Installation::new();
    let site = &host.site;
    fs::write(site.data("public"), "readable").unwrap();
    let settings = json!({"allow-host-path": true, "backup-to": "backups"});
    let mut command = host.command("server", "s1", 1, &settings);
    command
        .args(["--token", TOKEN])
        .env("AWS_SECRET_ACCESS_KEY", TOKEN);
    let server = Machine::spawn(command.env("EUSTON_TOKEN", TOKEN));
    fs::create_dir_all(site.data("backups")).unwrap();
    let backup = site.data("backups/later.tar");
    site.ask("s1", &["backup", "save", backup.to_str().unwrap()]);
    chown(&backup, host.user, host.user).unwrap();
    let volumes = json!({"volumes": [{"name": "host", "hostPath": {"path": "/"}}]});
    let mounts = json!({"volumeMounts": [{"name": "host", "mountPath": "/host"}]});
    host.run(("reader", "hello"), 30_001, volumes, mounts).await;
    let url = host.url(1, 30_001).await;
    let read = async |path: &Path| {
        web::get_once(&format!("{url}/file?path=/host{}", path.display())).await
    };
    assert_eq!(read(&site.data("public")).await.unwrap(), "readable");

    let parent = PathBuf::from(format!("/proc/{}", server.child.id()));
    let mut denied = files_below(&site.data("s1"));
    let own = [site.data("s1/nodes/s1"), site.data("s1/code")];
    denied.retain(|path| !own.iter().any(|dir| path.starts_with(dir)));
    for expected in [
        "pki/ca.key",
        "pki/admin.key",
        "store",
        "tokens/server",
        "tokens/agent",
        "kubeconfig",
    ] {
        let expected = site.data("s1").join(expected);
        assert!(
            denied.iter().any(|path| path.starts_with(&expected)),
            "{expected:?}"
        );
    }
    denied.extend([
        backup,
        site.data("s1.yaml"),
        parent.join("mem"),
        parent.join("environ"),
    ]);
    for path in denied {
        let error = read(&path).await.expect_err(path.to_str().unwrap());
        assert!(
            error.contains("Permission denied") || !path.exists(),
            "{path:?}: {error}"
        );
    }

    let node = PathBuf::from(format!(
        "/proc/{}",
        node_process(&server, None).await.as_raw_pid()
    ));
    for path in [
        parent.join("cmdline"),
        node.join("cmdline"),
        node.join("environ"),
    ] {
        let text = read(&path).await.unwrap();
        assert!(
            text.contains("euston") && !text.contains(TOKEN),
            "{path:?}: {text}"
        );
    }
    assert!(
        read(&node.join("status"))
            .await
            .unwrap()
            .contains("Seccomp:\t2")
    );
    for entry in fs::read_dir(node.join("fd")).unwrap() {
        let file = fs::read_link(entry.unwrap().path()).unwrap_or_default();
        let is_own = own.iter().any(|dir| file.starts_with(dir));
        assert!(
            is_own || !file.starts_with(site.data("s1")),
            "{file:?} is open"
        );
    }

    // No rule covers a directory that is made beside the data directory after the start.
    fs::create_dir(site.data("later")).unwrap();
    let container = json!({"name": "main", "image": "hello:v1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    let spec = json!({"containers": [container], "volumes": [{"name": "v", "hostPath": {"path": site.data("later")}}]});
    host.apply(
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "later"}, "spec": spec}),
    )
    .await;
    let (kubectl, state) = (site.kubectl("s1"), "get pod later -o jsonpath={..state}");
    kubectl
        .until(state, |text| text.contains("run `euston reload`"))
        .await;
    host.reload("s1").await.unwrap();
    kubectl.until(state, |text| text.contains("running")).await;
}
