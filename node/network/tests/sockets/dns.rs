//! DNS queries of the host's programs and of pods.

use super::{Cluster, FAR, LONG, NEAR, at, caller, cluster, connect, ports, received, service};
use euston_network::Dns;
use serde_json::json;
use simple_dns::{CLASS, Name, Packet, Question, RCODE, TYPE};
use std::io::{self, ErrorKind};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio_util::sync::CancellationToken;

const NAME_SERVER: &str = "169.254.0.3:53";

/// Queries, with the code and the number of records of their responses.
#[rustfmt::skip]
const QUERIES: &[(&str, TYPE, (RCODE, usize))] = &[
    ("web.shop.svc.cluster.local", TYPE::A, (RCODE::NoError, 1)),
    ("web.shop.svc.cluster.local", TYPE::AAAA, (RCODE::NoError, 0)),
    ("_a._tcp.web.shop.svc.cluster.local", TYPE::SRV, (RCODE::NoError, 1)),
    ("2.64.128.10.in-addr.arpa", TYPE::PTR, (RCODE::NoError, 1)),
    ("nobody.shop.svc.cluster.local", TYPE::A, (RCODE::NameError, 0)),
    // The CNAME record and its target.
    ("alias.shop.svc.cluster.local", TYPE::A, (RCODE::NoError, 2)),
    ("alias.shop.svc.cluster.local", TYPE::TXT, (RCODE::NoError, 1)),
    // CNAME loops: each record appears once.
    ("itself.shop.svc.cluster.local", TYPE::A, (RCODE::NoError, 1)),
    ("there.shop.svc.cluster.local", TYPE::A, (RCODE::NoError, 2)),
    ("into.shop.svc.cluster.local", TYPE::A, (RCODE::NoError, 3)),
];

fn cluster_with_names() -> Cluster {
    let cluster = cluster();
    let spec = json!({"clusterIP": "None", "ports": ports()});
    service(&cluster.one, spec, 80, &[(FAR, "n2")]);
    let table = cluster.one.table();
    for (name, other) in [
        ("alias", "localhost"),
        ("itself", "itself.shop.svc.cluster.local"),
        ("there", "back.shop.svc.cluster.local"),
        ("back", "there.shop.svc.cluster.local."),
        ("into", "there.shop.svc.cluster.local"),
    ] {
        let alias = json!({"metadata": {"namespace": "shop", "name": name},
            "spec": {"type": "ExternalName", "externalName": other}});
        table.apply_service(&serde_json::from_value(alias).unwrap());
    }
    cluster
}

fn query(name: &str, kind: TYPE) -> Vec<u8> {
    let mut packet = Packet::new_query(1);
    let asked = Name::new(name).unwrap();
    let question = Question::new(asked, kind.into(), CLASS::IN.into(), false);
    packet.questions.push(question);
    packet.build_bytes_vec().unwrap()
}

fn outcome(response: &[u8]) -> (RCODE, usize) {
    let response = Packet::parse(response).unwrap();
    (response.rcode(), response.answers.len())
}

async fn exchange(connection: &mut (impl AsyncRead + AsyncWrite + Unpin), query: &[u8]) -> Vec<u8> {
    let asking = async {
        connection.write_u16(query.len() as u16).await?;
        connection.write_all(query).await?;
        let mut response = vec![0; usize::from(connection.read_u16().await?)];
        connection.read_exact(&mut response).await?;
        Ok::<_, io::Error>(response)
    };
    tokio::time::timeout(LONG, asking).await.unwrap().unwrap()
}

#[tokio::test]
async fn programs_of_the_host_ask_for_names_by_datagram_and_connection() {
    let cluster = cluster_with_names();
    let dns = loop {
        // Any port will do, if it is free for both.
        if let Ok(dns) = Dns::open(at("127.0.0.1:0"), cluster.one.clone()).await {
            break dns;
        }
    };
    let to = dns.address().unwrap();
    let stop = CancellationToken::new();
    let served = tokio::spawn(dns.serve(stop.clone()));
    let datagrams = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    datagrams.connect(to).await.unwrap();
    let mut connection = TcpStream::connect(to).await.unwrap();
    let others = [("example.com", TYPE::A, (RCODE::Refused, 0))];
    for (name, kind, expect) in QUERIES.iter().chain(&others) {
        let query = query(name, *kind);
        datagrams.send(&query).await.unwrap();
        let mut response = vec![0; 2000];
        let length = tokio::time::timeout(LONG, datagrams.recv(&mut response)).await;
        response.truncate(length.unwrap().unwrap());
        for response in [response, exchange(&mut connection, &query).await] {
            assert_eq!(outcome(&response), *expect, "{name} {kind:?}");
        }
    }
    stop.cancel();
    served.await.unwrap();
}

#[tokio::test]
async fn pods_get_the_same_records_and_the_addresses_of_their_lookups() {
    let cluster = cluster_with_names();
    let datagrams = cluster.one.bind_udp(&caller(NEAR), at("0.0.0.0:0"));
    let datagrams = datagrams.unwrap();
    let mut connection = connect(&cluster, NAME_SERVER).await.unwrap();
    let others = [
        ("oven", TYPE::A, (RCODE::NoError, 1)),
        ("oven", TYPE::AAAA, (RCODE::NoError, 0)),
        ("absent", TYPE::A, (RCODE::NameError, 0)),
    ];
    for (name, kind, expect) in QUERIES.iter().chain(&others) {
        let query = query(name, *kind);
        let sent = datagrams.send(at(NAME_SERVER), query.clone().into());
        sent.unwrap();
        let (from, response) = received(&datagrams).await;
        assert_eq!(from, at(NAME_SERVER));
        for response in [response.into(), exchange(&mut connection, &query).await] {
            assert_eq!(outcome(&response), *expect, "{name} {kind:?}");
        }
    }
    let other_port = connect(&cluster, "169.254.0.3:80").await.err().unwrap();
    assert_eq!(other_port.kind(), ErrorKind::PermissionDenied);
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_holds_its_queries_does_not_affect_another() {
    let cluster = cluster_with_names();
    let mut held = Vec::new();
    let refusal = loop {
        match connect(&cluster, NAME_SERVER).await {
            Ok(connection) if held.len() < 256 => held.push(connection),
            other => break other.err().unwrap(),
        }
    };
    assert_eq!(refusal.kind(), ErrorKind::QuotaExceeded);
    let other = caller(NEAR);
    let connection = cluster.one.connect(&other, None, at(NAME_SERVER)).await;
    let (name, kind, expect) = QUERIES[0];
    let response = exchange(&mut connection.unwrap(), &query(name, kind)).await;
    assert_eq!(outcome(&response), expect);
}
