//! The fuzz target for the frames of a tunnel link; see docs/internals/fuzzing.md. Not part of the
//! public interface.

use super::frame::{self, Content, Decoder, Frame};
use super::state::{Received, Role, State, WINDOW_MAX};
use crate::framing;
use bytes::BytesMut;
use std::task::{Context, Poll, Waker};

/// The streams that the client has opened.
const STREAMS: u32 = 3;

/// Parses frames, and passes them to both sides of a link.
///
/// # Panics
/// If a frame changes when it is encoded and parsed again, if the result depends on how the input
/// is split, or if a stream holds more than a window or outlives its reader and writer.
pub fn tunnel_frames(data: &[u8]) {
    let Some((step, input)) = data.split_first() else {
        return;
    };
    let whole = encode_all(parse(input, usize::MAX));
    assert_eq!(encode_all(parse(input, usize::from(*step) + 1)), whole);
    assert_eq!(encode_all(parse(&whole, usize::MAX)), whole);
    for role in [Role::Client, Role::Server] {
        receive(role, parse(input, usize::MAX));
    }
}

/// The frames before the first error, read `step` bytes at a time.
fn parse(input: &[u8], step: usize) -> Vec<(u32, Frame)> {
    let (mut decoder, mut buffer, mut frames) = (Decoder::default(), BytesMut::new(), Vec::new());
    for piece in input.chunks(step) {
        buffer.extend_from_slice(piece);
        loop {
            match decoder.decode(&mut buffer) {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(_) => return frames,
            }
        }
    }
    frames
}

fn encode_all(frames: Vec<(u32, Frame)>) -> BytesMut {
    let mut out = BytesMut::new();
    for (id, frame) in frames {
        let start = out.len();
        match frame {
            Frame::Request(to, request) => {
                let (head, content) = request.into_parts();
                out.extend(frame::request(to, &head, &content));
            }
            Frame::Response(response) => {
                let (head, content) = response.into_parts();
                out.extend(frame::response(&head, &content));
            }
            Frame::Failure(failure) => out.extend(frame::failure(&failure)),
            Frame::End(trailers) => out.extend(frame::end(&trailers)),
            Frame::Data(data) => frame::put_data(&mut out, id, &data),
            Frame::Control(control) => frame::put_control(&mut out, id, control),
            Frame::Malformed { .. } => continue,
        }
        framing::set_id(&mut out[start..], id);
    }
    out
}

fn receive(role: Role, frames: Vec<(u32, Frame)>) {
    let (mut state, mut ids) = (State::new(role), Vec::new());
    if role == Role::Client {
        let mut open = || state.open(&mut [0; framing::HEADER_BYTES], &Content::default());
        ids.extend((0..STREAMS).filter_map(|_| open()));
    }
    for (id, frame) in frames {
        match state.receive(id, frame) {
            Ok(accepted) => ids.extend(accepted.map(|_| id)),
            Err(_) => break,
        }
    }
    state.close();
    let cx = Context::from_waker(Waker::noop());
    for id in ids {
        assert!(state.poll_head(id, &cx).is_ready());
        let mut buffered = 0;
        while let Poll::Ready(Ok(Received::Data(data))) = state.poll_read(id, &cx) {
            buffered += data.len();
        }
        assert!(buffered <= WINDOW_MAX);
        state.release_inbound(id);
        state.release_outbound(id);
    }
    assert!(state.is_finished());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::extensions::{ForStandby, Sender};
    use crate::message::ClientTls;
    use crate::netpolicy::Peer;
    use crate::protocol::BackendProtocol;
    use crate::tunnel::frame::{Control, WINDOW_INITIAL};
    use crate::tunnel::outcome::Failure;
    use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{Rng, SeedableRng};
    use std::path::Path;

    fn pick<T: Clone>(rng: &mut StdRng, of: &[T]) -> T {
        of.choose(rng).unwrap().clone()
    }

    fn fields(rng: &mut StdRng) -> HeaderMap {
        let mut fields = HeaderMap::new();
        for _ in 0..rng.random_range(0..5) {
            let name = pick(rng, &["host", "set-cookie", "x-a", "euston-tunnel-from"]);
            let value = pick(rng, &[&b""[..], b"1", b" a\tb ", b"\xff\x80"]);
            fields.append(
                HeaderName::from_static(name),
                HeaderValue::from_bytes(value).unwrap(),
            );
        }
        fields
    }

    fn content(rng: &mut StdRng) -> Content {
        let is_complete = rng.random();
        Content {
            length: rng.random::<bool>().then(|| rng.random()),
            data: (0..rng.random_range(0..40))
                .map(|_| rng.random::<u8>())
                .collect(),
            trailers: (is_complete && rng.random()).then(|| Box::new(fields(rng))),
            is_complete,
        }
    }

    fn request(rng: &mut StdRng) -> Request<Content> {
        let mut request = Request::new(content(rng));
        *request.method_mut() = pick(rng, &["GET", "PROPFIND"]).parse().unwrap();
        let uris = ["http://a", "http://a?b", "https://[::1]:8/é//?%20", "a:1"];
        *request.uri_mut() = pick(rng, &uris).parse().unwrap();
        *request.headers_mut() = fields(rng);
        let senders = [
            "",
            "fd00::1",
            "10.0.0.1 a/b",
            "10.0.0.1 a/b c=d,@workload=Job/e",
        ];
        if let Some(peer) = Peer::from_wire(pick(rng, &senders)) {
            request.extensions_mut().insert(Sender(peer));
        }
        if rng.random() {
            request.extensions_mut().insert(ClientTls);
        }
        if rng.random() {
            request
                .extensions_mut()
                .insert(ForStandby(("a".into(), "b".into())));
        }
        if let Some(protocol) = pick(
            rng,
            &[
                None,
                Some(BackendProtocol::H2c),
                Some(BackendProtocol::Http1),
            ],
        ) {
            request.extensions_mut().insert(protocol);
        }
        request
    }

    fn frames(seed: u64) -> Vec<(u32, Frame)> {
        let rng = &mut StdRng::seed_from_u64(seed);
        let controls = [
            Control::Credit(7),
            Control::Stop,
            Control::Reset,
            Control::Ping,
            Control::GoAway,
        ];
        let failures = [
            Failure::Refused,
            Failure::Denied("é".into()),
            Failure::Failed("x".into()),
        ];
        let mut frame = |_| {
            let frame = match rng.random_range(0..6) {
                0 => Frame::Request("10.128.0.2:80".parse().unwrap(), request(rng)),
                1 => {
                    let mut response = Response::new(content(rng));
                    *response.status_mut() = rng.random_range(100..1000_u16).try_into().unwrap();
                    *response.headers_mut() = fields(rng);
                    Frame::Response(response)
                }
                2 => Frame::Failure(pick(rng, &failures)),
                3 => Frame::Data(content(rng).data.into()),
                4 => Frame::End(fields(rng)),
                _ => Frame::Control(pick(rng, &controls)),
            };
            (rng.random_range(1..=STREAMS), frame)
        };
        (0..6).map(&mut frame).collect()
    }

    fn describe(frames: &[(u32, Frame)]) -> Vec<String> {
        let describe = |(id, frame): &(u32, Frame)| {
            let Frame::Request(_, request) = frame else {
                return format!("{id} {frame:?}");
            };
            let all = request.extensions();
            let sender = all.get().map(|Sender(peer)| peer.to_wire());
            let routing = (
                all.get::<ClientTls>(),
                all.get::<ForStandby>(),
                all.get::<BackendProtocol>(),
            );
            format!("{id} {frame:?} {sender:?} {routing:?}")
        };
        frames.iter().map(describe).collect()
    }

    #[test]
    fn frames_are_parsed_as_they_were_encoded() {
        for seed in 0..500 {
            let parsed = parse(&encode_all(frames(seed)), 1 + seed as usize % 50);
            assert_eq!(describe(&parsed), describe(&frames(seed)), "seed {seed}");
        }
    }

    #[test]
    fn damaged_frames_never_panic() {
        for seed in 0..3000 {
            let rng = &mut StdRng::seed_from_u64(seed);
            let mut input = [&[rng.random::<u8>()][..], &encode_all(frames(seed))].concat();
            for _ in 0..rng.random_range(0..4) {
                let (at, any) = (rng.random_range(0..input.len()), rng.random());
                input[at] = pick(rng, &[0, 1, 0xff, any]);
            }
            tunnel_frames(&input);
        }
    }

    #[test]
    fn data_beyond_the_window_breaks_the_link() {
        let mut state = State::new(Role::Server);
        let request = Frame::Request("10.128.0.2:80".parse().unwrap(), Request::default());
        assert!(state.receive(1, request).unwrap().is_some());
        assert!(
            state
                .receive(1, Frame::Data(BytesMut::zeroed(WINDOW_INITIAL)))
                .is_ok()
        );
        assert!(state.receive(1, Frame::Data(BytesMut::zeroed(1))).is_err());
    }

    #[test]
    fn a_peer_that_sends_without_reading_breaks_the_link() {
        let mut state = State::new(Role::Server);
        let mut fails = |id| {
            state
                .receive(id, Frame::Malformed { is_request: true })
                .is_err()
        };
        assert!(
            (1..200_000)
                .find(|id| fails(*id))
                .is_some_and(|id| id > 1000)
        );
    }

    #[test]
    fn the_corpus_finds_nothing() {
        let seed = |seed| {
            (
                "tunnel_frames",
                [&[7][..], &encode_all(frames(seed))].concat(),
            )
        };
        let seeds: Vec<_> = (0..12).map(seed).collect();
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../control/fuzz/corpus");
        fuzz_support::replay(&corpus, &[("tunnel_frames", tunnel_frames)], &seeds);
    }
}
