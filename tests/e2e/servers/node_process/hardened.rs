//! A service's user on a hardened machine, whose administrator is root.

use super::*;

/// Runs the machine `name` without `--name`, with a `noexec` data directory and with `/proc` as under `ProcSubset=pid`.
fn hardened(host: &Installation, role: &str, name: &str, host_name: &str) -> Command {
    let (dir, user) = (host.site.data(name), host.user.unwrap());
    fs::create_dir_all(&dir).unwrap();
    chown(&dir, host.user, host.user).unwrap();
    let script = format!(
        "mount --bind -o noexec {name} {name}
        echo {host_name} >/proc/sys/kernel/hostname
        mount -t proc -o subset=pid proc /proc
        exec setpriv --reuid {user} --regid {user} --clear-groups \"$@\""
    );
    let mut command = Command::new("unshare");
    command.args(["--mount", "--uts", "sh", "-ec", &script, "sh"]);
    command
        .arg(host.program())
        .current_dir(host.site.dir.path());
    command.args([
        role,
        "--data-dir",
        name,
        "--config",
        &format!("{name}.yaml"),
    ]);
    command
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machines_run_with_noexec_a_new_host_name_and_after_roots_offline_commands() {
    let host = Installation::new();
    if host.user.is_none() {
        return test_support::missing("root");
    }
    let site = &host.site;
    let start = |role, name, host_name| Machine::spawn(&mut hardened(&host, role, name, host_name));
    host.configure("s1", &json!({"address": site.address(1)}));
    let mut server = start("server", "s1", "s1");
    let settings =
        json!({"address": site.address(101), "server": site.url(1), "token": site.token("agent")});
    host.configure("w1", &settings);
    start("agent", "w1", "w1").kill();
    assert_eq!(start("agent", "w1", "renamed").said("name"), "w1");

    host.run(("web", "hello"), 30_001, on("s1"), json!({}))
        .await;
    host.url(1, 30_001).await;
    let capacity = "get node s1 -o jsonpath={.status.capacity.memory}";
    let capacity = site.kubectl("s1").run(capacity, "").unwrap();
    let capacity = euston_api::quantity::Quantity::parse(&capacity).unwrap();
    let actual = euston_platform::resources::Memory::read().capacity;
    assert!(
        capacity.value().unsigned_abs() >= actual / 10 * 9,
        "{capacity:?}"
    );

    server.kill();
    chown(site.data("s1/store/LOCK"), Some(0), None).unwrap();
    let refused = hardened(&host, "server", "s1", "s1").output().unwrap();
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(
        error.contains("store/LOCK") && error.contains("chown -R"),
        "{error}"
    );

    let other = site.data("of-root");
    fs::write(&other, "").unwrap();
    std::os::unix::fs::symlink(&other, site.data("s1/tokens/link")).unwrap();
    let mut force_new = Command::new(binary());
    force_new.args(["snapshot", "force-new", "--data-dir"]);
    assert!(force_new.arg(site.data("s1")).status().unwrap().success());
    assert_eq!(other.metadata().unwrap().uid(), 0);
    let server = start("server", "s1", "renamed");
    assert_eq!(server.said("name"), "s1");
    host.url(1, 30_001).await;
}
