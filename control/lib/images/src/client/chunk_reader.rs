//! Streams a blob from the network to a blocking thread, hashing it and enforcing its size.

use std::fmt::Display;
use std::io::{self, Read};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use tokio::sync::mpsc;

use super::error::chain;
use super::read::ReplyBody;
use crate::{Algorithm, Digest, Hasher};

/// Buffered chunks, of about 16 KiB each. A full buffer applies backpressure to the registry.
const PIECES_MAX: usize = 32;

/// A chunk or an error. An empty chunk marks the end.
type Piece = Result<Bytes, String>;

/// The reading end.
pub(super) struct ChunkReader {
    pieces: mpsc::Receiver<Piece>,
    now: Bytes,
    hash: Hasher,
    /// Bytes that the manifest declares and that have not arrived yet.
    left: u64,
    ended: bool,
}

impl ChunkReader {
    /// Both ends, for a blob of this many bytes.
    pub(super) fn new(size: u64, algorithm: Algorithm) -> (mpsc::Sender<Piece>, Self) {
        let (sender, pieces) = mpsc::channel(PIECES_MAX);
        let arriving = Self {
            pieces,
            now: Bytes::new(),
            hash: Hasher::new(algorithm),
            left: size,
            ended: false,
        };
        (sender, arriving)
    }

    /// Reads what is left, and returns the digest of everything.
    pub(super) fn finish(mut self) -> Result<Digest, String> {
        self.now = Bytes::new();
        while !self.ended {
            self.next().map_err(|e| e.to_string())?;
        }
        if self.left > 0 {
            return Err(format!("the response ended {} bytes early", self.left));
        }
        Ok(self.hash.finish())
    }

    fn next(&mut self) -> io::Result<()> {
        let piece = match self.pieces.blocking_recv() {
            Some(Ok(piece)) => piece,
            Some(Err(why)) => return Err(io::Error::other(why)),
            None => return Err(io::Error::other("the pull was cancelled")),
        };
        if piece.is_empty() {
            self.ended = true;
        }
        let left = self.left.checked_sub(piece.len() as u64);
        self.left =
            left.ok_or_else(|| io::Error::other("the blob is larger than its manifest states"))?;
        self.hash.update(&piece);
        self.now = piece;
        Ok(())
    }
}

impl Read for ChunkReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.now.is_empty() && !self.ended {
            self.next()?;
        }
        let count = into.len().min(self.now.len());
        into[..count].copy_from_slice(&self.now.split_to(count));
        Ok(count)
    }
}

/// Forwards a body until it ends or the reader is dropped. `idle` is the timeout for each chunk.
pub(super) async fn feed(
    mut body: ReplyBody,
    pieces: mpsc::Sender<Piece>,
    idle: Duration,
) -> Result<(), String> {
    loop {
        let next = tokio::time::timeout(idle, body.frame()).await;
        let broken = |why: &dyn Display| format!("the registry's response was interrupted: {why}");
        let piece = match next {
            Err(_) => Err(broken(&format_args!("no data received for {idle:?}"))),
            Ok(None) => Ok(Bytes::new()),
            Ok(Some(Err(e))) => Err(broken(&chain(&e))),
            Ok(Some(Ok(frame))) => match frame.into_data() {
                Ok(data) if !data.is_empty() => Ok(data),
                // Ignore trailers.
                _ => continue,
            },
        };
        let failed = piece.as_ref().err().cloned();
        let last = piece.as_ref().map_or(true, Bytes::is_empty);
        // A reader that has stopped reports its own error.
        let gone = pieces.send(piece).await.is_err();
        if let Some(why) = failed {
            return Err(why);
        }
        if last || gone {
            return Ok(());
        }
    }
}
