use super::*;
use crate::sockets::SocketRouter;

#[tokio::test(start_paused = true)]
async fn a_namespace_gets_only_its_share_of_a_links_connections() {
    let (mut link, _frames) = Link::new(&SocketRouter::for_tests().links, true);
    Arc::get_mut(&mut link).unwrap().connections = Pool::new(8);
    // The link has no wire, so a connection that is admitted times out, and keeps its place.
    let open = async |namespace: &str| {
        let client = Client::node().of_service(Tenant::namespace(namespace));
        let opened = link
            .open(&client, "10.128.64.2:80".parse().unwrap(), false)
            .await;
        opened.err().unwrap().kind()
    };
    for _ in 0..7 {
        assert_eq!(open("greedy").await, ErrorKind::TimedOut);
    }
    assert_eq!(open("greedy").await, ErrorKind::QuotaExceeded);
    assert_eq!(open("quiet").await, ErrorKind::TimedOut);
}
