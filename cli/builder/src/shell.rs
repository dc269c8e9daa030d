//! Lists the simple commands of a shell script, without running it.
//!
//! Follows <https://pubs.opengroup.org/onlinepubs/9799919799/utilities/V3_chap02.html>.

use std::iter::Peekable;
use std::mem::take;

/// In a word, these stand for a dollar sign that expands: in double quotes, and without quotes.
const QUOTED: char = '\0';
const BARE: char = '\u{1}';
const EXPANDS: [char; 2] = [QUOTED, BARE];
/// The name of the variable that has all arguments.
pub(crate) const ARGUMENTS: &str = "*";
/// Bounds values that are built from each other.
const WORD_BYTES_MAX: usize = 4096;
/// Commands whose result only chooses between others.
const TESTS: &[&str] = &["[", "[[", "test", "command", "which"];

/// A keyword of a compound command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Keyword {
    If,
    Elif,
    /// `!`, or the call of a function. Either leaves the result of a condition open.
    Opaque,
    Then,
    Else,
    /// With the word that it compares.
    Case(String),
    /// The start of a branch of `case`.
    Patterns(Vec<String>),
    /// The start of a function or a group.
    Block,
    End,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Command {
    /// Counted from 0.
    pub(crate) line: usize,
    /// Without quotes. Read them with [`expand`] or [`written`].
    pub(crate) words: Vec<String>,
    /// Whether it has a pipe, a pattern, or a redirection to a file.
    pub(crate) needs_shell: bool,
    /// Whether its output goes to a file, or to the next command of a pipeline, whose words follow its own.
    pub(crate) has_output: bool,
    pub(crate) is_conditional: bool,
    /// Whether it follows `||` or a test, and so is conditional in any branch.
    pub(crate) is_alternative: bool,
    /// The keywords since the previous command.
    pub(crate) keywords: Vec<Keyword>,
    /// Whether its result is the condition of an `if`.
    pub(crate) is_condition: bool,
    pub(crate) is_background: bool,
    pub(crate) is_in_loop: bool,
}

/// Loops count as running once, because start scripts use them to retry. A function counts as conditional where it is defined.
pub(crate) fn commands(script: &str) -> Vec<Command> {
    let script = script.replace("\r\n", "\n").replace(EXPANDS, "");
    let (split, functions) = Splitter::split(&script);
    let (mut commands, mut keywords) = (Vec::new(), Vec::new());
    let (mut depth, mut loops) = (0_usize, 0_usize);
    for mut command in split {
        keywords.append(&mut command.keywords);
        let mut count = 0;
        for word in &command.words {
            let keyword = match word.as_str() {
                "if" => Some(Keyword::If),
                "elif" => Some(Keyword::Elif),
                "!" => Some(Keyword::Opaque),
                "then" => Some(Keyword::Then),
                "else" => Some(Keyword::Else),
                "{" => Some(Keyword::Block),
                "fi" | "esac" | "}" => Some(Keyword::End),
                "case" => {
                    let subject = command.words.get(count + 1);
                    Some(Keyword::Case(subject.cloned().unwrap_or_default()))
                }
                "for" | "function" => command
                    .words
                    .contains(&"{".into())
                    .then_some(Keyword::Block),
                "while" | "until" | "do" | "done" => None,
                _ => break,
            };
            match (&keyword, word.as_str()) {
                (Some(Keyword::If | Keyword::Case(_) | Keyword::Block), _) => depth += 1,
                (Some(Keyword::End), _) => depth = depth.saturating_sub(1),
                (_, "do") => loops += 1,
                (_, "done") => loops = loops.saturating_sub(1),
                _ => {}
            }
            command.is_condition |= matches!(keyword, Some(Keyword::If | Keyword::Elif));
            keywords.extend(keyword);
            count += 1;
            if ["case", "for", "function"].contains(&word.as_str()) {
                count = command.words.len();
                break;
            }
        }
        command.words.drain(..count);
        command.is_conditional = command.is_alternative || depth > 0;
        command.is_in_loop = loops > 0;
        match command.words.first() {
            None => {}
            Some(name) if functions.contains(name) => keywords.push(Keyword::Opaque),
            Some(_) => {
                command.keywords = take(&mut keywords);
                commands.push(command);
            }
        }
    }
    commands
}

/// A word as its script has it, but without quotes.
pub(crate) fn written(word: &str) -> String {
    word.replace(EXPANDS, "$")
}

/// A word that is only text, such as one of a Dockerfile's list.
pub(crate) fn literal(text: &str) -> String {
    text.replace(EXPANDS, "")
}

/// Whether spaces in its value separate words.
pub(crate) fn is_split(word: &str) -> bool {
    word.starts_with(BARE)
}

/// The rest of a word that starts with a usual form of its script's directory, such as `$(dirname "$0")`.
pub(crate) fn after_own_directory(word: &str) -> Option<String> {
    let (command, rest) = word
        .strip_prefix(EXPANDS)?
        .strip_prefix('(')?
        .rsplit_once(')')?;
    let is_own = command.contains("dirname")
        && ["$0", "${0}", "BASH_SOURCE"]
            .iter()
            .any(|one| command.contains(one));
    is_own
        .then(|| "/..".repeat(command.matches("/..").count()) + rest)
        .filter(|_| !command.contains(EXPANDS))
}

/// Replaces `$NAME`, `${NAME}` and `${NAME:-DEFAULT}`. `None` if it has another expansion, or a variable without a known value.
///
/// `variable` returns `None` for a name that is not set, and `Some(None)` for a value that is not known.
pub(crate) fn expand(
    word: &str,
    variable: impl Fn(&str) -> Option<Option<String>>,
) -> Option<String> {
    let mut parts = word.split(EXPANDS);
    let mut value = parts.next()?.to_owned();
    let name_end = |text: &str| {
        let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        end.unwrap_or(text.len())
            .max(usize::from(text.starts_with(ARGUMENTS)))
    };
    for part in parts {
        // A program's path stands for its name.
        let lookup = ["(command -v ", "(which "].map(|start| part.strip_prefix(start));
        if let Some((name, rest)) = lookup.iter().flatten().find_map(|one| one.split_once(')'))
            && name_end(name) == name.len()
        {
            value = value + name + rest;
            continue;
        }
        let (reference, rest) = match part.strip_prefix('{') {
            Some(inner) => inner.split_once('}')?,
            None => part.split_at(name_end(part)),
        };
        let (name, operator) = reference.split_at(name_end(reference));
        let default = [":-", ":=", "-", "="]
            .iter()
            .find_map(|one| operator.strip_prefix(one));
        if name.is_empty() || default.is_none() && !operator.is_empty() {
            return None;
        }
        value += &match (variable(name), default) {
            (Some(Some(own)), Some(default)) if own.is_empty() && operator.starts_with(':') => {
                default.to_owned()
            }
            (None, default) => default?.to_owned(),
            (Some(own), _) => own?,
        };
        value += rest;
        if value.len() > WORD_BYTES_MAX {
            return None;
        }
    }
    Some(value)
}

type Rest<'a> = Peekable<std::iter::Chain<std::str::Chars<'a>, std::array::IntoIter<char, 2>>>;

#[derive(Default)]
struct Splitter {
    commands: Vec<Command>,
    functions: Vec<String>,
    command: Command,
    word: Option<String>,
    /// The operator of the redirection whose target is the next word.
    redirection: Option<String>,
    /// The lines that end the here-documents of this line.
    delimiters: Vec<String>,
    subshells: usize,
    is_after_test: bool,
    line: usize,
}

impl Splitter {
    /// Also returns the names of the script's functions.
    fn split(script: &str) -> (Vec<Command>, Vec<String>) {
        let (mut this, mut quote) = (Self::default(), None);
        // A final backslash consumes the first line break.
        let mut rest = script.chars().chain(['\n'; 2]).peekable();
        while let Some(c) = rest.next() {
            if this.word.is_none() && this.command.words.is_empty() {
                this.command.line = this.line;
            }
            this.line += usize::from(c == '\n');
            match (quote, c) {
                (Some(open), _) if c == open => quote = None,
                (Some('\''), _) => this.push(c),
                (_, '\\') => {
                    match rest.next_if(|next| quote.is_none() || "$`\"\\\n".contains(*next)) {
                        Some('\n') => this.line += 1,
                        next => this.push(next.unwrap_or(c)),
                    }
                }
                (_, '$' | '`') => {
                    this.push(if quote.is_some() { QUOTED } else { BARE });
                    this.substitution(c, &mut rest);
                }
                (Some(_), _) => this.push(c),
                (None, '"' | '\'') => {
                    quote = Some(c);
                    this.word.get_or_insert_default();
                }
                (None, _) => this.unquoted(c, &mut rest),
            }
        }
        // A quote is still open.
        if let Some(word) = &mut this.word {
            word.truncate(word.trim_end().len());
            this.command.needs_shell = true;
            this.end_command();
        }
        (this.commands, this.functions)
    }

    fn push(&mut self, c: char) {
        self.word.get_or_insert_default().push(c);
    }

    /// A command's output stays in its word, whatever spaces and operators the command has.
    fn substitution(&mut self, sign: char, rest: &mut Rest) {
        let is_group = sign == '$' && rest.next_if_eq(&'(').is_some();
        if !is_group && sign == '$' {
            // These are names here, and no patterns or comments.
            let special = rest.next_if(|next| "*?#".contains(*next));
            self.word.get_or_insert_default().extend(special);
            return;
        }
        self.group(is_group, rest);
    }

    /// Takes the text up to the closing parenthesis, or else the closing backtick.
    fn group(&mut self, is_group: bool, rest: &mut Rest) {
        self.push('(');
        let mut depth = 1_usize;
        for c in rest.by_ref() {
            self.line += usize::from(c == '\n');
            match (is_group, c) {
                (true, '(') => depth += 1,
                (true, ')') | (false, '`') => depth -= 1,
                _ => {}
            }
            self.push(if depth == 0 { ')' } else { c });
            if depth == 0 {
                break;
            }
        }
    }

    fn unquoted(&mut self, c: char, rest: &mut Rest) {
        let in_test = self
            .command
            .words
            .iter()
            .rfind(|word| matches!(word.as_str(), "[[" | "]]"));
        let in_test =
            in_test.is_some_and(|word| word == "[[") && self.word.as_deref() != Some("]]");
        match c {
            '#' if self.word.is_none() => while rest.next_if(|next| *next != '\n').is_some() {},
            ' ' | '\t' => self.end_word(),
            '&' | '|' | '(' | ')' | '<' | '>' if in_test => self.push(c),
            '&' if rest.peek() == Some(&'>') => self.end_word(),
            '<' | '>' => {
                // A number before it is a descriptor.
                self.word.take_if(|word| word.parse::<u8>().is_ok());
                self.end_word();
                let more = std::iter::from_fn(|| rest.next_if(|next| "<>&".contains(*next)));
                self.redirection = Some(String::from_iter([c].into_iter().chain(more)));
            }
            '(' if self.command.words.len() + usize::from(self.word.is_some()) > 0 => {
                self.parenthesis(rest)
            }
            '(' => self.subshells += 1,
            ')' if self.subshells > 0 => {
                self.subshells -= 1;
                self.end_command();
            }
            ')' => self.drop_pattern(),
            '\n' | ';' | '&' | '|' => self.separator(c, rest),
            _ => {
                self.command.needs_shell |= "*?".contains(c);
                self.push(c);
            }
        }
    }

    /// After a word, it defines a function or an array.
    fn parenthesis(&mut self, rest: &mut Rest) {
        self.subshells += 1;
        let is_first = |word: &String| word != "function";
        let names = self
            .command
            .words
            .iter()
            .chain(&self.word)
            .filter(|word| is_first(word));
        match (&Vec::from_iter(names)[..], rest.peek()) {
            ([name], Some(')')) => {
                self.functions.push((*name).clone());
                (self.word, self.subshells) = (None, self.subshells - 1);
                self.command.words.clear();
                rest.next();
            }
            (_, Some(')')) if self.word.is_some() => {
                self.subshells -= 1;
                self.push('(');
                self.word.get_or_insert_default().extend(rest.next());
            }
            // An array's value is not known.
            _ if self.word.as_ref().is_some_and(|word| word.ends_with('=')) => {
                self.subshells -= 1;
                self.push(BARE);
                self.group(true, rest);
            }
            _ => self.end_word(),
        }
    }

    /// The patterns of a branch of `case` have been taken for commands.
    fn drop_pattern(&mut self) {
        let mut words = self.command.words.iter();
        let first = words.find(|word| !["{", "then", "else", "do"].contains(&word.as_str()));
        let is_case = first.is_some_and(|word| word == "case");
        // `case WORD in` may precede them.
        let words = words.skip(2 * usize::from(is_case));
        let words = first.filter(|_| !is_case).into_iter().chain(words);
        let words = words.filter(|word| *word != "|").cloned();
        let patterns = Vec::from_iter(words.chain(self.word.take()));
        if is_case {
            self.end_command();
        }
        let mut keywords = take(&mut self.command).keywords;
        keywords.push(Keyword::Patterns(patterns));
        self.command.keywords = keywords;
    }

    fn separator(&mut self, c: char, rest: &mut Rest) {
        let is_double = c != '\n' && rest.next_if_eq(&c).is_some();
        self.end_word();
        if c == '\n' {
            for delimiter in take(&mut self.delimiters) {
                while rest.peek().is_some() {
                    self.line += 1;
                    if String::from_iter(rest.by_ref().take_while(|c| *c != '\n')).trim()
                        == delimiter
                    {
                        break;
                    }
                }
            }
        }
        let Some(first) = self.command.words.first() else {
            // After a subshell.
            self.command.is_alternative |= c == '|';
            return;
        };
        if c == '|' && !is_double {
            self.command.words.push(c.to_string());
            (self.command.needs_shell, self.command.has_output) = (true, true);
            return;
        }
        self.is_after_test = c == '&' && (self.is_after_test || TESTS.contains(&first.as_str()));

        self.command.is_background = c == '&' && !is_double;
        self.end_command();

        self.command.is_alternative = c == '|' || self.is_after_test;
    }

    fn end_word(&mut self) {
        let Some(word) = self.word.take() else {
            return;
        };
        match self.redirection.take().as_deref() {
            None => self.command.words.push(word),
            Some("<<") => {
                self.delimiters
                    .push(word.trim_start_matches('-').to_owned());
                self.command.needs_shell = true;
            }
            Some(operator) if operator.ends_with('&') || word.starts_with("/dev/") => {}
            Some(operator) => {
                self.command.has_output |= operator.starts_with('>');
                self.command.needs_shell = true;
                self.command.words.extend([operator.to_owned(), word]);
            }
        }
    }

    fn end_command(&mut self) {
        self.end_word();
        self.commands.push(take(&mut self.command));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// `?` marks a conditional command, `!` one that needs a shell, and `&` one in the background.
    #[test]
    fn compound_commands_are_reduced_to_their_simple_ones() {
        for (script, expected) in [
            ("a 2>&1 >/dev/null && b > c", "0 a, 0 !b > c"),
            (
                "A=$(b c | d) e &\n\nf `g; h`",
                "0 &A=$(b c | d) e, 2 f $(g; h)",
            ),
            (
                "case $1 in\n a|b) c ;;\n *) d ;;\nesac\ne",
                "1 ?c, 2 ?d, 4 e",
            ),
            ("a | b c; d", "0 !a | b c, 0 d"),
            ("(a && b) || c", "0 a, 0 b, 0 ?c"),
            ("f() {\n a\n}\nf\nb", "1 ?a, 4 b"),
            (
                "if [[ a && (b) ]]; then c; fi; d || e",
                "0 ?[[ a && (b) ]], 0 ?c, 0 d, 0 ?e",
            ),
            (
                "a <<-E\nit's\nE\nfor b in c; do d \\\n e; done\nf",
                "0 !a, 3 d e, 5 f",
            ),
        ] {
            let found = commands(script).into_iter().map(|one| {
                let marks = [
                    (one.is_conditional, "?"),
                    (one.needs_shell, "!"),
                    (one.is_background, "&"),
                ];
                let marks =
                    String::from_iter(marks.map(|(is_set, mark)| if is_set { mark } else { "" }));
                format!("{} {marks}{}", one.line, written(&one.words.join(" ")))
            });
            assert_eq!(Vec::from_iter(found).join(", "), expected, "{script}");
        }
    }

    #[test]
    fn a_word_has_the_value_that_a_shell_gives_it_or_none() {
        for (text, expected) in [
            (r#""$A"'$A'\$${A}b"#, Some("1$A$1b")),
            ("${B:-2}${EMPTY:-3}${EMPTY-4}${A:-5}", Some("231")),
            ("$B", None),
            ("${UNKNOWN:-1}", None),
            ("${A#1}", None),
            ("$(a)", None),
        ] {
            let variable = |name: &str| match name {
                "A" => Some(Some("1".to_owned())),
                "EMPTY" => Some(Some(String::new())),
                "UNKNOWN" => Some(None),
                _ => None,
            };
            assert_eq!(
                expand(&commands(text)[0].words[0], variable).as_deref(),
                expected,
                "{text}"
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn quoted_words_are_read_back(words in prop::collection::vec(r#"[aé '"\\$;&|#\n]{0,6}"#, 1..4)) {
            let script = Vec::from_iter(words.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''")))).join(" ");
            prop_assert_eq!(commands(&script), [Command { words, ..Command::default() }]);
        }
    }
}
