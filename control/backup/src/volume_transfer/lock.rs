//! The lock that keeps pods from mounting a volume while its data is replaced or moved.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use euston_api::local_path::{Directory, TRANSFER, Transfer};
use euston_client::{Api, errors};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::api::PostParams;
use kube::{Client, ResourceExt};

/// After a server dies during a transfer, the volume's pods wait this long at most.
const DURATION: SignedDuration = SignedDuration::from_secs(30);
const RENEWAL: Duration = Duration::from_secs(8);
/// Attempts of one write, which conflicts with those of the controller and the node.
const ATTEMPTS: usize = 10;

pub(crate) struct Lock {
    api: Api<PersistentVolume>,
    name: String,
    id: String,
}

#[derive(Debug)]
struct Lost;

impl std::fmt::Display for Lost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the volume's lock has expired or was removed")
    }
}

impl Lock {
    /// Fails if another transfer is in progress, or the volume has moved since `seen` was read.
    pub(crate) async fn acquire(client: &Client, seen: &PersistentVolume) -> anyhow::Result<Self> {
        let lock = Self {
            api: Api::all(client.clone()),
            name: seen.name_any(),
            id: uuid::Uuid::new_v4().simple().to_string(),
        };
        let take = |volume: &mut PersistentVolume| {
            ensure!(
                Transfer::of(volume).is_none_or(|other| other.expires <= Timestamp::now())
                    && Directory::of(volume) == Directory::of(seen),
                "another import or move of the volume is in progress"
            );
            lock.extend(volume);
            Ok(())
        };
        lock.write(&take).await?;
        Ok(lock)
    }

    /// Runs `work` while the lock is renewed, and releases the lock. The work is cancelled if the lock is lost.
    pub(crate) async fn during<T>(
        &self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let result = tokio::select! {
            result = Box::pin(work) => result,
            lost = self.keep() => return Err(lost),
        };
        let release = |volume: &mut PersistentVolume| {
            volume.annotations_mut().remove(TRANSFER);
        };
        if let Err(error) = self.update(&release).await {
            let name = &self.name;
            tracing::warn!(%error, "cannot unlock the volume {name}; the lock expires within {DURATION:#}");
        }
        result
    }

    async fn keep(&self) -> anyhow::Error {
        loop {
            tokio::time::sleep(RENEWAL).await;
            match self.update(&|_| {}).await {
                Err(error) if error.is::<Lost>() => return error,
                // A later renewal may still succeed.
                _ => {}
            }
        }
    }

    /// Changes the volume and renews the lock, if that has been held without a break.
    pub(crate) async fn update(
        &self,
        change: &(dyn Fn(&mut PersistentVolume) + Sync),
    ) -> anyhow::Result<()> {
        self.write(&|volume| {
            if Transfer::of(volume).is_none_or(|held| held.id != self.id) {
                bail!(Lost);
            }
            self.extend(volume);
            change(volume);
            Ok(())
        })
        .await
    }

    fn extend(&self, volume: &mut PersistentVolume) {
        let (id, expires) = (self.id.clone(), Timestamp::now() + DURATION);
        Transfer { id, expires }.apply(volume);
    }

    async fn write(
        &self,
        change: &(dyn Fn(&mut PersistentVolume) -> anyhow::Result<()> + Sync),
    ) -> anyhow::Result<()> {
        let (name, params) = (&self.name, PostParams::default());
        let context = || format!("cannot update the PersistentVolume {name}");
        for _ in 0..ATTEMPTS {
            let mut volume = Box::new(self.api.get(name).await.with_context(context)?);
            change(&mut volume)?;
            match self.api.replace(name, &params, &volume).await {
                Err(error) if errors::is_conflict(&error) => {}
                written => return written.map(drop).with_context(context),
            }
        }
        bail!("{}: it keeps changing", context())
    }
}
