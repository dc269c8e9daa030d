//! Messages between two processes: lines of JSON on a Unix socket, each with an optional descriptor.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};

/// Enough for the uids of 100,000 pods.
const LINE_BYTES_MAX: usize = 4 << 20;
/// Messages that wait for the other process: twice the sockets that are kept for a node. Further ones are dropped and logged.
const QUEUE_MAX: usize = 2 * super::SOCKETS_MAX;
/// Received descriptors that no message has claimed. Further ones are closed.
const UNCLAIMED_MAX: usize = 16;
const READ_BYTES: usize = 4096;
const FLUSH_MAX: Duration = Duration::from_secs(1);

enum Item {
    Message(Vec<u8>, Option<Arc<OwnedFd>>),
    Flush(oneshot::Sender<()>),
}

/// Sends without waiting. A message to a process that has exited is lost.
#[derive(Clone)]
pub(crate) struct Sender(mpsc::Sender<Item>);

impl Sender {
    pub(crate) fn send(&self, message: &impl Serialize) {
        self.send_with(message, None);
    }

    pub(crate) fn send_with(&self, message: &impl Serialize, descriptor: Option<Arc<OwnedFd>>) {
        // The protocol's types are always JSON.
        let mut line = serde_json::to_vec(message).unwrap_or_default();
        line.push(b'\n');
        let sent = self.0.try_send(Item::Message(line, descriptor));
        if let Err(mpsc::error::TrySendError::Full(_)) = sent {
            tracing::error!("a message between the node's process and its parent was dropped");
        }
    }

    /// Waits briefly until the earlier messages are written.
    pub(crate) async fn flush(&self) {
        let (written, wait) = oneshot::channel();
        let _ = self.0.try_send(Item::Flush(written));
        let _ = tokio::time::timeout(FLUSH_MAX, wait).await;
    }
}

/// One end of the socket.
pub(crate) struct Channel {
    pub(crate) sender: Sender,
    socket: Arc<UnixStream>,
    buffer: Vec<u8>,
    descriptors: VecDeque<OwnedFd>,
}

impl Channel {
    pub(crate) fn new(socket: OwnedFd) -> io::Result<Self> {
        let socket = std::os::unix::net::UnixStream::from(socket);
        socket.set_nonblocking(true)?;
        let socket = Arc::new(UnixStream::from_std(socket)?);
        let (sender, queue) = mpsc::channel(QUEUE_MAX);
        tokio::spawn(write_all(socket.clone(), queue));
        Ok(Self {
            sender: Sender(sender),
            socket,
            buffer: Vec::new(),
            descriptors: VecDeque::new(),
        })
    }

    /// The next message. Cancel safe.
    ///
    /// # Errors
    /// When the other end is closed, or has sent anything else.
    pub(crate) async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let mut searched = 0;
        loop {
            if let Some(at) = self.buffer[searched..].iter().position(|b| *b == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=searched + at).collect();
                return Ok(serde_json::from_slice(&line)?);
            }
            searched = self.buffer.len();
            if searched > LINE_BYTES_MAX {
                return Err(ErrorKind::InvalidData.into());
            }
            let (socket, buffer, descriptors) =
                (&self.socket, &mut self.buffer, &mut self.descriptors);
            let reading = socket.async_io(Interest::READABLE, || read(socket, buffer, descriptors));
            if reading.await? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// The descriptor of the message that was just received.
    pub(crate) fn descriptor(&mut self) -> Option<OwnedFd> {
        self.descriptors.pop_front()
    }

    /// Whether all that was read from the socket has been received.
    pub(crate) fn is_between_messages(&self) -> bool {
        self.buffer.is_empty()
    }
}

impl AsFd for Channel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

fn read(
    socket: &UnixStream,
    buffer: &mut Vec<u8>,
    descriptors: &mut VecDeque<OwnedFd>,
) -> io::Result<usize> {
    let mut bytes = [0; READ_BYTES];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let slices = &mut [IoSliceMut::new(&mut bytes)];
    let length = recvmsg(socket, slices, &mut control, RecvFlags::empty())?.bytes;
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(received) = message {
            for descriptor in received {
                fcntl_setfd(&descriptor, FdFlags::CLOEXEC)?;
                descriptors.push_back(descriptor);
            }
        }
    }
    descriptors.truncate(UNCLAIMED_MAX);
    buffer.extend_from_slice(&bytes[..length]);
    Ok(length)
}

async fn write_all(socket: Arc<UnixStream>, mut queue: mpsc::Receiver<Item>) -> io::Result<()> {
    while let Some(item) = queue.recv().await {
        match item {
            Item::Flush(written) => drop(written),
            Item::Message(line, mut descriptor) => {
                let mut rest = &line[..];
                while !rest.is_empty() {
                    let attempt = || write(&socket, rest, descriptor.as_deref());
                    let length = socket.async_io(Interest::WRITABLE, attempt).await?;
                    (rest, descriptor) = (&rest[length..], None);
                }
            }
        }
    }
    Ok(())
}

fn write(socket: &UnixStream, bytes: &[u8], descriptor: Option<&OwnedFd>) -> io::Result<usize> {
    let descriptors = Vec::from_iter(descriptor.map(AsFd::as_fd));
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
    }
    let slices = [IoSlice::new(bytes)];
    Ok(sendmsg(socket, &slices, &mut control, SendFlags::empty())?)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Write;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn pair() -> (std::os::unix::net::UnixStream, Channel) {
        let (near, far) = std::os::unix::net::UnixStream::pair().unwrap();
        (near, Channel::new(far.into()).unwrap())
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        /// A file's length is the number of its message.
        #[test]
        fn each_descriptor_arrives_with_its_message(
            messages in prop::collection::vec((".{0,9}\n?", 0..30_000usize, any::<bool>()), 1..30),
        ) {
            tokio::runtime::Runtime::new().unwrap().block_on(async {
                let (near, mut far) = pair();
                let near = Channel::new(near.into()).unwrap();
                for (number, (text, count, has_file)) in (0..).zip(&messages) {
                    let file = tempfile::tempfile().unwrap();
                    file.set_len(number).unwrap();
                    near.sender.send_with(&text.repeat(*count), has_file.then(|| Arc::new(file.into())));
                }
                for (number, (text, count, has_file)) in (0..).zip(&messages) {
                    assert!(far.receive::<String>().await.unwrap() == text.repeat(*count));
                    if *has_file {
                        let file = File::from(far.descriptor().unwrap());
                        assert_eq!(file.metadata().unwrap().len(), number);
                    }
                }
                assert!(far.is_between_messages() && far.descriptor().is_none());
            });
        }
    }

    #[tokio::test]
    async fn other_bytes_and_endless_lines_are_errors() {
        for (bytes, expect) in [
            (b"\xff\n".to_vec(), ErrorKind::InvalidData),
            (vec![b' '; 2 * LINE_BYTES_MAX], ErrorKind::InvalidData),
            (b"\"half".to_vec(), ErrorKind::UnexpectedEof),
        ] {
            let (mut near, mut far) = pair();
            std::thread::spawn(move || near.write_all(&bytes));
            assert_eq!(far.receive::<String>().await.unwrap_err().kind(), expect);
        }
    }
}
