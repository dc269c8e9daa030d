//! Traffic splitting: a Service that distributes its requests over other Services by weight.

/// Annotation on a Service without pods: the Services in its namespace that receive its requests,
/// with their weights, such as `shop-00001=90, shop-00002=10`. The weights of a repeated name add
/// up.
pub const SPLIT: &str = "euston.dev/split";

/// The maximum number of Services in one annotation.
const PARTS_MAX: usize = 100;

/// Why the annotation is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadSplit {
    /// An entry is not `NAME=WEIGHT`.
    #[error("invalid traffic weight {0:?}: expected NAME=NUMBER, with a number from 0 to 10000")]
    Part(String),
    /// All weights are 0.
    #[error("all weights are 0")]
    Nothing,
    /// There are too many entries.
    #[error("it has {0} weights; the limit is {PARTS_MAX}")]
    TooMany(usize),
}

/// Writes the annotation.
pub fn write<'a>(shares: impl IntoIterator<Item = (&'a str, u32)>) -> String {
    let shares = shares.into_iter().filter(|(_, share)| *share > 0);
    let shares: Vec<_> = shares
        .map(|(name, share)| format!("{name}={share}"))
        .collect();
    shares.join(",")
}

/// Parses the annotation into names and weights, of which at least one is above 0. Names with
/// weight 0 are omitted.
///
/// # Errors
/// If an entry is invalid, there are too many, or all weights are 0.
pub fn read(text: &str) -> Result<Vec<(Box<str>, u32)>, BadSplit> {
    let parts = text.split(',').map(str::trim);
    let shares = parts
        .filter(|part| !part.is_empty())
        .map(|part| {
            let bad = || BadSplit::Part(part.to_owned());
            let (name, share) = part.split_once('=').ok_or_else(bad)?;
            let share: u32 = share.trim().parse().map_err(|_| bad())?;
            let name = name.trim();
            if share > 10_000 || !crate::names::dns1123_label(name).is_empty() {
                return Err(bad());
            }
            Ok((Box::from(name), share))
        })
        .collect::<Result<Vec<_>, _>>()?;
    if shares.len() > PARTS_MAX {
        return Err(BadSplit::TooMany(shares.len()));
    }
    let some: Vec<_> = shares.into_iter().filter(|(_, share)| *share > 0).collect();
    if some.is_empty() {
        return Err(BadSplit::Nothing);
    }
    Ok(some)
}

/// The Service for request number `number`. Any run of consecutive numbers is spread evenly by
/// weight: with 90 and 10, about one in ten goes to the second.
pub fn choose(shares: &[(Box<str>, u32)], number: u32) -> Option<&str> {
    // 2^32 divided by the golden ratio. Its multiples are evenly distributed over the range.
    const STEP: u32 = 0x9E37_79B9;
    let all: u64 = shares.iter().map(|(_, share)| u64::from(*share)).sum();
    let mut at = (u64::from(number.wrapping_mul(STEP)) * all) >> 32;
    for (name, share) in shares {
        let share = u64::from(*share);
        if at < share {
            return Some(name);
        }
        at -= share;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_written_and_read() {
        let text = write([("a", 90), ("b", 0), ("c", 10)]);
        assert_eq!(text, "a=90,c=10");
        assert_eq!(read(&text).unwrap(), [("a".into(), 90), ("c".into(), 10)]);
        assert_eq!(read(" a = 1 , b=0,").unwrap(), [("a".into(), 1)]);
        for (text, expect) in [
            ("", BadSplit::Nothing),
            ("a=0", BadSplit::Nothing),
            ("a", BadSplit::Part("a".into())),
            ("a=1,b=-1", BadSplit::Part("b=-1".into())),
            ("a=10001", BadSplit::Part("a=10001".into())),
            ("A=1", BadSplit::Part("A=1".into())),
        ] {
            assert_eq!(read(text), Err(expect), "{text}");
        }
        let many = "a=1,".repeat(PARTS_MAX + 1);
        assert_eq!(read(&many), Err(BadSplit::TooMany(PARTS_MAX + 1)));
    }

    #[test]
    fn any_run_of_requests_is_spread_as_the_shares_say() {
        let shares = read("a=90,b=9,c=1").unwrap();
        for from in [0, 12_345, u32::MAX - 500] {
            let mut counts = [0; 3];
            for number in 0..1000 {
                let name = choose(&shares, from.wrapping_add(number)).unwrap();
                counts[usize::from(name.as_bytes()[0] - b'a')] += 1;
            }
            for (count, expect) in counts.into_iter().zip([900_i32, 90, 10]) {
                assert!((count - expect).abs() <= 5, "{counts:?} from {from}");
            }
        }
    }
}
