//! A Go front end calls a tonic service that uses PostgreSQL, on three nodes.

/// Optimising both programs takes over a minute of CPU time.
mod nightly {
    use std::collections::BTreeSet;
    use std::fs;

    use euston_tests::wait::until;
    use serde_json::{Value, json};
    use test_support::databases::Server;

    use crate::clients::fetched;
    use crate::harness::events::{get, until_object};
    use crate::harness::installation::Installation;
    use crate::harness::site::Machine;
    use crate::harness::traffic::Traffic;
    use crate::harness::web::get_once;
    use crate::spin::expose;

    const PODS: &str = "/api/v1/namespaces/default/pods";
    const SERVICES: [&str; 2] = ["backend", "front"];

    fn pods(list: &Value) -> impl Iterator<Item = &Value> {
        list["items"].as_array().unwrap().iter()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_request_fails_through_rollouts_reloads_and_scaling_to_zero() {
        let built = |path| fetched(path, "fetch-tools.sh");
        let (Some(front), Some(backend), Some(postgres)) = (
            built("frameworks/go/front.wasm"),
            built("frameworks/tokio/backend.wasm"),
            Server::postgres(),
        ) else {
            return;
        };
        let host = Installation::new();
        let (site, server) = (&host.site, host.server(&json!({})));
        let join = json!({"server": site.url(1), "token": site.token("agent")});
        let _agents = [
            host.agent(),
            Machine::spawn(&mut host.command("agent", "w2", 102, &join)),
        ];
        let client = server.client().await;
        expose(&client, "db", 5432, &postgres).await;

        let database = postgres.url("db", 5432);
        let of_backend =
            format!("port = 50051\nprotocol = 'grpc'\nenv.DATABASE_URL = '{database}'");
        let of_front =
            "port = 8080\nprotocol = 'http'\nnode-port = 30080\nenv.BACKEND = 'backend:50051'";
        for (name, source, keys) in [
            ("backend", backend, &*of_backend),
            ("front", front, of_front),
        ] {
            fs::create_dir(site.data(name)).unwrap();
            let text = format!("edition = 2\nsource = {source:?}\nscaling.replicas = 3\n{keys}");
            fs::write(site.data(name).join("euston.toml"), text).unwrap();
        }
        let deploy = |name: &str, flags: &[&str]| {
            site.ask(
                "s1",
                &[&["deploy", site.data(name).to_str().unwrap()], flags].concat(),
            );
        };
        for name in SERVICES {
            deploy(name, &["--timeout=8m"]);
            let list = get(&client, &format!("{PODS}?labelSelector=app%3D{name}")).await;
            let nodes =
                BTreeSet::from_iter(pods(&list).map(|pod| pod["spec"]["nodeName"].as_str()));
            assert_eq!(nodes.len(), 3, "{name}");
        }
        let urls = [1, 101, 102].map(|node| format!("http://{}:30080/call", site.address(node)));
        for url in &urls {
            until("the node port opens", || get_once(url)).await;
        }

        let traffic = Traffic::begin(&urls);
        traffic.went_on("the start").await;
        for name in SERVICES {
            deploy(name, &["--env=RELEASE=2"]);
            until_object(&client, PODS, |list| pods(list).count() == 6).await;
            traffic.went_on(&format!("the rollout of {name}")).await;
        }
        for node in ["w1", "s1"] {
            host.reload(node).await.unwrap();
            traffic.went_on(&format!("the reload of {node}")).await;
        }
        traffic.end().await;

        // The front end's idle connections neither keep the back end running nor break.
        for (name, left) in [("backend", 3), ("front", 0)] {
            deploy(name, &["--env=RELEASE=2", "--scale-to-zero=2s"]);
            until_object(&client, PODS, |list| pods(list).count() == left).await;
            let traffic = Traffic::begin(&urls);
            traffic.went_on(&format!("waking {name}")).await;
            traffic.end().await;
        }

        // Each response came from the database.
        drop(postgres);
        assert!(get_once(&urls[0]).await.is_err());
    }
}
