//! `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`, for the CLI and for guests. The test needs its network
//! namespace, where only the proxy knows the names under `.test`.

use std::process::Command;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::{Machine, Site};
use crate::cluster::binary;
use crate::web;

/// Starts a proxy that tunnels to `upstream` and responds to other requests with 204. Returns its URL, and the
/// request lines that had the right credentials.
async fn proxy(upstream: String) -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://user:p%40ss@{}", listener.local_addr().unwrap());
    let requests = Arc::<Mutex<Vec<String>>>::default();
    let log = requests.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (log, upstream) = (log.clone(), upstream.clone());
            tokio::spawn(async move {
                let (mut client, mut head) = (BufReader::new(stream), String::new());
                while client.read_line(&mut head).await? > 2 {}
                if !head.contains(": Basic dXNlcjpwQHNz\r\n") {
                    return client.write_all(b"HTTP/1.1 407 Denied\r\n\r\n").await;
                }
                log.lock()
                    .unwrap()
                    .extend(head.lines().next().map(str::to_owned));
                if !head.starts_with("CONNECT") {
                    return client
                        .write_all(b"HTTP/1.1 204 OK\r\nconnection: close\r\n\r\n")
                        .await;
                }
                let mut server = TcpStream::connect(upstream).await?;
                client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
                tokio::io::copy_bidirectional(&mut client, &mut server)
                    .await
                    .map(drop)
            });
        }
    });
    (url, requests)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_and_guests_use_the_proxy_of_the_environment() {
    if !test_support::isolation::has_own_network() {
        return test_support::missing("a network namespace");
    }
    let site = Site::new();
    let (proxy, requests) = proxy(format!("{}:6443", site.address(1))).await;
    let taken = || std::mem::take(&mut *requests.lock().unwrap());
    let environment = [
        ("HTTPS_PROXY", &*proxy),
        ("HTTP_PROXY", &proxy),
        ("NO_PROXY", ",.direct.test,::1"),
    ];
    let mut command = site.command("server", "s1", 1);
    let server = Machine::spawn(command.args(["--tls-san", "api.test"]).envs(environment));
    let url = site
        .serve_guest(&server.client().await, "fileserver.wasm")
        .await;
    assert_eq!(taken(), [""; 0], "the cluster's own traffic is direct");

    let get = async |target: &str| web::get_once(&format!("{url}?get={target}")).await;
    assert_eq!(get("http://web.test/a").await.unwrap(), "204");
    assert_eq!(get("https://api.test:6443/readyz").await.unwrap(), "200");
    assert_eq!(
        taken(),
        [
            "GET http://web.test/a HTTP/1.1",
            "CONNECT api.test:6443 HTTP/1.1"
        ]
    );
    assert_eq!(get("http://hello/missing").await.unwrap(), "404");
    // The resolver reads the last host as 127.0.0.1.
    for target in ["http://a.direct.test/", "http://0x7f.1/"] {
        assert!(get(target).await.is_err(), "{target}");
    }
    assert_eq!(taken(), [""; 0]);

    let local = std::fs::read_to_string(site.kubeconfig("s1")).unwrap();
    for (host, through_proxy, works) in [
        ("api.test", true, true),
        ("api.direct.test", false, false),
        (&site.address(1), false, true),
    ] {
        let file = site.data("kubeconfig");
        std::fs::write(&file, local.replace(&site.address(1), host)).unwrap();
        let mut cli = Command::new(binary());
        cli.args(["image", "list", "--kubeconfig"])
            .arg(&file)
            .envs(environment);
        let output = cli.output().unwrap();
        assert_eq!(output.status.success(), works, "{host}: {output:?}");
        assert_eq!(!taken().is_empty(), through_proxy, "{host}");
    }
}
