//! The flags for S3, for reading from a backup, and for scheduled backups.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use euston_api::quantity::Quantity;
use euston_backup::{Recipient, S3Options, ScheduleOptions};

use crate::common::parse::duration;

#[derive(Args, Debug, Clone)]
pub(crate) struct S3Args {
    /// URL of an S3-compatible service [default: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or Amazon S3]
    #[arg(long, value_name = "URL", global = true)]
    s3_endpoint: Option<String>,
    /// Region of the bucket [default: AWS_REGION, AWS_DEFAULT_REGION, or us-east-1]
    #[arg(long, value_name = "REGION", global = true)]
    s3_region: Option<String>,
    /// AWS credentials file; AWS_PROFILE selects the profile [default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY,
    /// AWS_SHARED_CREDENTIALS_FILE, or ~/.aws/credentials]
    #[arg(long, value_name = "FILE", global = true)]
    s3_credentials_file: Option<PathBuf>,
    /// PEM file of CAs to trust for S3 in addition to this machine's [default: AWS_CA_BUNDLE]
    #[arg(long, value_name = "FILE", global = true)]
    s3_ca_file: Option<PathBuf>,
    /// Size of the parts of an upload, from 5Mi to 1Gi. An archive can have 10,000 parts [default: 16Mi]
    #[arg(long, value_name = "SIZE", global = true, value_parser = part_size)]
    s3_part_size: Option<usize>,
}

/// The lower limit is that of S3. A part is held in memory.
fn part_size(text: &str) -> Result<usize, String> {
    let bytes = Quantity::parse(text)
        .ok()
        .and_then(|size| usize::try_from(size.value()).ok());
    let bytes = bytes.filter(|bytes| (5 << 20..=1 << 30).contains(bytes));
    bytes.ok_or_else(|| "expected a quantity from 5Mi to 1Gi".to_owned())
}

impl S3Args {
    pub(crate) fn options(&self) -> S3Options {
        let mut options = S3Options::default();
        options.endpoint = self.s3_endpoint.clone();
        options.region = self.s3_region.clone();
        options.credentials_file = self.s3_credentials_file.clone();
        options.ca_file = self.s3_ca_file.clone();
        options.part_size = self.s3_part_size;
        options
    }
}

#[derive(Args, Debug, Clone)]
pub(crate) struct IdentityArgs {
    /// File from `age-keygen` with the private key of an encrypted backup
    #[arg(long, value_name = "FILE")]
    pub(super) age_identity: Option<PathBuf>,
}

/// For commands that import one part of a backup instead of a file.
#[derive(Args, Debug, Clone)]
pub(crate) struct FromBackupArgs {
    /// Take the data from this backup, or from the newest one in this directory or S3 prefix
    #[arg(long, value_name = "LOCATION")]
    pub(super) from_backup: Option<String>,
    #[command(flatten)]
    pub(super) identity: IdentityArgs,
    #[command(flatten)]
    pub(super) s3: S3Args,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct ScheduleArgs {
    /// Save backups on a schedule to this directory or to s3://BUCKET/PREFIX
    #[arg(long, value_name = "LOCATION")]
    pub(crate) backup_to: Option<String>,
    /// Time between scheduled backups
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "12h", requires = "backup_to")]
    backup_interval: Duration,
    /// Number of scheduled backups to keep
    #[arg(long, value_name = "N", default_value_t = 14, requires = "backup_to",
        value_parser = clap::value_parser!(u32).range(1..))]
    backup_keep: u32,
    /// Encrypt scheduled backups to this public key from `age-keygen`; may be repeated
    #[arg(long, value_name = "KEY", requires = "backup_to")]
    backup_age_recipient: Vec<Recipient>,
}

impl ScheduleArgs {
    /// `None` without `--backup-to`.
    pub(crate) fn options(&self, s3: &S3Args) -> Option<ScheduleOptions> {
        let (location, keep) = (self.backup_to.clone()?, self.backup_keep as usize);
        Some(ScheduleOptions::new(
            location,
            self.backup_interval,
            keep,
            s3.options(),
            self.backup_age_recipient.clone(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_size_is_within_the_limits() {
        let sizes = ["5Mi", "1Gi", "5M", "16", "2Gi", "-8Mi", "x"].map(|text| part_size(text).ok());
        assert_eq!(sizes[..2], [Some(5 << 20), Some(1 << 30)]);
        assert_eq!(sizes[2..], [None; 5]);
    }
}
