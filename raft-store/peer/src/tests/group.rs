//! Fetching the member list before joining.

use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{Group, PeerError, ask_members};

#[tokio::test]
async fn a_member_that_starts_does_not_call_itself() {
    let door = TcpListener::bind(own()).await.expect("a port");
    let address = door.local_addr().expect("its address");
    let config = PeerConfig::new(own());
    let network = PeerNetwork::listen(config).await.expect("listening");
    // A starting store does this before the network knows its ID.
    let me = member(0xa, &[&address.to_string()]);
    network.transport().set_members(vec![me]);
    tokio::task::yield_now().await;
    let core = FakeCore::new(CLUSTER, 0xa);
    let inbox = Inbox::new(Arc::new(FakeSink(core)));
    network.serve(inbox).expect("serving");
    // Time for a call, on the one thread that there is.
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
    let visitor = TcpStream::connect(address).await.expect("a connection");
    let (_, first) = door.accept().await.expect("a caller");
    assert_eq!(Some(first), visitor.local_addr().ok(), "it called itself");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_that_is_about_to_join_learns_who_the_members_are() {
    let (a, b) = pair().await;
    let url = format!("http://{}", b.address());
    let group = ask_members(&url, PeerConfig::new(local())).await;
    let group = group.expect("an answer");
    let members = vec![a.member(), b.member()];
    assert_eq!(
        group,
        Group {
            cluster_id: CLUSTER,
            members
        }
    );
    // Fetching the list does not make the caller a peer.
    assert_eq!(b.network.counters().members.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_cannot_be_asked_is_named_with_the_reason() {
    // Nothing listens at this address.
    let free = SocketAddr::new(own().ip(), 1);
    for (url, expect) in [
        (format!("http://{free}"), "refused"),
        (format!("https://{free}"), "uses TLS"),
        ("bogus".to_owned(), "no port"),
    ] {
        match ask_members(&url, PeerConfig::new(local())).await {
            Err(error @ PeerError::Ask { .. }) => {
                let said = error.to_string();
                assert!(said.contains(expect) && said.contains(&url), "{said}");
            }
            other => panic!("{url}: {other:?}"),
        }
    }
}
