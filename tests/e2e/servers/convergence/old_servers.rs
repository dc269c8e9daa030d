//! Quorum loss, replaced servers, and servers of the old cluster that return.

use std::time::Duration;

use super::*;

const RETIRED: &str = "this server belongs to a retired cluster";

fn start_again(site: &Site, number: u8) -> Logged {
    let mut command = site.command("server", &format!("s{number}"), number);
    Logged::start(site, &mut command)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_force_new_agents_follow_and_old_servers_exit() {
    let site = Site::new();
    let s1 = site.server(1, None, &["--no-agent"]);
    let others = [
        site.server(2, Some(1), &[]),
        site.server(3, Some(1), &["--no-agent"]),
    ];
    let _agent = site.agent(1);
    site.voters("s1", 3).await;
    site.deploy("s2").await;
    site.runs("s1", "w1", "kept").await;
    // Makes the agent fetch the list of servers, and s1 have the image before it stops.
    site.ask("s1", &["certificate", "rotate"]);
    site.back_up();
    drop(s1);
    let maps: Api<ConfigMap> = Api::default_namespaced(others[0].client().await);
    for n in 0..100 {
        let (params, map) = (PostParams::default(), config_map(&format!("m{n}")));
        until("a write succeeds", || async {
            match maps.create(&params, &map).await {
                Err(error) if !euston_client::errors::is_already_exists(&error) => {
                    Err(error.to_string())
                }
                _ => Ok(()),
            }
        })
        .await;
    }
    site.runs("s2", "w1", "lost").await;
    drop(others);

    // It waits for a quorum when the new cluster appears.
    let waiting = start_again(&site, 3);
    let s1 = site.follow("s1", "continue alone", &[]).unwrap();
    waiting.fails(RETIRED).await;
    site.runs("s1", "w1", "new").await;
    site.has_dropped("s1", "w1", "lost").await;
    let log = start_again(&site, 2).fails(RETIRED).await;
    assert!(
        log.contains("--join") && !log.contains("checkpoint"),
        "{log}"
    );

    // They stay out when the new cluster is unreachable.
    drop(s1);
    for old in [2, 3].map(|number| start_again(&site, number)) {
        old.fails(RETIRED).await;
    }

    let _s1 = site.server(1, None, &[]);
    site.follow("s1", "create a token, and copy it to the others", &[]);
    let _s2 = site.follow("s2", "join the new cluster", &[]).unwrap();
    site.voters("s2", 2).await;
    site.has_data("s2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_stops_the_old_servers_only_once_it_has_retired_them() {
    let site = Site::new();
    let s1 = site.server(1, None, &["--no-agent"]);
    let joined = [2, 3].map(|number| site.server(number, Some(1), &["--no-agent"]));
    site.voters("s1", 3).await;
    site.back_up();
    // A member stores that an entry is committed together with a later one, and the last promotion must be among them.
    for server in ["s2", "s3", "s2"] {
        site.ask(server, &["kv", "put", "key", "value"]);
    }
    drop((s1, joined));

    // The worst rehearsal: at the address of a member.
    let restored = site.restore(1);
    let mut old = [2, 3].map(|number| {
        let mut command = site.command("server", &format!("s{number}"), number);
        Logged::start(&site, command.arg("--no-agent"))
    });
    for server in &old {
        server.logs("back in its cluster").await;
    }
    // Several rounds of their check.
    tokio::time::sleep(Duration::from_secs(3)).await;
    for server in &mut old {
        assert!(server.machine.child.try_wait().unwrap().is_none());
    }
    let status_warns = async |expect: bool| {
        until("the status follows the old servers", || async {
            let text = String::from_utf8(site.euston("s1", &["status"]).stdout).unwrap();
            (text.contains("OldClusterRunning") == expect)
                .then_some(())
                .ok_or(text)
        })
        .await;
    };
    status_warns(true).await;
    let own = ["member", "retire", restored.said("clusterId")];
    assert_fails(&site.euston("s1", &own), "is the ID of this cluster");

    // The old servers have never seen the CA that signs the proof.
    site.ask("s1", &["certificate", "rotate-ca", "start"]);
    site.ask("s1", &["certificate", "rotate-ca", "finish"]);
    let verified = site.ask("s1", &["backup", "verify", &site.backups()]);
    let id = [("OLD_CLUSTER_ID", verified["clusterId"].as_str().unwrap())];
    site.follow("s1", "retire the old cluster", &id);
    for server in old {
        server.fails(RETIRED).await;
    }
    site.voters("s1", 1).await;
    status_warns(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_server_keeps_the_volumes_of_its_node() {
    let site = Site::new();
    let _others = [
        site.server(1, None, &["--no-agent"]),
        site.server(3, Some(1), &["--no-agent"]),
    ];
    let s2 = site.server(2, Some(1), &[]);
    site.voters("s1", 3).await;
    site.deploy("s2").await;
    drop(s2);
    until("the member is removed", || async {
        let output = site.euston("s1", &["member", "remove", "s2"]);
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(()).ok_or(error)
    })
    .await;
    site.follow("s1", "create a token, and copy it to the others", &[]);
    let _s2 = site.follow("s2", "join the new cluster", &[]).unwrap();
    site.voters("s2", 3).await;
    site.has_data("s2").await;
}
