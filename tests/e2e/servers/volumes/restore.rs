//! Restores of a whole cluster, and the replacement of a server.

use rustix::process::Pid;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volumes_return_to_nodes_that_can_run_their_pods_when_every_machine_is_gone() {
    let site = Site::new();
    let mut old = [
        site.server(1, None, &["--no-agent"]),
        site.agent(1),
        site.agent(2),
    ];
    site.label("w1", "disk=fast").await;
    site.label("w2", "disk=slow").await;
    let fast = || toolbox(json!({"disk": "fast"}));
    site.deploy_with(fast()).await;
    let kubectl = site.kubectl("s1");
    kubectl.apply(&stateful_set("idle", fast(), &["one", "two"]));
    kubectl.apply(&stateful_set("cache", fast(), &["data"]));
    kubectl.apply(&stateful_set(
        "away",
        toolbox(json!({"disk": "slow"})),
        &["data"],
    ));
    for (pod, file) in [
        ("idle-0", "/one/a"),
        ("idle-0", "/two/a"),
        ("cache-0", "/data/a"),
        ("away-0", "/data/a"),
    ] {
        site.write(pod, file, file).await;
    }
    site.run("scale statefulset idle --replicas 0");
    site.run("wait --for=delete pod/idle-0");
    site.run("annotate pvc data-cache-0 euston.dev/backup=false");
    let complete = site.file("complete.tar");
    site.ask("s1", &["backup", "save", &complete]);
    old[2].kill();
    let saved = site.back_up();
    let states = saved["volumes"].as_array().unwrap().iter();
    let states: Vec<_> = states
        .map(|one| format!("{} {}", one["claim"], one["state"]).replace('"', ""))
        .collect();
    assert_eq!(
        states,
        [
            "data-app-0 saved",
            "data-away-0 missing",
            "data-cache-0 excluded",
            "one-idle-0 saved",
            "two-idle-0 saved"
        ]
    );
    let listed = site.ask("s1", &["backup", "list", &site.backups()]);
    assert_eq!(listed[0]["missingVolumes"], json!(["default/data-away-0"]));
    drop(old);
    for machine in ["s1", "w1", "w2"] {
        fs::remove_dir_all(site.data(machine)).unwrap();
    }

    let flags = [
        "--restore-from",
        &site.backups(),
        "--restore-node-grace",
        "1s",
    ];
    let mut server = site.server(1, None, &flags);
    kubectl
        .until("get nodes -o name", |all| all == "node/s1\n")
        .await;
    // No node suits the pods yet. The files wait through a restart, and are in backups.
    server.kill();
    let _server = site.server(1, None, &flags);
    let again = site.ask("s1", &["backup", "save", &site.file("again.tar")]);
    assert_eq!(again["volumes"][0]["state"], "saved");
    let _agents = [site.agent(3), site.agent(4)];
    site.label("w3", "disk=slow").await;
    site.label("w4", "disk=fast").await;
    site.has_data("s1").await;
    until("no volume is staged", || async {
        let is_done = !site.data("s1/restored-volumes").exists();
        is_done
            .then_some(())
            .ok_or_else(|| site.run("get pv,pods -o wide"))
    })
    .await;
    site.run("scale statefulset idle --replicas 1");
    for file in ["/one/a", "/two/a"] {
        site.reads("idle-0", file, file).await;
    }
    site.has_event("VolumeReplaced").await;
    site.write("cache-0", "/data/b", "").await;
    assert!(!site.directory("data-cache-0").1.join("a").exists());

    site.has_event("VolumeUnavailable").await;
    kubectl.shows("get pod away-0", "Pending").await;
    let import = ["volume", "import", "data-away-0", "--from-backup"];
    assert_fails(
        &site.euston("s1", &[&import[..], &[&site.backups()]].concat()),
        "lacks the files",
    );
    site.ask("s1", &[&import[..], &[&complete]].concat());
    site.reads("away-0", "/data/a", "/data/a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn surviving_volumes_keep_their_newer_data_and_lost_ones_get_the_backups() {
    let site = Site::new();
    let mut server = site.server(1, None, &[]);
    let _agent = site.agent(1);
    site.deploy("s1").await;
    let kubectl = site.kubectl("s1");
    kubectl.apply(&stateful_set("kept", toolbox_on("w1"), &["data"]));
    site.write("kept-0", "/data/note", "old").await;
    site.follow("s1", "save a backup", &[]);
    site.write("kept-0", "/data/note", "new").await;
    let later = stateful_set("later", toolbox_on("w1"), &["data"]);
    kubectl.apply(&later);
    site.write("later-0", "/data/note", "after the backup")
        .await;
    let volume = site.run("get pvc data-later-0 -o jsonpath={.spec.volumeName}") + "-w1";
    server.kill();
    fs::remove_dir_all(site.data("s1")).unwrap();

    let _server = site.follow("s1", "restore", &[]);
    site.has_data("s1").await;
    kubectl.shows(&format!("get pv {volume}"), "Released").await;
    site.follow("s1", "reuse a retained volume", &[("VOLUME", &volume)]);
    kubectl.apply(&later);
    site.reads("later-0", "/data/note", "after the backup")
        .await;
    site.reads("kept-0", "/data/note", "new").await;
}

/// The peak resident memory of a machine's processes in MiB.
fn peak_memory(machine: &Machine) -> u64 {
    let peak = |pid: Pid| {
        let status = fs::read_to_string(format!("/proc/{}/status", pid.as_raw_pid())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        line.unwrap()
            .trim_end_matches("kB")
            .trim()
            .parse::<u64>()
            .unwrap()
            >> 10
    };
    let nodes = machine.node_processes().into_iter();
    nodes
        .chain([Pid::from_child(&machine.child)])
        .map(peak)
        .sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_volume_is_streamed() {
    let site = Site::new();
    let machines = [site.server(1, None, &["--no-agent"]), site.agent(1)];
    site.deploy_with(toolbox(json!({}))).await;
    let second = site.agent(2);
    let large = site.directory("data-app-0").1.join("large");
    fs::File::create(large).unwrap().set_len(200 << 20).unwrap();
    let peaks = || {
        machines
            .iter()
            .chain([&second])
            .map(peak_memory)
            .collect::<Vec<_>>()
    };
    let before = peaks();
    assert!(site.back_up()["bytes"].as_u64().unwrap() > 200 << 20);
    // The pod then compiles nothing on the second node.
    site.run("scale statefulset app --replicas 0");
    assert_eq!(
        site.ask("s1", &["volume", "move", "data-app-0"])["node"],
        "w2"
    );
    let after = peaks();
    let is_bounded = before
        .iter()
        .zip(&after)
        .all(|(before, after)| after - before < 100);
    assert!(is_bounded, "{before:?} {after:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_is_replaced_without_its_disk_gets_its_volume_from_a_backup() {
    let site = Site::new();
    let _first = site.server(1, None, &["--no-agent"]);
    let _second = site.server(2, Some(1), &["--no-agent"]);
    let mut third = site.server(3, Some(1), &[]);
    site.voters("s1", 3).await;
    site.deploy("s3").await;
    site.back_up();
    third.kill();
    fs::remove_dir_all(site.data("s3")).unwrap();
    site.voters("s1", 3).await;

    site.follow("s1", "remove a server", &[]);
    let _third = site.follow("s3", "join in its place", &[]);
    site.has_event("is missing").await;
    site.kubectl("s1").shows("get node s3", " Ready").await;
    site.follow("s1", "restore one claim", &[]);
    site.has_data("s3").await;
}
