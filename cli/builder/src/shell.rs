//! Lists the simple commands of a shell script, without running or expanding it.

use std::mem::take;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Command {
    pub(crate) words: Vec<String>,
    /// Whether it depends on more than its words: a condition, a variable, a pipe or a redirection.
    pub(crate) needs_shell: bool,
}

/// Loops count as running once, because start scripts use them to retry.
pub(crate) fn commands(script: &str) -> Vec<Command> {
    let mut depth = 0_usize;
    let mut commands = split(&script.replace("\r\n", "\n"));
    for command in &mut commands {
        let mut keywords = 0;
        for word in &command.words {
            match word.as_str() {
                "if" | "case" | "{" => depth += 1,
                "fi" | "esac" | "}" => depth = depth.saturating_sub(1),
                "then" | "else" | "elif" | "while" | "until" | "do" | "done" | "!" => {}
                _ => break,
            }
            keywords += 1;
        }
        command.words.drain(..keywords);
        // The start of a function.
        depth += usize::from(command.words.last().is_some_and(|word| word == "{"));
        command.needs_shell |= depth > 0;
    }
    commands.retain(|command| !command.words.is_empty());
    commands
}

fn split(script: &str) -> Vec<Command> {
    let (mut commands, mut command) = (Vec::new(), Command::default());
    let (mut word, mut quote) = (None::<String>, None);
    let (mut delimiters, mut is_after_test) = (Vec::new(), false);
    // A final backslash consumes the first line break.
    let mut rest = script.chars().chain(['\n'; 2]).peekable();
    while let Some(c) = rest.next() {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (Some('\''), _) => word.get_or_insert_default().push(c),
            (_, '\\') => match rest.next_if(|next| quote.is_none() || "$`\"\\\n".contains(*next)) {
                Some('\n') => {}
                next => word.get_or_insert_default().push(next.unwrap_or(c)),
            },
            (None, '"' | '\'') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, '#') if word.is_none() => while rest.next_if(|next| *next != '\n').is_some() {},
            (None, ' ' | '\t') => command.words.extend(word.take()),
            // As in `2>&1`.
            (None, '&')
                if command.needs_shell
                    && word.as_ref().is_some_and(|word| word.ends_with(['<', '>'])) =>
            {
                word.get_or_insert_default().push(c)
            }
            (None, '\n' | ';' | '&' | '|') => {
                let is_double = rest.next_if_eq(&c).is_some();
                command.words.extend(word.take());
                delimiters.extend(here_document(&command));
                if c == '\n' {
                    for delimiter in delimiters.drain(..) {
                        while rest.peek().is_some()
                            && String::from_iter(rest.by_ref().take_while(|c| *c != '\n')).trim()
                                != delimiter
                        {}
                    }
                }
                if let Some(first) = command.words.first() {
                    is_after_test = c == '&'
                        && (is_after_test || ["[", "[[", "test"].contains(&first.as_str()));
                }
                command.needs_shell |= matches!(c, '&' | '|') && !is_double;
                if !command.words.is_empty() {
                    commands.push(take(&mut command));
                }
                command.needs_shell |= c == '|' || is_after_test;
            }
            _ => {
                command.needs_shell |= "$`".contains(c) || quote.is_none() && "<>*?()".contains(c);
                word.get_or_insert_default().push(c);
            }
        }
    }
    // A quote is still open.
    if let Some(word) = word {
        command.words.push(word.trim_end().to_owned());
        command.needs_shell = true;
        commands.push(command);
    }
    commands
}

/// The line that ends the command's here-document.
fn here_document(command: &Command) -> Option<String> {
    let mut words = command.words.iter().filter(|_| command.needs_shell);
    let delimiter = match words
        .find_map(|word| word.strip_prefix("<<"))?
        .trim_start_matches('-')
    {
        "" => words.next()?,
        attached => attached,
    };
    // Neither a here-string nor a shift.
    delimiter
        .starts_with(|c: char| c.is_alphabetic() || c == '_')
        .then(|| delimiter.to_owned())
}
