//! The subset of Markdown that the manual uses: ATX headings, fenced blocks, code spans and inline links.

/// A fenced code block.
#[derive(Debug, PartialEq)]
pub struct Block {
    /// The word after the opening fence.
    pub language: String,
    /// The lines between the fences.
    pub text: String,
    /// The one-line HTML comments between the previous block and this one, which say how it is tested.
    pub notes: Vec<String>,
}

/// The parts of a page that are checked.
#[derive(Debug, Default, PartialEq)]
pub struct Page {
    /// The anchors that GitHub generates for the headings.
    pub anchors: Vec<String>,
    /// Link destinations.
    pub links: Vec<String>,
    /// The content of code spans.
    pub spans: Vec<String>,
    /// The fenced code blocks.
    pub blocks: Vec<Block>,
}

impl Page {
    /// Parses a page, and panics if a code block is not closed.
    pub fn parse(text: &str) -> Self {
        let mut page = Self::default();
        let mut prose = String::new();
        let mut open: Option<Block> = None;
        let mut notes = Vec::new();
        for line in text.lines() {
            match (line.trim_start().strip_prefix("```"), &mut open) {
                (Some(_), Some(_)) => page.blocks.extend(open.take()),
                (Some(language), None) => {
                    open = Some(Block {
                        language: language.to_owned(),
                        text: String::new(),
                        notes: std::mem::take(&mut notes),
                    });
                }
                (None, Some(block)) => block.text.extend([line, "\n"]),
                (None, None) if line.trim_start().starts_with("<!--") => {
                    let note = line.trim().trim_start_matches("<!--");
                    notes.push(note.trim_end_matches("-->").trim().to_owned());
                }
                (None, None) => {
                    if line.starts_with('#') {
                        page.add_heading(line.trim_start_matches('#').trim());
                    }
                    prose.extend([line, "\n"]);
                }
            }
        }
        assert_eq!(open, None, "a code block is not closed");
        assert!(notes.is_empty(), "no code block follows {notes:?}");
        // By paragraph, so that a stray backtick does not affect the rest of the page.
        for paragraph in prose.split("\n\n") {
            for (index, part) in paragraph.split('`').enumerate() {
                if index % 2 == 1 {
                    page.spans.push(part.to_owned());
                } else {
                    let destinations = part.split("](").skip(1);
                    let destinations = destinations.filter_map(|rest| rest.split(')').next());
                    page.links.extend(destinations.map(str::to_owned));
                }
            }
        }
        page
    }

    fn add_heading(&mut self, heading: &str) {
        let slug: String = heading
            .to_lowercase()
            .replace(' ', "-")
            .chars()
            .filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_'))
            .collect();
        let mut anchor = slug.clone();
        let mut repeats = 0;
        while self.anchors.contains(&anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
        self.anchors.push(anchor);
    }
}

#[test]
fn code_is_not_taken_for_headings_or_links() {
    let page = Page::parse(
        "# A server's `--port`\n\nSee [`b`](b.md#c) and `[x](y)`.\n\n\
         <!-- fails -->\n```sh\n# [no](link)\n```\n\n## Limits\n## Limits\n",
    );
    assert_eq!(page.anchors, ["a-servers---port", "limits", "limits-1"]);
    assert_eq!(page.links, ["b.md#c"]);
    assert_eq!(page.spans, ["--port", "b", "[x](y)"]);
    assert_eq!(page.blocks[0].language, "sh");
    assert_eq!(page.blocks[0].notes, ["fails"]);
    assert_eq!(page.blocks[0].text, "# [no](link)\n");
}
