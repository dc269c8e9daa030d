use super::*;
use crate::host::mount::{HostDir, Mount};
use crate::host::open_files::FileAccounts;
use crate::host::space::{Growth, Reservation, Space};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use http_body::Body as _;
use http_body_util::StreamBody;
use rand::prelude::*;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The bytes that remain.
struct Share(AtomicU64);

impl Space for Share {
    fn try_reserve(&self, growth: Growth) -> Option<Reservation> {
        let take = |left: u64| left.checked_sub(growth.bytes);
        self.0.fetch_update(Relaxed, Relaxed, take).ok()?;
        Some(Box::new(()))
    }

    fn reserve_measured(&self, _: Growth) -> BoxFuture<'_, Option<Reservation>> {
        Box::pin(async { None })
    }

    fn opened(&self, _: &Arc<std::fs::File>) -> Option<Arc<dyn Space>> {
        None
    }

    fn boundary(&self) -> Option<usize> {
        None
    }
}

fn spool(memory_bytes: usize, disk_bytes: u64) -> Spool {
    let directory = tempfile::tempdir().unwrap();
    let mut host = HostDir::kept(directory.path().to_owned(), directory);
    host.set_space(Some(Arc::new(Share(disk_bytes.into()))));
    let root = Mount {
        host,
        guest: "/".to_owned(),
        read_only: true,
    };
    let tenant = Tenant::namespace("shop");
    Spool {
        runtime: Handle::current(),
        memory: Pool::new(memory_bytes),
        disk: Disk::of(&[root], &FileAccounts::default(), &tenant),
        tenant,
    }
}

#[tokio::test]
async fn a_body_is_read_ahead_as_far_as_the_shares_allow_and_arrives_whole() {
    const MIB: usize = 1 << 20;
    let bytes = Bytes::from_iter((0..4 * MIB).map(|at| (at % 251) as u8));
    for (seed, (memory, disk, fits)) in [
        (8 * MIB, 0, true),
        (MIB, 8 * MIB, true),
        (0, 8 * MIB, true),
        (MIB, MIB, false),
        (MIB, 0, false),
        (0, 0, false),
    ]
    .into_iter()
    .enumerate()
    {
        let (mut random, mut left) = (StdRng::seed_from_u64(seed as u64), bytes.clone());
        let frames = std::iter::from_fn(move || {
            let length = random.random_range(0..100_000_usize).min(left.len());
            (!left.is_empty()).then(|| Ok(Frame::data(left.split_to(length))))
        });
        let spool = spool(memory, disk as u64);
        let (body, filled) = spool.start(StreamBody::new(stream::iter(frames)).boxed_unsync());
        filled.await.unwrap().unwrap();
        assert_eq!(body.size_hint().exact().is_some(), fits, "case {seed}");
        let received = body.collect().await.unwrap().to_bytes();
        assert!(received == bytes, "case {seed}");
        assert_eq!(spool.memory.free(), memory, "case {seed}");
    }
}

#[tokio::test]
async fn frames_pass_at_once_and_either_side_can_end_the_body() {
    for is_interrupted in [true, false] {
        let (sender, mut frames) = mpsc::channel(1);
        let frames = stream::poll_fn(move |cx| frames.poll_recv(cx));
        let frames = frames.map(|next: Result<Bytes, BoxError>| next.map(Frame::data));
        let (mut body, filled) = spool(1 << 20, 0).start(StreamBody::new(frames).boxed_unsync());
        sender.send(Ok("a".into())).await.unwrap();
        let frame = body.frame().await.unwrap().unwrap();
        assert_eq!(frame.into_data().unwrap(), "a");
        if is_interrupted {
            sender.send(Err("reset".into())).await.unwrap();
            assert_eq!(filled.await.unwrap(), Err("reset".to_owned()));
            assert!(body.frame().await.unwrap().is_err());
        } else {
            drop(body);
        }
        let closed = tokio::time::timeout(Duration::from_secs(30), sender.closed());
        closed.await.unwrap();
    }
}

#[tokio::test]
async fn a_large_frame_is_not_copied_beyond_the_shares() {
    let bytes = Bytes::from(vec![7_u8; 4 << 20]);
    let frames = stream::iter([Ok(Frame::data(bytes.clone()))]);
    let (body, filled) = spool(1 << 20, 0).start(StreamBody::new(frames).boxed_unsync());
    filled.await.unwrap().unwrap();
    assert!(!bytes.is_unique(), "the writer's frame is kept");
    assert!(body.collect().await.unwrap().to_bytes() == bytes);
}
