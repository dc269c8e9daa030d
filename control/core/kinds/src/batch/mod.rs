//! The API group `batch`.

mod cron_job;
mod job;

use euston_model::kind::Subresource::Status;
use euston_model::kind::{Dependents, Kind};

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(cron_job::CronJobStrategy, "cronjob", true)
            .short(&["cj"])
            .in_all()
            .with(&[Status]),
        Kind::new(job::JobStrategy, "job", true)
            .in_all()
            .dependents(Dependents::Orphaned)
            .with(&[Status]),
    ]
}
