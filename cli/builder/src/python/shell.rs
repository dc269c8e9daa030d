//! Lists the simple commands of a shell script, without running or expanding it.

use std::mem::take;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Command {
    pub(super) words: Vec<String>,
    /// Whether it depends on more than its words: a condition, a variable, a pipe or a redirection.
    pub(super) needs_shell: bool,
}

/// Loops count as running once, because start scripts use them to retry.
pub(super) fn commands(script: &str) -> Vec<Command> {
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
    let mut rest = script.chars().chain(['\n']).peekable();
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
            (None, '\n' | ';' | '&' | '|') => {
                let is_double = rest.next_if_eq(&c).is_some();
                command.words.extend(word.take());
                command.needs_shell |= matches!(c, '&' | '|') && !is_double;
                if !command.words.is_empty() {
                    commands.push(take(&mut command));
                }
                command.needs_shell |= c == '|';
            }
            _ => {
                command.needs_shell |= "$`".contains(c) || quote.is_none() && "<>*?()".contains(c);
                word.get_or_insert_default().push(c);
            }
        }
    }
    commands
}
