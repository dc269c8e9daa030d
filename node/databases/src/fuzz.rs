//! Fuzz targets for what guests and servers control (control/fuzz).

use crate::network::Dialer;
use crate::postgres::decode::{TYPES, decode};
use crate::{Charge, Column, Network, Transport, mqtt, mysql, postgres, redis};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::io::{self, Cursor};
use std::sync::Arc;

/// Parses a connection string. An accepted one names a server, and its endpoint is safe to log.
pub fn database_address(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let endpoints = [
        postgres::Address::parse(&text).map(|address| address.servers[0].endpoint.clone()),
        mysql::Address::parse(&text).map(|address| address.url.endpoint),
        redis::parse_address(&text).map(|url| url.endpoint),
        mqtt::Broker::new(&text, "", "", 0).map(|broker| broker.endpoint),
    ];
    for endpoint in endpoints.into_iter().flatten() {
        assert!(!endpoint.to_string().contains(char::is_control));
    }
}

/// Decodes a value as every PostgreSQL type. Its memory is charged in full.
pub fn postgres_value(data: &[u8]) {
    for (data_type, _) in TYPES {
        let column = Column {
            name: String::new(),
            data_type: data_type.clone(),
        };
        let mut charge = Charge::for_control();
        if let Ok(value) = decode(&column, Some(data), &mut charge) {
            assert_eq!(charge.bytes(), value.size());
        }
    }
}

/// Logs in to a MySQL server that sends `data`, and runs a query. Every row has a value per column.
pub fn mysql_responses(data: &[u8]) {
    if let Some(result) = query_recording(data) {
        assert!(
            result
                .rows
                .iter()
                .all(|row| row.len() == result.columns.len())
        );
    }
}

/// Decodes a libSQL server's response to a statement. Every row has a value per column.
pub fn libsql_response(data: &[u8]) {
    if let Ok(result) = crate::libsql::hrana::decode(data).and_then(|executed| executed.result) {
        assert!(
            result
                .rows
                .iter()
                .all(|row| row.len() == result.columns.len())
        );
    }
}

/// Subscribes at an MQTT broker that sends `data`. Every message is a part of it.
pub fn mqtt_packets(data: &[u8]) {
    let received = receive_recording(data);
    let bytes = received.iter().map(|m| m.topic.len() + m.payload.len());
    assert!(bytes.sum::<usize>() <= data.len());
}

/// Splitting a script loses no token, and the description of an error is short.
pub fn sql_script(data: &[u8]) {
    use euston_sql::{statements, tokens};
    let (script, is_kept) = (String::from_utf8_lossy(data), |token: &&str| *token != ";");
    let split = statements(&script).flat_map(|statement| tokens(statement.text));
    assert!(split.filter(is_kept).eq(tokens(&script).filter(is_kept)));
    if let Some(last) = statements(&script).last() {
        assert!(last.describe((&script, 1), &script, data.len()).len() < 2000);
    }
}

fn receive_recording(data: &[u8]) -> Vec<mqtt::Message> {
    let mut received = Vec::new();
    let receive = async {
        let broker = mqtt::Broker::new("db", "", "", 0)?;
        let filter = mqtt::Filter::new("#", 2)?;
        let mut messages = mqtt::Subscription::open(&dialer(data), &broker, &filter).await?;
        while let Ok(message) = messages.next().await {
            received.push(message);
        }
        Ok::<_, crate::Error>(())
    };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    // The end of the recording is an error too.
    let _ = runtime
        .enable_time()
        .build()
        .expect("a runtime")
        .block_on(receive);
    received
}

fn dialer(recording: &[u8]) -> Dialer {
    let tls = rustls::ClientConfig::builder()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    Dialer {
        network: Arc::new(Recording(recording.to_vec())),
        tls: Arc::new(tls),
    }
}

fn query_recording(data: &[u8]) -> Option<crate::Rows> {
    let dialer = dialer(data);
    let query = async {
        let mut session =
            mysql::Session::connect(&dialer, &mysql::Address::parse("mysql://user:password@db")?)
                .await?;
        session
            .query("SELECT 1".into(), Vec::new(), Charge::for_control())
            .await
    };
    query.now_or_never().expect("a recording never blocks").ok()
}

struct Recording(Vec<u8>);

impl Network for Recording {
    fn connect<'a>(&'a self, _: &'a str, _: u16) -> BoxFuture<'a, io::Result<Box<dyn Transport>>> {
        Box::pin(async {
            Ok(Box::new(tokio::io::join(
                Cursor::new(self.0.clone()),
                tokio::io::sink(),
            )) as _)
        })
    }

    fn log(&self, _: &str) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use fuzz_support::{Seed, Target, replay};
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    const TARGETS: &[Target] = &[
        ("database_address", database_address),
        ("postgres_value", postgres_value),
        ("mysql_responses", mysql_responses),
        ("mqtt_packets", mqtt_packets),
        ("libsql_response", libsql_response),
        ("sql_script", sql_script),
    ];

    /// CONNACK, a message before the SUBACK, one at QoS 2 with its PUBREL, and one at QoS 1.
    const MQTT_RECORDING: &[u8] = b"\x20\x02\0\0\x30\x04\0\x01ax\x90\x03\0\x01\x02\
        \x34\x06\0\x01b\0\x07y\x62\x02\0\x07\x32\x06\0\x01c\0\x08z";

    #[test]
    fn an_mqtt_message_may_precede_the_confirmation() {
        let received = receive_recording(MQTT_RECORDING);
        assert_eq!(
            received.iter().map(|m| &*m.topic).collect::<String>(),
            "abc"
        );
    }

    /// A login with a plugin switch, and a result whose header is `column_count`.
    fn mysql_recording(column_count: &[u8]) -> Vec<u8> {
        let (ok, eof) = (b"\0\0\0\x02\0\0\0", b"\xfe\0\0\x02\0");
        let packets: [(u8, &[u8]); 11] = [
            (0, b"\x0a8.0.0\0\x01\0\0\0abcdefgh\0\xff\xff\x2d\x02\0\xff\0\x15\0\0\0\0\0\0\0\0\0\0ijklmnopqrst\0mysql_native_password\0"),
            (2, b"\xfecaching_sha2_password\0abcdefghijklmnopqrst\0"),
            (4, b"\x01\x03"),
            (5, ok),
            (1, ok),
            (1, b"\0\x01\0\0\0\0\0\0\0\0\0\0"),
            (1, column_count),
            (2, b"\x03def\0\0\0\x01a\0\x0c\x3f\0\0\0\0\0\x0a\0\0\0\0\0"),
            (3, eof),
            (4, b"\0\0\x04\xe8\x07\x02\x1d"),
            (5, eof),
        ];
        packets
            .iter()
            .flat_map(|(sequence, body)| [&[body.len() as u8, 0, 0, *sequence], *body].concat())
            .collect()
    }

    fn seeds() -> Vec<Seed> {
        let numeric = b"\0\x02\0\0\x40\0\0\x02\0\x0c\x0d\x48";
        vec![
            (
                "database_address",
                "host=a,b port=1,2 user=u password='p w'".into(),
            ),
            (
                "database_address",
                "postgres://u:p%40@[::1]:5/d?sslmode=verify-full".into(),
            ),
            (
                "database_address",
                "mysql://u:p@d%0ab:1/d?ssl-mode=required".into(),
            ),
            ("database_address", "rediss://:p@db/3".into()),
            ("postgres_value", numeric.into()),
            ("postgres_value", i64::MAX.to_be_bytes().into()),
            ("postgres_value", [&b"\x12\0\0\0\x0c"[..], numeric].concat()),
            (
                "postgres_value",
                [
                    &[1, 0, 1700, 1, 1, 12].map(i32::to_be_bytes).concat()[..],
                    numeric,
                ]
                .concat(),
            ),
            ("mysql_responses", mysql_recording(&[1])),
            ("sql_script", "/**/;CREATE TRIGGER 'é;'[a];END;--\nb".into()),
            ("mqtt_packets", MQTT_RECORDING.into()),
            (
                "libsql_response",
                r#"{"baton":"a","results":[{"response":{"result":{"cols":[{"name":"a"},{}],"affected_row_count":1,"rows":[
                    [{"type":"integer","value":"-1"},{"type":"float","value":1e9}],[{"type":"blob","base64":"AA"},{"type":"null"}]
                ]}}},{"response":{"is_autocommit":true}}]}"#.into(),
            ),
        ]
    }

    #[test]
    fn the_corpus_and_seeded_mutations_find_nothing() {
        let corpus =
            std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../control/fuzz/corpus");
        replay(&corpus, TARGETS, &seeds());
        let mut random = StdRng::seed_from_u64(1);
        for (name, seed) in seeds() {
            let (_, target) = TARGETS.iter().find(|target| target.0 == name).unwrap();
            for _ in 0..seed.len() * 20 {
                let mut mutant = seed.clone();
                for _ in 0..random.random_range(1..3) {
                    mutant[random.random_range(0..seed.len())] = random.random();
                }
                target(&mutant);
            }
        }
    }

    #[test]
    fn mysql_rejects_file_requests_and_absurd_column_counts() {
        let rows = |header| query_recording(&mysql_recording(header)).map(|result| result.rows);
        assert_eq!(
            rows(b"\x01"),
            Some(vec![vec![crate::Value::Str("2024-02-29".into())]])
        );
        assert_eq!(rows(b"\xfbsecret.txt"), None);
        assert_eq!(rows(b"\xfe\0\0\0\0\0\0\x01\0"), None);
    }
}
