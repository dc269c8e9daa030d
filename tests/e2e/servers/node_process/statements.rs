//! A long `euston db execute`.

use super::*;

/// Its pages exceed the cache, so the WAL shows that it runs.
const ENDLESS: &str = "DELETE FROM t; INSERT INTO t VALUES (zeroblob(5e6));
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT max(i) FROM n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_continues_through_a_reload_and_is_rolled_back_by_ctrl_c() {
    let host = Installation::new();
    let (site, server) = (&host.site, host.server(&json!({})));
    let execute = async |sql: &str| {
        let out = site.euston("s1", &["db", "execute", "shop", "--create", sql]);
        let result = serde_json::from_slice::<Value>(&out.stdout);
        result.map_err(|_| String::from_utf8_lossy(&out.stderr).into_owned())
    };
    let create = "CREATE TABLE IF NOT EXISTS t AS SELECT 7 AS a";
    until("the node runs statements", || execute(create)).await;
    let runs_in = async |process: Pid| {
        let copies = site.data(&format!(
            "s1/nodes/s1/database-cache/{}",
            process.as_raw_nonzero()
        ));
        let copies = copies.read_dir().into_iter().flatten().flatten();
        let mut wals = copies.flat_map(|copy| copy.path().join("db-wal").metadata());
        wals.any(|wal| wal.len() > 1 << 20)
            .then_some(())
            .ok_or("no large WAL".to_owned())
    };

    let mut command = tokio::process::Command::new(host.program());
    command.args(["db", "execute", "shop", ENDLESS, "--kubeconfig"]);
    let mut client = command
        .arg(site.kubeconfig("s1"))
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let former = node_process(&server, None).await;
    until("the script runs", || runs_in(former)).await;
    let interrupt = async {
        let next = node_process(&server, Some(former)).await;
        until("the script runs again", || runs_in(next)).await;
        assert_eq!(client.try_wait().unwrap(), None);
        // Like SIGINT, which a shell can make its background jobs ignore, it only closes the connection.
        client.kill().await.unwrap();
    };
    tokio::join!(host.reload("s1"), interrupt).0.unwrap();

    // Without a reload, which would end the script too.
    let mut client = command.spawn().unwrap();
    let write = "UPDATE t SET a = a RETURNING a";
    until("the script holds the lock", || async {
        let error = execute(write).await.err().unwrap_or_default();
        error.contains("locked").then_some(()).ok_or(error)
    })
    .await;
    assert_eq!(
        execute("SELECT a FROM t").await.unwrap()["rows"],
        json!([[7]])
    );
    client.kill().await.unwrap();
    assert_eq!(execute(write).await.unwrap()["rows"], json!([[7]]));
}
