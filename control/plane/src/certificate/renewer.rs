//! Renews a control plane's certificates and its admin kubeconfig.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, SystemTime};

use anyhow::Context;
use euston_machine::{describe, kubeconfig};
use euston_tls::{Authority, Certificate, Identity, Renewable};
use tokio::sync::watch;

/// How often certificates are compared with the wall clock. Timers do not notice a suspend or a clock that was set.
const CLOCK_CHECK: Duration = Duration::from_secs(5);
/// A renewal is not postponed beyond this time before the expiry. Alerts begin a day later.
const RENEWAL_MARGIN: Duration = Duration::from_secs(31 * 24 * 60 * 60);
/// A CA that expires sooner is to be rotated.
pub const CA_NOTICE: Duration = Duration::from_secs(365 * 24 * 60 * 60);

pub fn timestamp(time: SystemTime) -> jiff::Timestamp {
    jiff::Timestamp::try_from(time).unwrap_or(jiff::Timestamp::MAX)
}

pub struct Renewer {
    pub authority: Arc<Authority>,
    dir: PathBuf,
    admin: Renewable,
    kubeconfig: Mutex<Option<Kubeconfig>>,
    refreshed: watch::Sender<()>,
}

struct Kubeconfig {
    url: String,
    /// The text that was written last. Edits of the file survive until that changes.
    written: String,
}

impl Renewer {
    /// Renews on a thread of its own, with or without quorum, until the result is dropped. `dir` is the `pki`
    /// directory inside a data directory.
    pub fn start(
        authority: Arc<Authority>,
        dir: &Path,
        admin: &Identity,
    ) -> anyhow::Result<Arc<Self>> {
        let renewer = Arc::new(Self {
            authority,
            dir: dir.to_owned(),
            admin: Renewable::find(admin).context("the admin certificate is not renewable")?,
            kubeconfig: Mutex::default(),
            refreshed: watch::Sender::default(),
        });
        let weak = Arc::downgrade(&renewer);
        std::thread::Builder::new()
            .name("certificates".to_owned())
            .spawn(move || run(&weak))
            .context("cannot start the thread that renews certificates")?;
        Ok(renewer)
    }

    /// Keeps the data directory's kubeconfig current, which was written for `url` with the initial `admin`.
    pub(crate) fn keep_kubeconfig(&self, url: String, admin: &Identity) {
        let written = kubeconfig::render(&url, self.authority.ca_pem(), admin);
        let mut kept = self
            .kubeconfig
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        kept.get_or_insert(Kubeconfig { url, written });
    }

    /// Changes whenever certificates or the trust bundle may have.
    pub(crate) fn refreshed(&self) -> watch::Receiver<()> {
        self.refreshed.subscribe()
    }

    /// Renews the certificates that are due, or with `force` all. Blocks on the disk.
    pub(super) fn refresh(&self, force: bool) -> anyhow::Result<()> {
        let renewed = self.authority.renew(force);
        self.refreshed.send_replace(());
        let renewed = renewed?;
        if !renewed.is_empty() {
            tracing::info!(certificates = renewed.join(", "), "renewed certificates");
        }
        let mut kept = self
            .kubeconfig
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(kept) = kept.as_mut() {
            let bundle = self.authority.trust().pem();
            let text = kubeconfig::render(&kept.url, &bundle, &self.admin.current());
            if text != kept.written {
                kubeconfig::write(&self.dir.with_file_name(kubeconfig::FILE), &text)?;
                kept.written = text;
            }
        }
        Ok(())
    }

    /// Whether certificates are due only because the wall clock has jumped ahead. Other machines would reject new ones.
    fn is_premature(&self) -> bool {
        let (wall, now) = (SystemTime::now(), euston_clock::now());
        let all = self.authority.certificates().into_iter();
        let all = all.filter_map(|(_, pem)| Certificate::parse(&pem).ok());
        let due = Vec::from_iter(all.filter(|one| one.is_due(wall)));
        let can_wait = |one: &Certificate| {
            let age = euston_clock::age(timestamp(one.not_before), now);
            one.is_valid(wall)
                && one.is_valid(wall + RENEWAL_MARGIN)
                && !one.is_due(one.not_before + age)
        };
        !due.is_empty() && due.iter().all(can_wait)
    }

    /// The expiry metric of all certificates of this process.
    pub(crate) fn metrics(&self) -> String {
        euston_tls::expiry_metrics(
            &self.authority.certificates(),
            &self.authority.trust().pem(),
        )
    }

    fn check_ca(&self) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.dir.join("ca.key").exists(),
            "the CA key {}/ca.key is missing; copy ca.* from another server or from a backup before this server \
             restarts",
            self.dir.display()
        );
        let ca = Certificate::parse(&self.authority.serving_ca_pem())?;
        anyhow::ensure!(
            ca.not_after > SystemTime::now() + CA_NOTICE,
            "the cluster's CA expires at {}; replace it with `euston certificate rotate-ca`",
            timestamp(ca.not_after)
        );
        Ok(())
    }
}

fn run(renewer: &Weak<Renewer>) {
    let mut logged = None;
    loop {
        std::thread::sleep(CLOCK_CHECK);
        let Some(renewer) = renewer.upgrade() else {
            return;
        };
        let renewed = match renewer.is_premature() {
            true => Ok(()),
            false => renewer.refresh(false),
        };
        let outcome = renewed.and_then(|()| renewer.check_ca());
        let problem = outcome.err().map(|error| describe::sentence(&error));
        if let Some(problem) = problem.as_ref().filter(|_| problem != logged) {
            tracing::warn!("{problem}");
        }
        logged = problem;
    }
}
