//! Errors and sizes as text for messages.

/// Joins an error and its causes into one sentence, omitting causes that are already in the text.
pub fn sentence(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain() {
        let cause = cause.to_string();
        if text.is_empty() {
            text = cause;
        } else if !text.contains(&cause) {
            text.push_str(": ");
            text.push_str(&cause);
        }
    }
    // kube's text for a refused request includes the debug form of the whole Status.
    for cause in error.chain() {
        if let Some(kube::Error::Api(status)) = cause.downcast_ref()
            && !status.message.is_empty()
        {
            text = text.replace(&cause.to_string(), &status.message);
        }
    }
    text
}

/// Formats a number of bytes with a binary unit.
pub fn size(bytes: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let mut value = bytes as f64 / 1024.0;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    format!("{value:.1} {}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context;

    #[test]
    fn a_refused_request_is_described_by_the_servers_message() {
        let status = kube::core::Status::failure("secrets is forbidden", "Forbidden");
        let error = anyhow::Error::from(kube::Error::Api(status.into())).context("cannot list");
        assert_eq!(sentence(&error), "cannot list: secrets is forbidden");
    }

    #[test]
    fn sizes_read_well() {
        for (bytes, expect) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1.0 KiB"),
            (1536, "1.5 KiB"),
            (5 << 20, "5.0 MiB"),
            (u64::MAX, "16777216.0 TiB"),
        ] {
            assert_eq!(size(bytes), expect);
        }
    }

    #[test]
    fn an_error_is_one_sentence_without_repetitions() {
        let inner = anyhow::anyhow!("no such file");
        let error = Err::<(), _>(inner)
            .context("cannot read a.yaml")
            .unwrap_err();
        assert_eq!(sentence(&error), "cannot read a.yaml: no such file");
        let error = Err::<(), _>(anyhow::anyhow!("x"))
            .context("cannot: x")
            .unwrap_err();
        assert_eq!(sentence(&error), "cannot: x");
    }
}
