//! `isolate_tests!`, applied to this program.

#![cfg(all(target_os = "linux", target_env = "gnu"))]

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::parent_id;
use std::process::Command;

use test_support::isolation::has_own_network;

test_support::isolate_tests!();

#[test]
fn a_test_has_its_own_process_and_loopback_with_the_rights_of_its_runner() {
    let read = |file: &str| {
        let both = [std::process::id(), parent_id()];
        both.map(|pid| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap())
    };
    for field in ["Name:", "Uid:", "Gid:", "CapEff:"] {
        let find = |text: String| {
            text.lines()
                .find(|l| l.starts_with(field))
                .map(String::from)
        };
        let [own, runners] = read("status").map(find);
        assert_eq!(own.unwrap(), runners.unwrap());
    }

    let address = test_support::loopback::free_address();
    let listener = TcpListener::bind((address, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    TcpStream::connect((address, port)).unwrap();
    let entry = format!("{:08X}:{port:04X}", u32::from_ne_bytes(address.octets()));
    let is_visible = read("net/tcp").map(|table| table.contains(&entry));
    assert_eq!(is_visible, [true, !has_own_network()]);
}

#[test]
fn a_failure_fails_the_program_and_shows_its_output() {
    const FAIL: &str = "EUSTON_TEST_FAIL";
    assert!(std::env::var_os(FAIL).is_none(), "failing on request");
    let output = Command::new(std::env::current_exe().unwrap())
        .env_clear()
        .envs([(FAIL, "1"), ("EUSTON_TEST_NO_NAMESPACES", "1")])
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(101), "{output:?}");
    for part in ["failing on request", "1 passed; 1 failed"] {
        assert!(stdout.contains(part), "{stdout}");
    }
}
