//! Events through a planned and an unplanned change of the leader, the loss of a node, a restore, and a rollout.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use euston_tests::wait::until;
use rustix::process::Signal;
use tokio::task::JoinSet;

use super::failure::signal;
use super::{Site, leader};
use crate::cluster::guest;
use crate::harness::events::{
    Producer, Sink, apply, apply_ready, broker, broker_url, euston, event, path, trigger,
    until_object,
};

/// Publishes numbered events, and remembers the accepted ones.
#[derive(Default)]
struct Load {
    next_id: AtomicUsize,
    accepted: Mutex<BTreeSet<String>>,
    refused: Mutex<Vec<String>>,
}

impl Load {
    async fn run(self: Arc<Self>, producer: Arc<Producer>) {
        loop {
            let id = self.next_id.fetch_add(1, Ordering::Relaxed).to_string();
            let (to, fields) = (broker_url("default", "default"), event(&id, "order"));
            match producer.post(&to, &fields, id.clone()).await {
                (202, _) => drop(self.accepted.lock().unwrap().insert(id)),
                (status, text) => self
                    .refused
                    .lock()
                    .unwrap()
                    .push(format!("{status} {text}")),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until further events are accepted, and all accepted ones have arrived. Returns those.
    async fn progress(&self, what: &str, sink: &Sink) -> BTreeSet<String> {
        let accepted = || self.accepted.lock().unwrap().clone();
        let before = accepted().len();
        until(what, || async {
            let done = accepted().len() >= before + 30;
            done.then_some(())
                .ok_or_else(|| format!("{:?}", self.refused.lock().unwrap().last()))
        })
        .await;
        let accepted = accepted();
        all_arrive(&accepted, sink).await;
        accepted
    }
}

async fn all_arrive(accepted: &BTreeSet<String>, sink: &Sink) {
    until("every accepted event arrives", || async {
        let arrived = BTreeSet::from_iter(sink.ids());
        let missing = Vec::from_iter(accepted.difference(&arrived));
        missing
            .is_empty()
            .then_some(())
            .ok_or(format!("{missing:?}"))
    })
    .await;
    assert!(sink.received().iter().all(|one| one.body == one.id()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_accepted_event_is_lost_and_a_backup_has_the_backlog() {
    let site = Site::new();
    let start = |number: u8| site.server(number, (number > 1).then_some(1), &["--no-agent"]);
    let mut servers = [1, 2, 3].map(start);
    let leading = |list| usize::from(leader(&list).as_bytes()[1] - b'1');
    site.voters("s1", 3).await;
    let mut agents = vec![site.agent(1)];
    let client = servers[0].client().await;
    site.ask("s1", &["image", "push", &guest("relay.wasm"), "relay:v1"]);
    let sink = Sink::start(&client, "default", "sink").await;
    apply_ready(&client, broker("default", "default")).await;
    apply_ready(&client, trigger("default", "now", "sink")).await;
    // Its Service is created after the restore.
    let later = path(&apply(&client, trigger("default", "later", "late")).await);
    until_object(&client, &later, |found| {
        found["status"]["queue"].is_object()
    })
    .await;
    let producer = Arc::new(Producer::start(&client, "default", &site.address(101)).await);

    let (load, mut tasks) = (Arc::new(Load::default()), JoinSet::new());
    for _ in 0..4 {
        tasks.spawn(load.clone().run(producer.clone()));
    }
    load.progress("events are accepted", &sink).await;

    let first = leading(site.voters("s1", 3).await);
    signal(&servers[first], Signal::TERM);
    servers[first].child.wait().unwrap();
    let backed_up = load
        .progress("events are accepted after a stop of the leader", &sink)
        .await;
    assert_eq!(*load.refused.lock().unwrap(), Vec::<String>::new());
    servers[first] = start(first as u8 + 1);
    assert_eq!(site.back_up()["databases"], true);

    let second = leading(site.voters("s1", 3).await);
    servers[second].kill();
    load.progress("events are accepted after the loss of the leader", &sink)
        .await;

    agents.push(site.agent(2));
    tasks.shutdown().await;
    let client = servers[(second + 1) % 3].client().await;
    agents[0].kill();
    let producer = Producer::start(&client, "default", &site.address(102)).await;
    tasks.spawn(load.clone().run(Arc::new(producer)));
    load.progress("events are accepted after the loss of a node", &sink)
        .await;
    tasks.shutdown().await;

    drop((servers, agents));
    fs::remove_dir_all(site.data("s1")).unwrap();
    let flags = [
        "--restore-from",
        &site.backups(),
        "--restore-node-grace",
        "1s",
    ];
    let restored = site.server(1, None, &flags);
    let late = Sink::start(&restored.client().await, "default", "late").await;
    all_arrive(&backed_up, &late).await;
    let ids = late.ids();
    assert_eq!(ids.len(), BTreeSet::from_iter(&ids).len(), "{ids:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renamed_subscription_loses_no_event_if_the_leader_is_lost_during_the_rollout() {
    let site = Site::new();
    let start = |number: u8| site.server(number, (number > 1).then_some(1), &["--no-agent"]);
    let mut servers = [1, 2, 3].map(start);
    let leading = usize::from(leader(&site.voters("s1", 3).await).as_bytes()[1] - b'1');
    let (_agent, other) = (site.agent(1), (leading + 1) % 3);
    let (client, kubeconfig) = (
        servers[other].client().await,
        site.kubeconfig(&format!("s{}", other + 1)),
    );
    site.ask("s1", &["image", "push", &guest("relay.wasm"), "relay:v1"]);
    let sink = Sink::start(&client, "default", "sink").await;
    let project = tempfile::tempdir().unwrap();
    let deploy = |name: &str| {
        let file = format!(
            "name = 'shop'\nsource = {:?}\nenv.TARGET = 'http://sink'\n\
             [[events.subscriptions]]\nname = '{name}'\npath = '/{name}'\nconcurrency = 4",
            guest("relay.wasm")
        );
        fs::write(project.path().join("euston.toml"), file).unwrap();
        let (kubeconfig, path) = (kubeconfig.clone(), project.path().display().to_string());
        tokio::task::spawn_blocking(move || euston(&kubeconfig, &["deploy", &path]))
    };
    let (succeeded, text) = deploy("old").await.unwrap();
    assert!(succeeded, "{text}");
    let producer = Arc::new(Producer::start(&client, "default", &site.address(101)).await);
    let (load, mut tasks) = (Arc::new(Load::default()), JoinSet::new());
    tasks.spawn(load.clone().run(producer));
    load.progress("events are accepted", &sink).await;

    let deployment = deploy("new");
    let triggers = "/apis/eventing.knative.dev/v1/namespaces/default/triggers";
    until_object(&client, &format!("{triggers}/shop-new"), |_| true).await;
    servers[leading].kill();
    // The command may lose a request with the leader. The rollout does not depend on it.
    deployment.await.unwrap();
    until_object(&client, triggers, |list| {
        let [only] = &list["items"].as_array().unwrap()[..] else {
            return false;
        };
        only["metadata"]["name"] == "shop-new" && only["status"]["queue"]["state"] == "Active"
    })
    .await;
    load.progress("events are accepted after the switch", &sink)
        .await;
    assert_eq!(sink.received().pop().unwrap().path, "/new");
}
