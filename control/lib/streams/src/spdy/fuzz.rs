//! Fuzz target for SPDY frames and the stream state machine.

use std::collections::HashSet;

use bytes::BytesMut;

use super::frame::{Decoder, Encoder, Frame, FrameError};
use super::machine::{Event, Machine};

/// Decodes bytes that arrive `step` at a time. Consecutive pieces of DATA are joined into one
/// frame.
fn frames(bytes: &[u8], step: usize) -> (Vec<Frame>, Option<FrameError>) {
    let (mut decoder, mut input) = (Decoder::default(), BytesMut::new());
    let mut all: Vec<Frame> = Vec::new();
    for part in bytes.chunks(step.max(1)) {
        input.extend_from_slice(part);
        loop {
            let frame = match decoder.decode(&mut input) {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                Err(error) => return (all, Some(error)),
            };
            match (all.last_mut(), frame) {
                (
                    Some(Frame::Data { id, fin, bytes }),
                    Frame::Data {
                        id: same,
                        fin: last,
                        bytes: more,
                    },
                ) if *id == same && !*fin => {
                    *bytes = [&bytes[..], &more[..]].concat().into();
                    *fin = last;
                }
                (_, frame) => all.push(frame),
            }
        }
    }
    (all, None)
}

/// Checks that decoding does not depend on how bytes are split, that frames survive a round trip,
/// and that data is delivered only for open streams.
///
/// # Panics
/// If a check fails.
pub fn spdy_frames(data: &[u8]) {
    let Some((&step, bytes)) = data.split_first() else {
        return;
    };
    let (all, error) = frames(bytes, bytes.len());
    assert_eq!(frames(bytes, step.into()), (all.clone(), error));

    let (mut encoder, mut written) = (Encoder::default(), BytesMut::new());
    for frame in &all {
        encoder.encode(frame, &mut written);
    }
    match frames(&written, written.len()) {
        // Incompressible headers may grow beyond the frame limit.
        (_, Some(FrameError::TooLong(_))) => {}
        again => assert_eq!(again, (all.clone(), None)),
    }

    let (mut machine, mut open) = (Machine::default(), HashSet::new());
    for frame in all {
        let Ok(events) = machine.take(frame) else {
            return;
        };
        for event in events {
            match event {
                Event::Open { id, .. } => assert!(open.insert(id), "{id} opens twice"),
                Event::Data { id, .. } => assert!(open.contains(&id), "{id} is not open"),
                Event::End { id } | Event::Lost { id } => {
                    open.remove(&id);
                }
                _ => {}
            }
        }
    }
}
