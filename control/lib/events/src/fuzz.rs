//! The fuzz targets for CloudEvents and for the link (control/fuzz).

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use prost::Message;

use crate::Event;
use crate::link::{self, DispatcherMessage, NodeMessage, Outbox};
use crate::messaging::{is_subject, matches};
use crate::outbox::{Entries, Row};

/// Reads `data` as the attributes and the data of a row of `euston_events`. Returns whether that is accepted.
pub(crate) fn row(data: &[u8]) -> bool {
    let row = Row {
        id: "1",
        source: "s",
        type_: "t",
        broker: "b",
        attributes: str::from_utf8(data).ok(),
        data,
        is_binary: false,
    };
    let Ok(encoded) = row.encode(jiff::Timestamp::UNIX_EPOCH) else {
        return false;
    };
    let entries = Entries::decode(&*encoded).unwrap_or_default().entries;
    let event = Event::decode(&*entries[0].event).unwrap_or_default();
    let (headers, body) = event.to_http();
    assert_eq!((event.get("id"), &*body), (Some("1"), data));
    assert_eq!(Event::from_http(&headers, body), Ok(event));
    true
}

/// Reads `data` as lines of `NAME:VALUE`, a line without a colon, and a body. An accepted event is the same after a delivery.
/// Also reads it as a row of `euston_events`.
pub fn cloud_event(data: &[u8]) {
    row(data);
    let (mut headers, mut body) = (HeaderMap::new(), data);
    for line in data.split_inclusive(|byte| *byte == b'\n').take(200) {
        body = &body[line.len()..];
        let Some(colon) = line.iter().position(|byte| *byte == b':') else {
            break;
        };
        let name = HeaderName::from_bytes(&line[..colon]);
        let value = HeaderValue::from_bytes(line[colon + 1..].trim_ascii());
        if let (Ok(name), Ok(value)) = (name, value) {
            headers.append(name, value);
        }
    }
    let Ok(mut event) = Event::from_http(&headers, Bytes::copy_from_slice(body)) else {
        return;
    };
    assert!(Event::is_in(&headers));
    let (delivered, body) = event.to_http();
    assert_eq!(Event::from_http(&delivered, body).as_ref(), Ok(&event));
    let structured = [(
        http::header::CONTENT_TYPE,
        HeaderValue::from_static("application/cloudevents+json"),
    )];
    let again = Event::from_http(
        &HeaderMap::from_iter(structured),
        event.to_json().to_string().into(),
    );
    assert_eq!(
        again.map(|again| again.attributes).as_ref(),
        Ok(&event.attributes)
    );
    let (wrapped, body) = event.to_structured().to_http();
    let again = Event::from_http(&wrapped, body);
    assert!(again.is_ok_and(|again| again.attributes == event.attributes
        && again.data.trim_ascii() == event.data.trim_ascii()));
    event.continue_trace(&headers);
    event.to_http();
}

/// Reads `data` as each direction of a link. A frame that is accepted can be encoded and read again. Also reads
/// it as subjects.
pub fn event_link(data: &[u8]) {
    async fn read<Frame: Message + Default + PartialEq>(data: &[u8]) {
        let wire = tokio::io::join(data, tokio::io::sink());
        let check = |frame: Frame| assert!(Frame::decode(&*frame.encode_to_vec()) == Ok(frame));
        assert!(
            link::exchange(wire, &Outbox::default(), check)
                .await
                .is_err()
        );
    }
    if let Ok(runtime) = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
    {
        runtime.block_on(read::<NodeMessage>(data));
        runtime.block_on(read::<DispatcherMessage>(data));
    }
    for subject in String::from_utf8_lossy(data)
        .split('\0')
        .filter(|text| is_subject(text))
    {
        assert!(matches(subject, subject) && matches(">", subject));
        assert!(!matches(&format!("{subject}.>"), subject));
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;
    use crate::link::{Deliver, DispatcherFrame, FromNode, NodeFrame, Publish, ToNode};

    const BINARY: &str = "ce-specversion:1.0\nce-id:\"a\\\"b\"\nce-source:/a%20%E2%82%AC\nce-type:t\nce-time:2026-01-31T12:00:00.5+01:00\n\
        content-type:text/plain\ntraceparent:00-1-2-01\nce-tracestate:a=b\n\nhello";
    const STRUCTURED: &str = concat!(
        "content-type:application/cloudevents+json\n\n",
        r#"{"specversion":"1.0","id":"\u00e9 %41","source":"/","type":"t","n":-1,"b":true,"subject":null,"#
    );

    #[test]
    fn seeded_mutations_find_nothing() {
        let event = Event::new("1", "/", "t");
        let publish = FromNode::from(NodeFrame::Publish(Publish {
            event: event.clone(),
            ..Publish::default()
        }));
        let deliver = ToNode::from(DispatcherFrame::Deliver(Deliver {
            event,
            ..Deliver::default()
        }));
        let framed = |frame: Vec<u8>| [(frame.len() as u32).to_be_bytes().into(), frame].concat();
        let structured = |rest: &str| [STRUCTURED, rest].concat().into_bytes();
        let targets: [fuzz_support::Target; 2] =
            [("cloud_event", cloud_event), ("event_link", event_link)];
        let seeds = [
            ("cloud_event", BINARY.into()),
            ("cloud_event", structured(r#""data":{"a": [1.0, "b"]}}"#)),
            (
                "cloud_event",
                structured(r#""datacontenttype":"text/xml","data":"<a/>"}"#),
            ),
            ("cloud_event", structured(r#""data_base64":"AP8="}"#)),
            ("event_link", framed(publish.encode_to_vec())),
            ("event_link", framed(deliver.encode_to_vec())),
        ];
        let corpus = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
        fuzz_support::replay(&corpus, &targets, &seeds);
        let mut random = StdRng::seed_from_u64(1);
        for (name, seed) in seeds {
            let (_, target) = targets.iter().find(|(one, _)| *one == name).unwrap();
            for _ in 0..2000 {
                let mut mutant = seed.clone();
                for _ in 0..random.random_range(1..3) {
                    let other = [random.random(), seed[random.random_range(0..seed.len())]];
                    mutant[random.random_range(0..seed.len())] = other[random.random_range(0..2)];
                }
                target(&mutant);
            }
        }
    }
}
