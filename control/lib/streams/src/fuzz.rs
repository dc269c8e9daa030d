//! Fuzz targets for client input over SPDY and WebSocket. `control/fuzz` has a binary for each; see
//! docs/internals/fuzzing.md. Not part of the public interface.

use fuzz_support::Target;

pub use crate::spdy::fuzz::spdy_frames;
pub use crate::ws::fuzz::websocket_frames;

/// All targets of this crate.
pub const TARGETS: &[Target] = &[
    ("spdy_frames", spdy_frames),
    ("websocket_frames", websocket_frames),
];

#[cfg(test)]
mod tests {
    use std::path::Path;

    use bytes::{Bytes, BytesMut};
    use fuzz_support::{Seed, replay};

    use super::*;
    use crate::spdy::Headers;
    use crate::spdy::frame::{Encoder, Frame};

    fn seeds() -> Vec<Seed> {
        let (mut encoder, mut spdy) = (Encoder::default(), BytesMut::from(&[7][..]));
        let open = |id, fin| Frame::SynStream {
            id,
            fin,
            unidirectional: false,
            headers: Headers::from([("streamtype", "data"), ("port", "80")]),
        };
        let data = |id, fin| Frame::Data {
            id,
            fin,
            bytes: Bytes::from_static(b"some bytes"),
        };
        for frame in [
            open(1, false),
            data(1, false),
            open(3, true),
            data(1, true),
            Frame::Settings {
                values: vec![(7, 65_536)],
            },
            Frame::Ping(1),
            Frame::WindowUpdate { id: 1, delta: 9 },
            Frame::Rst { id: 3, status: 5 },
            Frame::GoAway { last: 0, status: 0 },
        ] {
            encoder.encode(&frame, &mut spdy);
        }
        // A zero mask leaves the payload unchanged.
        let frame = |first: u8, payload: &[u8]| {
            let length = 0x80 | payload.len() as u8;
            [&[first, length, 0, 0, 0, 0], payload].concat()
        };
        let binary = [
            vec![0],
            frame(0x82, b"\0some input"),
            frame(0x02, b"\x04{"),
            frame(0x89, b"ping"),
            frame(0x80, b"}"),
            frame(0x82, b"\xff\0"),
            frame(0x88, b"\x03\xe8"),
        ];
        let text = [vec![1], frame(0x81, b"0YWJj"), frame(0x81, b"4e30=")];
        vec![
            ("spdy_frames", spdy.to_vec()),
            ("websocket_frames", binary.concat()),
            ("websocket_frames", text.concat()),
        ]
    }

    #[test]
    fn the_corpus_finds_nothing() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
        replay(&corpus, TARGETS, &seeds());
    }
}
