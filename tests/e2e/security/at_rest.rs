//! File modes of `euston dev` and `euston store`, and the confinement of the compiler process. Servers, agents and
//! encryption are in `servers/encryption.rs`.

use std::fs;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;

use euston_tests::process::Process;
use euston_tests::wait::{PATIENCE, until};

use crate::cluster::{Cluster, binary, finish, free_port};

/// The paths below `dir` that the group or others may access.
fn accessible(dir: &Path) -> String {
    let mut find = Command::new("find");
    let found = find
        .arg(dir)
        .args(["!", "-type", "l", "-perm", "/077"])
        .output();
    String::from_utf8(found.unwrap().stdout).unwrap()
}

fn open_up(dir: &Path) {
    Command::new("chmod")
        .args(["-R", "go+rX"])
        .arg(dir)
        .status()
        .unwrap();
    assert!(accessible(dir).contains("MEMBER"));
}

#[test]
fn dev_makes_a_new_and_an_existing_directory_private() {
    // The harness may have created the first directory.
    let cluster = Cluster::start(&[]).kill_and_start_empty();
    assert_eq!(accessible(&cluster.dir), "");
    open_up(&cluster.dir);
    let cluster = cluster.kill_and_restart();
    assert_eq!(accessible(&cluster.dir), "");
}

#[tokio::test]
async fn store_makes_a_new_and_an_existing_directory_private() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    fs::create_dir(&data).unwrap();
    fs::set_permissions(&data, fs::Permissions::from_mode(0o755)).unwrap();
    let [client, peer] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    for round in 0..2 {
        let mut command = tokio::process::Command::new(binary());
        command.args([
            "store",
            "--name",
            "a",
            "--listen-client",
            &client,
            "--listen-peer",
            &peer,
        ]);
        command.arg("--data-dir").arg(&data);
        let log = dir.path().join(format!("{round}.log"));
        let store = Process::start(command, "store", &log).unwrap();
        until("the store serves", async || {
            let set_up = data.join("LOGS").metadata();
            let connected = set_up.and_then(|_| std::net::TcpStream::connect(&client));
            connected.map_err(|error| error.to_string())
        })
        .await;
        store.stop().await.unwrap();
        assert_eq!(accessible(&data), "");
        // A crash can leave this file.
        fs::write(data.join("LOGS.tmp"), "").unwrap();
        open_up(&data);
    }
}

/// The tests of `euston_platform::confinement` show what the restrictions deny.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_compiler_is_confined_before_it_reads_an_image() {
    let wasm = wat::parse_str("(module (func (export \"a\")) (func (export \"b\")))").unwrap();
    let (mut socket, theirs) = UnixStream::pair().unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let compiler = Command::new(binary())
        .arg("compile-for-parent")
        .stdin(OwnedFd::from(theirs))
        .spawn()
        .unwrap();
    // A module; optimised; CPU seconds; memory; its length; for this CPU.
    let request = [0, 0, 60, 8 << 30, wasm.len() as u64, 0];
    socket
        .write_all(request.map(u64::to_le_bytes).as_flattened())
        .unwrap();
    let process = format!("/proc/{}", compiler.id());
    until("all threads are confined", async || {
        let threads = fs::read_dir(format!("{process}/task")).unwrap();
        let status =
            |thread: fs::DirEntry| fs::read_to_string(thread.path().join("status")).unwrap();
        let all: Vec<String> = threads.flatten().map(status).collect();
        let confined = all.len() > 1 && all.iter().all(|status| status.contains("Seccomp:\t2"));
        confined.then_some(()).ok_or(all.concat())
    })
    .await;
    let limits = fs::read_to_string(format!("{process}/limits")).unwrap();
    let files = limits
        .lines()
        .find(|line| line.contains("open files"))
        .unwrap();
    assert_eq!(files.split_whitespace().nth(4), Some("0"), "{files}");

    socket.write_all(&wasm).unwrap();
    let mut response = Vec::new();
    socket.read_to_end(&mut response).unwrap();
    assert_eq!((response[0], &response[16..20]), (1, &b"\x7fELF"[..]));
    assert!(finish(compiler, "the compiler").status.success());
}
