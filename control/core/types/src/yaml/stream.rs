//! Reads the documents of a text, including syntax that Kubernetes' parser accepts and YAML 1.2 does not.

use std::borrow::Cow;

use serde_saphyr::granit_parser::{ErrorKind, ScanError};

use super::reader::{Document, Reader};

/// Each repair parses the text again. Beyond this total, the syntax error is reported instead.
const REPARSED_BYTES_MAX: usize = 8 << 20;
/// What a repair counts as at least, which bounds their number.
const REPAIR_BYTES_MIN: usize = 32 << 10;

/// The documents up to the end, an error, or the `count`th one that is not empty.
pub(crate) fn documents(text: &str, count: usize) -> (Vec<Document>, Result<(), String>) {
    let is_control = |c: char| c < ' ' && !matches!(c, '\t' | '\n' | '\r');
    if let Some((before, _)) = text.split_once(is_control) {
        let line = before.matches('\n').count() + 1;
        let error = format!(
            "line {line}: control characters are not allowed; the text must be UTF-8, or UTF-16 with a byte order mark"
        );
        return (Vec::new(), Err(error));
    }
    let mut text = Cow::Borrowed(text);
    let mut reparsed = 0;
    loop {
        let mut documents = Vec::new();
        let mut reader = Reader::new(&text);
        let end = read_into(&mut reader, count, &mut documents);
        let repaired = reader.syntax_error.take().and_then(|e| repair(&text, &e));
        drop(reader);
        reparsed += text.len().max(REPAIR_BYTES_MIN);
        match repaired {
            Some(repaired) if reparsed <= REPARSED_BYTES_MAX => text = Cow::Owned(repaired),
            _ => return (documents, end),
        }
    }
}

fn read_into(
    reader: &mut Reader<'_>,
    mut count: usize,
    documents: &mut Vec<Document>,
) -> Result<(), String> {
    while count > 0
        && let Some(document) = reader.document()?
    {
        count -= usize::from(!document.value.is_null());
        documents.push(document);
    }
    Ok(())
}

/// The text with the offending place spelled as YAML 1.2 requires. Line numbers stay the same.
fn repair(text: &str, error: &ScanError) -> Option<String> {
    let (before, rest) = text.split_at_checked(error.marker().byte_offset()?)?;
    let (from, to) = match error.kind() {
        // name: "a"#comment
        ErrorKind::CommentNotSeparated => ("#", " #"),
        // args: [-f, -]
        ErrorKind::PlainScalarStartsWithDashFlowIndicator => ("-", "'-'"),
        // A block scalar whose indicator is on a line of its own, below its key.
        ErrorKind::SimpleKeyExpected if rest.starts_with(['|', '>']) => ("", " "),
        _ => return None,
    };
    Some(format!("{before}{to}{}", rest.strip_prefix(from)?))
}
