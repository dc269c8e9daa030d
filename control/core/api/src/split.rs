//! Services that stand for others: each gets a share of the requests.

/// Annotation on a Service without pods of its own: the Services of its namespace that its requests go to, with their
/// shares: `shop-00001=90, shop-00002=10`. Names that come twice get both shares.
pub const SPLIT: &str = "euston.dev/split";

/// Services that one annotation may name.
const PARTS_MAX: usize = 100;

/// Why the annotation cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadSplit {
    /// One of its parts is no share.
    #[error("invalid traffic weight {0:?}: expected NAME=NUMBER, with a number from 0 to 10000")]
    Part(String),
    /// Nobody would get anything.
    #[error("all weights are 0")]
    Nothing,
    /// There are too many.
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

/// Reads it: names and shares, of which at least one is above 0. Names without a share are left out.
///
/// # Errors
/// At the first part that is none.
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

/// Which share the `number`th request belongs to. Any run of numbers is spread as the shares say, and evenly: with
/// 90 and 10, one of ten in a row goes to the second.
pub fn choose(shares: &[(Box<str>, u32)], number: u32) -> Option<&str> {
    // The golden ratio of the range of numbers: its multiples fall evenly everywhere.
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
