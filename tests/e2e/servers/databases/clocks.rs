//! Databases and events on servers whose clocks are wrong for a time.

use jiff::Timestamp;

use super::*;
use crate::harness::clock::MovableClock;
use crate::harness::events::{Sink, apply_ready, broker, trigger};
use crate::harness::site::assert_fails;

/// Until processes have read a changed clock.
const STEP: Duration = Duration::from_millis(2200);
/// Includes a pass over the histories.
const SWEEP: Duration = Duration::from_secs(6);

fn ask(site: &Site, line: &str) -> Value {
    site.ask("s1", &Vec::from_iter(line.split(' ')))
}

fn sql(site: &Site, database: &str, sql: &str) -> Value {
    site.ask("s1", &["db", "execute", database, "--create", sql])["rows"].clone()
}

/// Unix seconds after all changes so far, and before all later ones.
async fn note_time() -> String {
    sleep(Duration::from_millis(1300)).await;
    let time = (Timestamp::now() - Duration::from_millis(200)).as_second();
    time.to_string()
}

fn rows_at(site: &Site, time: &str) -> Value {
    ask(site, &format!("db restore shop --yes --to {time}"));
    sql(site, "shop", "SELECT count(*) FROM t")[0][0].clone()
}

fn create_databases(site: &Site) {
    for name in ["shop", "gone"] {
        sql(site, name, "CREATE TABLE t (n)");
    }
    ask(site, "db delete gone");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_wrong_clock_of_three_misdates_and_erases_nothing() {
    let site = Site::new();
    let clocks = ["c1", "c2", "c3"].map(|name| MovableClock::new(site.data(name)));
    let Some(clocks) = clocks.into_iter().collect::<Option<Vec<_>>>() else {
        return;
    };
    let _servers = [1, 2, 3].map(|number| {
        let mut command = site.command("server", &format!("s{number}"), number);
        // The first statement has to wait for the data log's first election.
        command.args(["--election-timeout", "2000"]);
        if number > 1 {
            command
                .args(["--join", &site.url(1), "--token"])
                .arg(site.token("server"));
        }
        // The second server runs the database, and dates its commits.
        command.args((number != 2).then_some("--no-agent"));
        Machine::spawn(clocks[usize::from(number) - 1].apply(&mut command))
    });
    let leading = usize::from(leader(&site.voters("s1", 3).await).as_bytes()[1] - b'1');
    create_databases(&site);
    let mut times = Vec::new();
    for offset in ["+1h", "-30", "+0"] {
        clocks[1].set(offset);
        sleep(STEP).await;
        sql(&site, "shop", "INSERT INTO t VALUES (1)");
        times.push(note_time().await);
    }
    clocks[leading].set("+30d");
    sleep(STEP).await;
    // A change makes a pass due.
    until("the rows are deleted", || async {
        let output = site.euston("s2", &["db", "execute", "shop", "DELETE FROM t"]);
        output
            .status
            .success()
            .then_some(())
            .ok_or(format!("{output:?}"))
    })
    .await;
    sleep(SWEEP).await;
    clocks[leading].set("+0");
    sleep(STEP).await;
    for (at, time) in times.iter().enumerate() {
        assert_eq!(rows_at(&site, time), at + 1);
    }
    ask(&site, "db undelete gone");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_server_that_starts_a_month_ahead_loses_nothing_and_follows_the_correction() {
    let site = Site::new();
    let Some(clock) = MovableClock::new(site.data("clock")) else {
        return;
    };
    let start = || Machine::spawn(clock.apply(&mut site.command("server", "s1", 1)));
    let mut server = start();
    let client = server.client().await;
    let refuse =
        |_| async { axum::response::IntoResponse::into_response(http::StatusCode::BAD_REQUEST) };
    let sink = Sink::responding(&client, "default", "sink", refuse).await;
    apply_ready(&client, broker("default", "default")).await;
    apply_ready(&client, trigger("default", "orders", "sink")).await;
    let lists = async |line: &str, count: usize| {
        until(line, || async {
            let found = ask(&site, line);
            (found.as_array().unwrap().len() == count)
                .then_some(())
                .ok_or(found.to_string())
        })
        .await;
    };
    ask(&site, "event send --type order");
    lists("event dead-letters list orders", 1).await;
    create_databases(&site);
    sql(&site, "brief", "CREATE TABLE t (n)");
    site.kubectl("s1")
        .run("annotate database brief.default euston.dev/history=5s", "")
        .unwrap();
    let before = note_time().await;
    sql(&site, "shop", "INSERT INTO t VALUES (1)");

    server.kill();
    clock.set("+30d");
    server = start();
    sleep(SWEEP).await;
    sql(&site, "shop", "INSERT INTO t VALUES (2)");
    ask(&site, "db delete brief");
    let during = note_time().await;
    for to in [during.as_str(), "1m"] {
        let refused = site.euston("s1", &["db", "restore", "shop", "--yes", "--to", to]);
        assert_fails(&refused, "ahead of this machine's");
    }
    clock.set("+0");
    sleep(STEP).await;
    // This records the correction, which could otherwise take until after the kill.
    ask(&site, "db list");
    sql(&site, "shop", "INSERT INTO t VALUES (3)");
    ask(&site, "event send --type order --id late --delay 4s");

    server.kill();
    let _server = start();
    let late = sink.wait_for_id("late").await;
    let arrived: Timestamp = late.header("ce-knativearrivaltime").parse().unwrap();
    assert!(arrived < Timestamp::now() && arrived.as_second() > during.parse::<i64>().unwrap());
    lists("event dead-letters list orders", 2).await;
    assert_eq!([&before, &during].map(|time| rows_at(&site, time)), [0, 2]);
    ask(&site, "db undelete gone");

    // Retention still ends, also for a deletion that was dated a month ahead.
    lists("db list --deleted", 0).await;
}
