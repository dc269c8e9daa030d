//! The endpoint and credentials of S3, from flags, the AWS environment variables and credentials files. No
//! metadata service is consulted.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use euston_machine::text_file;
use rusty_s3::{Credentials, UrlStyle};

use crate::s3::Bucket;

pub(crate) const S3_SCHEME: &str = "s3://";
const PART_BYTES: usize = 16 << 20;

/// How to reach S3. A setting that is `None` comes from the environment, or has its default.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct S3Options {
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub credentials_file: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
    pub part_size: Option<usize>,
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl S3Options {
    /// Rejects S3 flags if none of `locations` is in S3.
    pub fn check_used<'a>(
        &self,
        mut locations: impl Iterator<Item = &'a String>,
    ) -> anyhow::Result<()> {
        ensure!(
            *self == Self::default() || locations.any(|location| location.starts_with(S3_SCHEME)),
            "the --s3-* flags need a location of the form s3://BUCKET/PREFIX"
        );
        Ok(())
    }

    /// A client of one bucket. Reads the credentials again on each call.
    pub(crate) fn open(&self, name: &str) -> anyhow::Result<Bucket> {
        let setting = |flag: &Option<String>, variables: [&str; 2]| {
            flag.clone()
                .or_else(|| variables.into_iter().find_map(variable))
        };
        let region = setting(&self.region, ["AWS_REGION", "AWS_DEFAULT_REGION"]);
        let region = region.unwrap_or_else(|| "us-east-1".to_owned());
        let endpoint = setting(&self.endpoint, ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]);
        // Amazon's wildcard certificate does not cover bucket names with dots.
        let style = match endpoint.is_none() && !name.contains('.') {
            true => UrlStyle::VirtualHost,
            false => UrlStyle::Path,
        };
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let invalid =
            || format!("invalid S3 endpoint {endpoint:?}; expected http(s)://HOST[:PORT]");
        let url = endpoint.parse().with_context(invalid)?;
        let bucket =
            rusty_s3::Bucket::new(url, style, name.to_owned(), region).with_context(invalid)?;
        let part_bytes = self.part_size.unwrap_or(PART_BYTES);
        Ok(Bucket::new(
            bucket,
            self.credentials()?,
            self.client()?,
            part_bytes,
        ))
    }

    fn credentials(&self) -> anyhow::Result<Credentials> {
        if self.credentials_file.is_none()
            && let Some(credentials) = Credentials::from_env()
        {
            return Ok(credentials);
        }
        let in_home = || Some(Path::new(&variable("HOME")?).join(".aws/credentials"));
        let file = self
            .credentials_file
            .clone()
            .or_else(|| variable("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from))
            .or_else(|| in_home().filter(|file| file.exists()))
            .context("no S3 credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or --s3-credentials-file")?;
        let shown = file.display();
        let text = text_file::read(&file)
            .map_err(|e| e.cause)
            .with_context(|| format!("cannot read the S3 credentials file {shown}"))?;
        let profile = variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
        parse_credentials(&text, &profile).with_context(|| {
            format!("{shown} has no section [{profile}] with aws_access_key_id and aws_secret_access_key")
        })
    }

    fn client(&self) -> anyhow::Result<reqwest::Client> {
        let mut roots = rustls::RootCertStore::empty();
        let file = self.ca_file.clone();
        if let Some(file) = file.or_else(|| variable("AWS_CA_BUNDLE").map(PathBuf::from)) {
            let context = || format!("cannot read CA certificates from {}", file.display());
            let pem = text_file::read(&file).map_err(|e| e.cause);
            let pem = pem.with_context(context)?;
            roots = euston_tls::parse_roots(pem.as_bytes())
                .with_context(|| format!("{}: it has none", context()))?;
        }
        Ok(
            euston_tls::outside_client(euston_tls::public_config(roots)?)
                .redirect(reqwest::redirect::Policy::none())
                .build()?,
        )
    }
}

/// One profile of an AWS shared credentials file.
fn parse_credentials(text: &str, profile: &str) -> Option<Credentials> {
    let header = format!("[{profile}]");
    let after = text
        .lines()
        .map(str::trim)
        .skip_while(|line| *line != header);
    let section = after.skip(1).take_while(|line| !line.starts_with('['));
    let value = |key: &str| {
        let mut pairs = section.clone().filter_map(|line| line.split_once('='));
        let (_, value) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(key))?;
        Some(value.trim()).filter(|value| !value.is_empty())
    };
    let (id, secret) = (value("aws_access_key_id")?, value("aws_secret_access_key")?);
    Some(match value("aws_session_token") {
        Some(token) => Credentials::new_with_token(id, secret, token),
        None => Credentials::new(id, secret),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_come_from_one_profile() {
        let text = "[half]\naws_access_key_id=h\n[default]\r\n# aws_access_key_id = old\r\naws_access_key_id = a\r\n\
                    aws_secret_access_key = b=\r\n[ci]\naws_session_token=t\naws_access_key_id=c\naws_secret_access_key=d";
        for (profile, expect) in [
            ("default", Some(Credentials::new("a", "b="))),
            ("ci", Some(Credentials::new_with_token("c", "d", "t"))),
            ("half", None),
            ("absent", None),
        ] {
            assert_eq!(parse_credentials(text, profile), expect, "{profile}");
        }
    }
}
