//! `euston event` through a server that is not the leader.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use euston_tests::wait::PATIENCE;
use serde_json::{Value, json};

use super::{Site, leader};
use crate::cluster::binary;
use crate::harness::events::{apply_ready, broker, event_command as expect};

/// A running `euston event tail`.
struct Tail {
    child: Child,
    events: Receiver<String>,
    notices: Receiver<String>,
}

impl Tail {
    /// Returns once it follows the Broker.
    fn start(kubeconfig: &Path) -> Self {
        fn lines(pipe: impl Read + Send + 'static) -> Receiver<String> {
            let (sender, lines) = channel();
            let mut read = BufReader::new(pipe).lines().map_while(Result::ok);
            std::thread::spawn(move || read.try_for_each(|line| sender.send(line)));
            lines
        }
        let mut command = Command::new(binary());
        command.args(["event", "tail", "-o", "json", "--kubeconfig"]);
        let command = command.arg(kubeconfig).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let tail = Self {
            events: lines(child.stdout.take().unwrap()),
            notices: lines(child.stderr.take().unwrap()),
            child,
        };
        tail.expect_notice("Following the Broker default/default");
        tail
    }

    fn expect_notice(&self, text: &str) {
        let notice = self.notices.recv_timeout(PATIENCE).unwrap();
        assert!(notice.contains(text), "{notice}");
    }

    fn next(&self) -> Value {
        serde_json::from_str(&self.events.recv_timeout(PATIENCE).unwrap()).unwrap()
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_forwards_and_a_tail_continues_after_a_leader_change() {
    let site = Site::new();
    let first = site.server(1, None, &["--no-agent"]);
    let _second = site.server(2, Some(1), &["--no-agent"]);
    let members = site.voters("s1", 2).await;
    let follower = if leader(&members) == "s1" { "s2" } else { "s1" };
    let (client, config) = (first.client().await, site.kubeconfig(follower));
    apply_ready(&client, broker("default", "default")).await;

    let tail = Tail::start(&config);
    let once = "send --type t --id a --data [1] --idempotency-key k";
    expect(&config, once, true, "Sent");
    let event = tail.next();
    assert_eq!((&event["id"], &event["data"]), (&json!("a"), &json!([1])));
    expect(&config, "dead-letters list none", false, "does not exist");

    site.ask(follower, &["member", "lead", follower]);
    tail.expect_notice("reconnected");
    // The new leader knows the key.
    expect(&config, once, true, "as a duplicate");
    expect(&config, "send --type t --id b", true, "Sent");
    assert_eq!(tail.next()["id"], "b");
}
