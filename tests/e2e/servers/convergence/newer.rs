//! Nodes, tokens, keys and CAs that are newer than the restored backup.

use super::*;

const ROTATE: [&str; 2] = ["certificate", "rotate"];

fn rotate_ca(site: &Site) {
    site.ask("s1", &["certificate", "rotate-ca", "start"]);
    site.ask("s1", &["certificate", "rotate-ca", "finish"]);
    site.ask("s1", &["encryption", "rotate"]);
}

/// Starts the agent `wN` with a token that is created now.
fn agent_with_new_token(site: &Site, number: u8) -> Machine {
    let token = site.ask("s1", &["token", "create"]);
    let mut command = site.command("agent", &format!("w{number}"), 100 + number);
    let token = token["token"].as_str().unwrap();
    Machine::spawn(command.args(["--server", &site.url(1), "--token", token]))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_joined_after_the_backup_get_credentials_and_addresses() {
    let site = Site::new();
    let server = site.server(1, None, &["--no-agent"]);
    site.ask(
        "s1",
        &["image", "push", &guest("toolbox.wasm"), "toolbox:v1"],
    );
    site.back_up();
    // The tokens of w2 and w3 are newer than the backup too.
    let (_w1, _w2) = (site.agent(1), agent_with_new_token(&site, 2));
    let w3 = agent_with_new_token(&site, 3);
    drop(server);

    // On another address, so that a new node gets the first range of pod addresses before the agents return.
    let mut from = site.command("server", "s9", 9);
    drop(Machine::spawn(
        from.args(["--restore-from", &site.backups()]),
    ));
    fs::remove_dir_all(site.data("s1")).unwrap();
    fs::rename(site.data("s9"), site.data("s1")).unwrap();
    let mut moved = Command::new(binary());
    moved.args([
        "server",
        "--name",
        "s9",
        "--address",
        &site.address(1),
        "--data-dir",
    ]);
    let _server = Machine::spawn(moved.arg(site.data("s1")));
    let kubectl = site.kubectl("s1");
    for node in ["w1", "w2", "w3"] {
        let address = site.runs("s1", node, &format!("on-{node}")).await;
        let range = format!("get node {node} -o jsonpath={{.spec.podCIDR}}");
        let range: euston_network::Cidr = kubectl.run(&range, "").unwrap().parse().unwrap();
        assert!(
            range.contains(address.parse().unwrap()),
            "{address} on {node}, {range}"
        );
    }

    let refused = site.euston("s1", &[&ROTATE[..], &["--timeout", "2s"]].concat());
    assert_fails(&refused, "node of w2 was not replaced");
    kubectl
        .shows("-n kube-system get secrets", "euston-node-w1")
        .await;
    drop(w3);
    let _w3 = agent_with_new_token(&site, 3);
    site.follow("s1", "adopt a node", &[]);
    let again = site.euston("s1", &["certificate", "adopt", "w2"]);
    assert_fails(&again, "it has a credential");

    // A revocation is final, although w1 has a valid token.
    kubectl
        .run("-n kube-system delete secret euston-node-w1", "")
        .unwrap();
    let refused = site.euston("s1", &[&ROTATE[..], &["--timeout", "3s"]].concat());
    assert_fails(&refused, "node of w1 was not replaced");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agents_return_to_the_backups_ca_when_restarted_with_a_token() {
    let site = Site::new();
    let server = site.server(1, None, &["--no-agent"]);
    let w1 = Logged::start(&site, &mut site.agent_command("w1", 101, &site.url(1)));
    site.deploy("w1").await;
    site.back_up();
    rotate_ca(&site);
    let w2 = agent_with_new_token(&site, 2);
    drop(server);

    let _server = site.restore(1);
    w1.logs("UnknownIssuer").await;
    drop((w1, w2));
    site.follow("s1", "create a token for the agents", &[]);
    let _w1 = site.follow("w1", "join again", &[]).unwrap();
    let _w2 = agent_with_new_token(&site, 2);
    site.has_data("s1").await;
    site.runs("s1", "w2", "new").await;
    site.ask("s1", &ROTATE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_with_the_newer_ca_keeps_agents_and_kubeconfigs() {
    let site = Site::new();
    let server = site.server(1, None, &["--no-agent"]);
    let _agent = site.agent(1);
    site.deploy("w1").await;
    site.back_up();
    rotate_ca(&site);
    drop(server);

    fs::rename(site.data("s1"), site.data("s1.old")).unwrap();
    let _server = site.follow("s1", "restore with the newer CA", &[]).unwrap();
    site.has_data("s1.old").await;
    site.runs("s1.old", "w1", "new").await;
    site.ask("s1.old", &ROTATE);
}
