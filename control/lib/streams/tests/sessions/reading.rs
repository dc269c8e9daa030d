//! Logs and events.

use crate::{within, ws, ws_client};
use bytes::Bytes;
use euston_streams::{Purpose, ReadingSession, send_events};
use tokio_tungstenite::tungstenite::Message;

#[tokio::test]
async fn a_log_comes_in_messages_and_ends_with_a_close() {
    for (protocol, expect) in [
        (
            "binary.k8s.io",
            Message::Binary(Bytes::from_static(b"flour")),
        ),
        ("base64.binary.k8s.io", Message::text("ZmxvdXI=")),
    ] {
        let (near, far) = tokio::io::duplex(1 << 10);
        let session = ReadingSession::begin(far, ws(Purpose::Reading, protocol)).unwrap();
        let task = tokio::spawn(async move {
            session.send(Bytes::from_static(b"flour")).await.unwrap();
            session.finish().await;
        });
        let mut client = ws_client::Client::new(near).await;
        // Client messages are ignored.
        client.send(0, b"ignored").await;
        client.read_to_the_end().await;
        assert_eq!(client.messages, [expect]);
        assert_eq!(client.closed, Some((1000, String::new())));
        drop(client);
        within("the session's end", task).await.unwrap();
    }
}

#[tokio::test]
async fn an_event_is_one_message_however_large() {
    // The leading ASCII byte makes frame boundaries fall inside characters.
    let large = format!("a{}", "é".repeat(50_000));
    let events = [Bytes::from_static(b"{}"), Bytes::new(), Bytes::from(large)];
    for text in [true, false] {
        let (near, far) = tokio::io::duplex(1 << 10);
        let sending = send_events(far, text, futures::stream::iter(events.clone()));
        let task = tokio::spawn(sending);
        let mut client = ws_client::Client::new(near).await;
        client.read_to_the_end().await;
        assert!(client.messages.iter().all(|m| m.is_text() == text));
        let got: Vec<Bytes> = client.messages.drain(..).map(Message::into_data).collect();
        let whole = got == [events[0].clone(), events[2].clone()];
        assert!(whole, "{} messages", got.len());
        assert_eq!(client.closed, Some((1000, String::new())));
        drop(client);
        within("the session's end", task).await.unwrap();
    }
}
