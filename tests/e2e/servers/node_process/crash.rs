//! Kills the node's process.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::*;

async fn send(address: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("the port is open");
    // A process that has accepted the connection may be killed.
    let _ = stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await;
    stream
}

/// Whether there is a response, which must be a success.
async fn receive(mut stream: TcpStream) -> bool {
    let mut response = String::new();
    let read = tokio::time::timeout(PATIENCE, stream.read_to_string(&mut response));
    let _ = read.await.unwrap();
    assert!(
        response.is_empty() || response.starts_with("HTTP/1.0 200"),
        "{response}"
    );
    !response.is_empty()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_wait_while_a_killed_node_starts_again() {
    const CLIENTS: usize = 4;
    let host = Installation::new();
    let (mut server, mut agent) = (host.server(&json!({})), host.agent());
    let kubectl = host.site.kubectl("s1");
    for (machine, number, node, port) in [(&server, 1, "s1", 30_001), (&agent, 101, "w1", 30_002)] {
        host.run((node, "hello"), port, on(node), slow_probe())
            .await;
        let address = host.url(number, port).await.replace("http://", "");
        let before = host.readiness(node).await;
        let [served, lost] = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
        let mut load = JoinSet::new();
        for _ in 0..CLIENTS {
            let (address, served, lost) = (address.clone(), served.clone(), lost.clone());
            load.spawn(async move {
                loop {
                    let has_response = receive(send(&address).await).await;
                    if has_response { &served } else { &lost }.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let progress = async || {
            let goal = served.load(Ordering::Relaxed) + 50;
            until("requests are served", || async {
                let now = served.load(Ordering::Relaxed);
                (now >= goal).then_some(()).ok_or(now.to_string())
            })
            .await;
        };
        progress().await;

        // With its parent stopped, nothing replaces the process.
        let (parent, first) = (
            Pid::from_child(&machine.child),
            node_process(machine, None).await,
        );
        kill_process(parent, Signal::STOP).unwrap();
        kill_process(first, Signal::KILL).unwrap();
        ended(first).await;
        let waiting = send(&address).await;
        kill_process(parent, Signal::CONT).unwrap();
        assert!(receive(waiting).await);
        progress().await;

        let second = node_process(machine, Some(first)).await;
        kill_process(second, Signal::ABORT).unwrap();
        node_process(machine, Some(second)).await;
        progress().await;
        assert!(load.try_join_next().is_none(), "a client has failed");
        load.shutdown().await;
        // Only requests in flight.
        assert!(lost.load(Ordering::Relaxed) <= 2 * CLIENTS, "{lost:?}");
        let events = format!(
            "get events --field-selector reason=NodeProcessRestarted,involvedObject.name={node}"
        );
        kubectl
            .until(&events, |text| text.contains("SIGABRT"))
            .await;
        let restarts = format!("get pods -l app={node} -o jsonpath={{..restartCount}}");
        kubectl.until(&restarts, |count| count != "0").await;
        assert_eq!(host.readiness(node).await, before);
    }

    for machine in [&mut agent, &mut server] {
        assert!(machine.child.try_wait().unwrap().is_none());
        // A stopped process cannot notice that its parent is gone.
        let node = node_process(machine, None).await;
        kill_process(node, Signal::STOP).unwrap();
        machine.kill();
        ended(node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_workload_that_runs_in_repeated_crashes_is_held_back_on_its_node() {
    let host = Installation::new();
    let server = host.server(&json!({}));
    host.run(("idle", "hello"), 30_001, json!({}), json!({}))
        .await;
    host.run(("busy", "spinner"), 30_002, json!({}), json!({}))
        .await;
    let _other_node = host.agent();
    let kubectl = host.site.kubectl("s1");
    let pod = "get pods -l app=busy -o jsonpath={..nodeName}/{..uid}";
    let before = kubectl.run(pod, "").unwrap();

    let state = "get pods -l app=busy -o jsonpath={..restartCount}/{..state}";
    let (mut crashes, mut former) = (0, None);
    loop {
        let is_back = |text: &str| text.starts_with(&format!("{crashes}/{{\"running"));
        let settled = kubectl.until(state, |text| {
            is_back(text) || text.contains("NodeCrashBackOff")
        });
        if !is_back(&settled.await) {
            break;
        }
        // The guest may be between two time slices.
        assert!(crashes < 8, "it is not held back");
        former = Some(node_process(&server, former).await);
        kill_process(former.unwrap(), Signal::ABORT).unwrap();
        crashes += 1;
    }
    assert!(crashes >= 3, "held back after {crashes}");
    let events = "get events --field-selector reason=HeldBack";
    let events = kubectl
        .until(events, |text| text.contains("pod/busy-"))
        .await;
    assert!(!events.contains("pod/idle-"), "{events}");
    host.url(1, 30_001).await;
    assert_eq!(kubectl.run(pod, "").unwrap(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_hangs_is_replaced_but_not_that_of_a_paused_machine() {
    let host = Installation::new();
    let (server, agent) = (host.server(&json!({})), host.agent());
    let (hung, paused) = (
        node_process(&server, None).await,
        node_process(&agent, None).await,
    );
    let parent = Pid::from_child(&agent.child);
    for pid in [parent, paused, hung] {
        kill_process(pid, Signal::STOP).unwrap();
    }
    node_process(&server, Some(hung)).await;
    let kubectl = host.site.kubectl("s1");
    // The parent continues first, and finds its node silent for as long as the other one was.
    kill_process(parent, Signal::CONT).unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    kill_process(paused, Signal::CONT).unwrap();
    let events = "get events --field-selector reason=NodeProcessRestarted";
    kubectl
        .until(events, |text| text.contains("stopped responding"))
        .await;
    kubectl
        .until("get nodes", |text| text.matches(" Ready ").count() == 2)
        .await;
    assert_eq!(agent.node_processes(), [paused]);
}
