//! Recognizes the releases before 0.4.0.

const SINCE: (u32, u32) = (0, 4);

/// Euston's part of a Kubernetes version, if it precedes [`SINCE`].
pub(crate) fn earlier(version: &str) -> Option<&str> {
    let (_, own) = version.split_once("+euston-")?;
    let mut numbers = own.split('.').map_while(|number| number.parse().ok());
    ((numbers.next()?, numbers.next()?) < SINCE).then_some(own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_number() {
        let versions = [
            "v1.34.0+euston-0.3.0",
            "v1.34.0+euston-0.4.0",
            "v1.34.0+euston-0.10.0",
            "v1.34.0",
        ];
        assert_eq!(versions.map(earlier), [Some("0.3.0"), None, None, None]);
    }
}
