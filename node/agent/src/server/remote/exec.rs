//! exec: a program of the container's image, with the arguments of the client.

use super::show;
use crate::streams::live::{LiveContainer, STDIN_BYTES_MAX};
use crate::streams::pipe::Pipe;
use crate::streams::tty::{End, Terminal};
use euston_runtime::Application;
use euston_sandbox::{Container, Exec, Exit, Input, StdStream};
use euston_streams::{CommandSession, Inbox, Outcome};
use std::sync::Arc;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio_util::sync::CancellationToken;

/// Runs the command, and tells the client how it ended. It is killed when the client, or the
/// container that it runs in, goes away.
pub(super) async fn run(
    mut session: CommandSession,
    live: LiveContainer,
    args: Vec<String>,
    tty: bool,
) {
    let pipe = Pipe::new(tty);
    let (input, keys) = match session.stdin.take() {
        Some(typed) if tty => {
            let (keys, read) = tokio::io::duplex(STDIN_BYTES_MAX);
            (Input::terminal(read), Some((typed, keys)))
        }
        Some(typed) => (Input::new(typed), None),
        None => (Input::default(), None),
    };
    let terminal = Terminal::of(&input);
    let exec = Exec {
        args,
        input,
        output: Arc::new(pipe.clone()),
    };
    let outcome = match live.exec(exec).await {
        Err(error) => Outcome::Failed(format!("error executing command in container: {error}")),
        Ok(command) => {
            let shown = show(&session, &pipe, tty);
            let typing = async {
                if let Some(((typed, keys), terminal)) = keys.zip(terminal) {
                    type_into(terminal, typed, keys, &pipe, &command).await;
                }
                std::future::pending::<()>().await;
            };
            let gone = session.gone();
            let ended = async {
                let exit = tokio::select! {
                    exit = end(&command, &live.application, &gone) => exit,
                    () = typing => command.wait().await,
                };
                pipe.close();
                exit
            };
            let (_, exit) = tokio::join!(shown, ended);
            match exit.code {
                0 => Outcome::Success,
                code => Outcome::Exit(code),
            }
        }
    };
    session.finish(&outcome).await;
}

/// Passes on what is typed at a terminal, until the client or the command takes no more.
async fn type_into(
    mut terminal: Terminal,
    mut typed: Inbox,
    keys: DuplexStream,
    pipe: &Pipe,
    command: &Container,
) {
    let mut keys = Some(keys);
    while let Ok(Some(bytes)) = typed.next().await {
        let typed = terminal.take(&bytes);
        pipe.offer(StdStream::Stdout, &typed.echo);
        if let Some(open) = &mut keys
            && open.write_all(&typed.input).await.is_err()
        {
            keys = None;
        }
        match typed.end {
            None => {}
            Some(End::Input) => keys = None,
            Some(End::Program) => command.interrupt(),
        }
    }
}

async fn end(command: &Container, container: &Application, gone: &CancellationToken) -> Exit {
    tokio::select! {
        exit = command.wait() => return exit,
        _ = container.wait() => {}
        () = gone.cancelled() => {}
    }
    command.kill();
    command.wait().await
}
