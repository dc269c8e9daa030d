//! Images as Docker, runwasi, ORAS and Spin store them.

mod harness;

use std::io::Write;

use serde_json::{Value, json};

use harness::{Harness, TAR, TITLE, blob, config, tar, wasm};

#[tokio::test]
async fn files_and_execution_parameters_of_images_apply() {
    let h = Harness::start().await;
    let look = wasm("envprint.wasip1");
    let files = [tar(&[("look.wasm", &look), ("srv/note.txt", b"crumbs")])];
    let note = "file /srv/note.txt: crumbs";

    let start = json!({"Entrypoint": ["/look.wasm"], "Cmd": ["/srv"], "Env": ["FLAVOUR=ginger"], "WorkingDir": "/srv"});
    h.image("files-env-cmd", start, &files).await;
    h.prints(
        "files-env-cmd",
        json!({}),
        &[
            "arg 0: /look.wasm",
            "arg 1: /srv",
            "env FLAVOUR=ginger",
            "env PWD=/srv",
            note,
        ],
    )
    .await;
    let own = json!({"args": ["$(FLAVOUR)"], "env": [{"name": "FLAVOUR", "value": "oat"}], "workingDir": "/new"});
    h.prints(
        "files-env-cmd",
        own,
        &[
            "arg 0: /look.wasm",
            "arg 1: oat",
            "env FLAVOUR=oat",
            "env PWD=/new",
        ],
    )
    .await;
    let log = h
        .prints(
            "files-env-cmd",
            json!({"command": ["../look.wasm"]}),
            &["arg 0: ../look.wasm"],
        )
        .await;
    assert!(!log.contains("arg 1"), "{log}");
    let report = h.inspect("files-env-cmd:v1");
    assert_eq!(report["layout"], "file-system");
    assert_eq!(report["entrypoint"], json!(["/look.wasm"]));

    let two = tar(&[("a.wasm", &wasm("hello")), ("look.wasm", &look)]);
    h.image("two-programs", json!({"Entrypoint": ["/a.wasm"]}), &[two])
        .await;
    h.prints(
        "two-programs",
        json!({"command": ["/look.wasm"]}),
        &["arg 0: /look.wasm"],
    )
    .await;
    h.pod(
        "two-programs",
        json!({"command": ["/b.wasm"]}),
        "\"/b.wasm\" is not a file of the image",
    )
    .await;

    h.image(
        "no-suffix",
        json!({"Entrypoint": ["/look"]}),
        &[tar(&[("look", &look)])],
    )
    .await;
    h.prints("no-suffix", json!({}), &["arg 0: /look"]).await;

    h.push(
        "says-linux",
        &config("linux", "amd64", &json!({"Entrypoint": ["/look.wasm"]})),
        &files,
    )
    .await;
    h.prints("says-linux", json!({}), &["arg 0: /look.wasm"])
        .await;

    let layer = blob(
        "application/vnd.bytecodealliance.wasm.component.layer.v0+wasm",
        &*look,
    );
    h.image(
        "runwasi-layer",
        json!({"Entrypoint": ["look.wasm"]}),
        &[layer],
    )
    .await;
    h.prints("runwasi-layer", json!({}), &["arg 0: look.wasm"])
        .await;

    let artifact = [("look.wasm", &look[..]), ("srv/note.txt", b"crumbs")].map(|(title, bytes)| {
        let mut file = blob(TAR, bytes);
        file.descriptor["annotations"] = json!({TITLE: title});
        file
    });
    h.push(
        "oras",
        &blob("application/vnd.oci.empty.v1+json", "{}"),
        &artifact,
    )
    .await;
    h.prints("oras", json!({"args": ["/srv"]}), &["arg 0: oras:v1", note])
        .await;

    let upper = tar(&[
        ("srv/new", b"oat"),
        ("srv/.wh..wh..opq", b""),
        ("srv/link->/srv/new", b""),
        ("bin/run->/look.wasm", b""),
    ]);
    let members = upper.bytes.chunks(1024).flat_map(|part| {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(part).unwrap();
        gzip.finish().unwrap()
    });
    let layers = [
        files[0].clone(),
        blob(&format!("{TAR}+gzip"), members.collect::<Vec<_>>()),
    ];
    h.image(
        "layers",
        json!({"Entrypoint": ["/bin/run", "/srv"]}),
        &layers,
    )
    .await;
    let log = h
        .prints(
            "layers",
            json!({}),
            &["file /srv/new: oat", "file /srv/link: oat"],
        )
        .await;
    assert!(!log.contains("note.txt"), "{log}");

    // The cluster's registry by its address, and behind a load balancer on another port.
    let api = h
        .cluster
        .config()
        .await
        .cluster_url
        .authority()
        .unwrap()
        .to_string();
    h.prints(&format!("{api}/files-env-cmd"), json!({}), &[note])
        .await;
    assert_eq!(
        h.inspect(&format!("{api}/files-env-cmd:v1"))["digest"],
        report["digest"]
    );
    let balancer = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let image = format!("{}/files-env-cmd", balancer.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = balancer.accept().await {
            let mut server = tokio::net::TcpStream::connect(&api).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    });
    h.prints(&image, json!({}), &[note]).await;
}

#[tokio::test]
async fn pods_of_one_image_do_not_share_writes() {
    let h = Harness::start().await;
    let layer = tar(&[
        ("server", &wasm("fileserver")),
        ("bin/toolbox", &wasm("toolbox")),
        ("note", b"crumbs"),
        ("app/menu", b"oat"),
    ]);
    h.image("site", json!({"Entrypoint": ["/server"]}), &[layer])
        .await;
    let roots = || {
        let pods = std::fs::read_dir(h.cluster.dir.join("nodes/node-1/pods")).unwrap();
        pods.flatten()
            .filter(|pod| pod.path().join("main/0.root").exists())
            .count()
    };
    let idle = h.pod("site", json!({}), "Running").await;
    assert_eq!(roots(), 0);

    let write = json!(["toolbox", "write", "/note", "changed"]);
    let writer = h
        .pod(
            "site",
            json!({"lifecycle": {"postStart": {"exec": {"command": write}}}}),
            "Running",
        )
        .await;
    assert_eq!(h.get(&writer, "/note").await, "200 changed");
    assert_eq!(h.get(&idle, "/note").await, "200 crumbs");
    assert_eq!(roots(), 2);

    let relative = json!({"command": ["toolbox", "cat", "menu"], "workingDir": "/app"});
    h.prints("site", relative, &["oat"]).await;

    let read_only =
        |command| json!({"command": command, "securityContext": {"readOnlyRootFilesystem": true}});
    h.pod("site", read_only(write), "terminated Error 1").await;
    h.prints(
        "site",
        read_only(json!(["toolbox", "cat", "/note"])),
        &["crumbs"],
    )
    .await;
    h.pod(
        "site",
        read_only(json!(["toolbox", "write", "/dev/termination-log", "bye"])),
        "Completed 0 bye",
    )
    .await;
}

#[tokio::test]
async fn spin_applications_run_as_spin_stores_them() {
    let h = Harness::start().await;
    let (server, page) = (wasm("fileserver"), "<p>crumbs</p>".repeat(20));
    h.spin("spin-one", &[("/api/...", &server, &[])]).await;
    h.spin(
        "spin-files",
        &[(
            "/...",
            &server,
            &[("index.html", page.as_bytes()), ("small.txt", b"oat")],
        )],
    )
    .await;
    h.spin(
        "spin-two",
        &[
            ("/api/...", &wasm("hello"), &[]),
            ("/...", &server, &[("small.txt", b"oat")]),
        ],
    )
    .await;
    let one = h.pod("spin-one", json!({}), "Running").await;
    let files = h.pod("spin-files", json!({}), "Running").await;
    let two = h.pod("spin-two", json!({}), "Running").await;
    for (pod, path, expect) in [
        (&one, "/other?header=host", "404 "),
        (&one, "/api/x?header=spin-path-info", "200 /x"),
        (&one, "/api/x?header=spin-matched-route", "200 /api/..."),
        (
            &one,
            "/api/x?header=spin-raw-component-route",
            "200 /api/...",
        ),
        (&one, "/api/x?header=spin-component-route", "200 /api"),
        (&one, "/api/x?header=spin-base-path", "200 /"),
        (
            &one,
            "/api/x?header=spin-full-url",
            "/api/x?header=spin-full-url",
        ),
        (&one, "/.well-known/spin/health", "200 "),
        (&one, "/api/x?get=http://127.0.0.1/api", "Denied"),
        (&files, "/index.html", &page),
        (&files, "/small.txt", "200 oat"),
        (&two, "/api/x", "404 no such path: /api/x"),
        (&two, "/small.txt", "200 oat"),
    ] {
        let response = h.get(pod, path).await;
        assert!(response.contains(expect), "{path}: {response}");
    }
    assert_eq!(h.inspect("spin-files:v1")["layout"], "spin");
    let [text, _] = h.cli(&["inspect", "spin-two:v1"]);
    assert!(
        text.contains("Routes:\n  /api/... -> c0\n  /... -> c1\n"),
        "{text}"
    );
}

#[tokio::test]
async fn push_and_inspect_say_when_a_guest_cannot_run() {
    let h = Harness::start().await;
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let bad = r#"(module (import "acme" "bake" (func)) (import "acme" "cool" (func)) (func (export "_start")))"#;
    let manifest = r#"
        spin_manifest_version = 2
        application.name = "app"
        trigger.http = [{ route = "/a", component = "bad" }, { route = "/b", component = "good" }]
        component = { bad.source = "bad.wasm", good.source = "good.wasm" }
    "#;
    std::fs::write(path("bad.wasm"), wat::parse_str(bad).unwrap()).unwrap();
    std::fs::write(path("good.wasm"), wasm("hello")).unwrap();
    std::fs::write(path("spin.toml"), manifest).unwrap();

    assert_eq!(h.cli(&["push", &path("good.wasm"), "app:v1"])[1], "");
    assert_eq!(h.inspect("app:v1")["runnable"], true);
    let get = http::Request::get("/v2/app/manifests/v1").body(Vec::new());
    let stored: Value = h.client.request(get.unwrap()).await.unwrap();
    assert_eq!(stored["layers"][0]["annotations"][TITLE], "good.wasm");

    for source in [path("bad.wasm"), path("")] {
        let [pushed, warning] = h.cli(&["push", &source, "app:v1", "-o", "json"]);
        for text in [&warning, &h.cli(&["inspect", "app:v1"])[0]] {
            assert!(
                ["cannot run", "acme.bake", "acme.cool"]
                    .iter()
                    .all(|part| text.contains(part)),
                "{text}"
            );
        }
        for report in [
            serde_json::from_str(&pushed).unwrap(),
            h.inspect("app:v1"),
            h.inspect(&source),
        ] {
            assert_eq!(report["runnable"], false);
            assert!(
                report["problems"][0]
                    .as_str()
                    .unwrap()
                    .contains("acme.bake")
            );
        }
    }
    let components = &h.inspect("app:v1")["spin"]["components"];
    assert_eq!(
        [0, 1].map(|n| components[n]["runnable"].as_bool()),
        [Some(false), Some(true)]
    );
    h.pod("app", json!({}), "component \"bad\"").await;
}
