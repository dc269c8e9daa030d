//! Two servers and an agent, over real connections.

use euston_tls::{Authority, ClientAuth, ServeLimits, loopback_sans, serve, server_config};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::HeartbeatStream;

/// The timeout for steps that should be quick.
const PATIENCE: Duration = Duration::from_secs(60);

/// Knows where the leader is, unless it leads itself.
struct Member(Option<String>);

#[async_trait]
impl Group for Member {
    fn leads(&self) -> Option<u64> {
        self.0.is_none().then_some(1)
    }
    fn leader_url(&self) -> Option<String> {
        self.0.clone()
    }
    fn is_alone(&self) -> bool {
        false
    }
    async fn confirm(&self) -> Result<(), String> {
        Ok(())
    }
}

async fn server(authority: &Authority, leader: Option<String>) -> (HeartbeatService, String) {
    let ca_pem = authority.ca_pem();
    let itself = authority.issue_client("s", &[MASTERS]).unwrap();
    let others = HttpsClient::new(ca_pem, Some(&itself)).unwrap();
    let service = HeartbeatService::start(
        Arc::new(Member(leader)),
        HeartbeatConfig::default(),
        Some(others),
    );
    let identity = authority.issue_server("s", &[], &loopback_sans(1)).unwrap();
    let tls = server_config(ca_pem, &identity, ClientAuth::Optional).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let limits = ServeLimits::default();
    let router = service.router();
    tokio::spawn(serve(
        listener,
        tls,
        router,
        limits,
        CancellationToken::new(),
    ));
    (service, url)
}

#[tokio::test]
async fn a_line_to_any_server_brings_heartbeats_and_its_own_end_before_the_leader() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::load_or_create(dir.path()).unwrap();
    let (leader, leader_url) = server(&authority, None).await;
    let (_other, other_url) = server(&authority, Some(leader_url.clone())).await;
    let client = |name: &str, groups: &[&str]| {
        let identity = authority.issue_client(name, groups).unwrap();
        HttpsClient::new(authority.ca_pem(), Some(&identity)).unwrap()
    };
    let agent = client("system:node:n1", &[NODES]);
    let is_dubious = || leader.ledger(|ledger, _| ledger.is_dubious("n1")).unwrap();
    for url in [&leader_url, &other_url] {
        let mut line = HeartbeatStream::open(&agent, url).await.unwrap();
        for _ in 0..2 {
            assert_eq!(
                line.beat().await.unwrap(),
                Some(HeartbeatConfig::default().lease)
            );
        }
        assert!(!is_dubious(), "{url}");
        drop(line);
        let begun = Instant::now();
        while !is_dubious() {
            assert!(begun.elapsed() < PATIENCE, "{url}: nobody notices");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    let stranger = client("system:node:n1", &[]);
    HeartbeatStream::open(&stranger, &leader_url)
        .await
        .unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_fences_begins_with_the_election() {
    for (is_told, expect) in [(true, true), (false, false)] {
        let service =
            HeartbeatService::start(Arc::new(Member(None)), HeartbeatConfig::default(), None);
        if is_told {
            service.lead();
        }
        // Longer than any lease.
        tokio::time::sleep(Duration::from_secs(60)).await;
        let is_certain = service.fence("n1").await == Fence::Certain;
        assert_eq!(is_certain, expect, "told: {is_told}");
    }
}
