//! A cluster compiles a large image once.

use super::failure::is_ready;
use super::*;

/// `hello` with a custom section that makes it large enough to be compiled by a server.
fn large_guest(site: &Site, version: u8) -> String {
    let mut wasm = std::fs::read(guest("hello.wasm")).unwrap();
    // Section 0, of 2^19 bytes, with an empty name.
    wasm.extend([0, 0x80, 0x80, 0x20, 0]);
    wasm.resize(wasm.len() + (1 << 19) - 1, version);
    let file = site.data(&format!("large-{version}.wasm"));
    std::fs::write(&file, wasm).unwrap();
    file.to_str().unwrap().to_owned()
}

/// Runs the image on a node. Returns how many images that node has compiled, and fetched.
async fn run_on(client: &kube::Client, node: &str, image: &str) -> [u32; 2] {
    let name = format!("{image}-{node}");
    let container = json!({"name": "main", "image": format!("{image}:v1")});
    let pod =
        json!({"metadata": {"name": name}, "spec": {"nodeName": node, "containers": [container]}});
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    let pod = serde_json::from_value(pod).unwrap();
    pods.create(&PostParams::default(), &pod).await.unwrap();
    until("the pod is ready", || async {
        let pod = pods.get(&name).await.map_err(|error| error.to_string())?;
        is_ready(&pod)
            .then_some(())
            .ok_or(format!("{:?}", pod.status))
    })
    .await;
    let request = http::Request::get(format!("/api/v1/nodes/{node}/proxy/metrics"));
    let metrics = client
        .request_text(request.body(Vec::new()).unwrap())
        .await
        .unwrap();
    ["compiler", "server"].map(|from| {
        let prefix = format!("euston_image_code_total{{from=\"{from}\"}} ");
        let value = metrics.lines().find_map(|line| line.strip_prefix(&prefix));
        value.unwrap().parse().unwrap()
    })
}

fn stored(site: &Site, server: &str) -> Vec<PathBuf> {
    let files = std::fs::read_dir(site.data(server).join("shared-code")).unwrap();
    let paths = files.map(|file| file.unwrap().path());
    paths
        .filter(|path| path.extension().is_some_and(|end| end == "cwasm"))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_get_code_from_the_servers_and_compile_when_those_cannot() {
    let site = Site::new();
    let first = site.server(1, None, &[]);
    let _second = site.server(2, Some(1), &[]);
    let _agent = site.agent(1);
    site.voters("s1", 2).await;
    let client = &first.client().await;
    site.ask("s1", &["image", "push", &large_guest(&site, 1), "one:v1"]);
    let counts = tokio::join!(run_on(client, "s1", "one"), run_on(client, "s2", "one"));
    assert_eq!(counts, ([0, 1], [0, 1]));
    until("both servers have the code", || async {
        let counts = ["s1", "s2"].map(|server| stored(&site, server).len());
        (counts == [1, 1])
            .then_some(())
            .ok_or(format!("{counts:?}"))
    })
    .await;
    assert_eq!(run_on(client, "w1", "one").await, [0, 1]);

    for server in ["s1", "s2"] {
        std::fs::remove_dir_all(site.data(server).join("shared-code")).unwrap();
    }
    site.ask("s1", &["image", "push", &large_guest(&site, 2), "two:v1"]);
    assert_eq!(run_on(client, "w1", "two").await, [1, 1]);
}
