//! exec: a program of the container's image, with the arguments of the client.

use super::live::{Live, STDIN_BYTES_MAX};
use super::pipe::Pipe;
use super::show;
use super::tty::{End, Terminal};
use crate::images::Programs;
use euston_sandbox::{Container, Exec, Exit, Input, StartError, StdStream};
use euston_streams::{CommandSession, Inbox, Outcome};
use std::sync::Arc;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio_util::sync::CancellationToken;

/// Runs the command, and tells the client how it ended. It is killed when the client, or the
/// container that it runs in, goes away.
pub(super) async fn run(mut session: CommandSession, live: Live, args: Vec<String>, tty: bool) {
    let pipe = Pipe::new(tty);
    let (input, keys) = match session.stdin.take() {
        Some(typed) if tty => {
            let (keys, read) = tokio::io::duplex(STDIN_BYTES_MAX);
            (Input::terminal(read), Some((typed, keys)))
        }
        Some(typed) => (Input::new(typed), None),
        None => (Input::default(), None),
    };
    let exec = Exec {
        args,
        input,
        output: Arc::new(pipe.clone()),
    };
    let outcome = match start(&live.container, live.programs.as_deref(), exec).await {
        Err(error) => Outcome::Failed(format!("error executing command in container: {error}")),
        Ok(command) => {
            let shown = show(&session, &pipe, tty);
            let typing = async {
                if let Some((typed, keys)) = keys {
                    type_into(typed, keys, &pipe, &command).await;
                }
                std::future::pending::<()>().await;
            };
            let gone = session.gone();
            let ended = async {
                let exit = tokio::select! {
                    exit = end(&command, &live.container, &gone) => exit,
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

/// Starts the program that the first argument names, or else the container's own.
pub(crate) async fn start(
    container: &Container,
    programs: Option<&Programs>,
    exec: Exec,
) -> Result<Container, String> {
    let image = match programs.zip(exec.args.first()) {
        Some((programs, command)) => programs.find(command).await?,
        None => None,
    };
    let started = match image {
        Some(image) => container.exec_image(image, exec),
        None => container.exec(exec),
    };
    started.map_err(|error| explain(&error))
}

/// Passes on what is typed at a terminal, until the client or the command takes no more.
async fn type_into(mut typed: Inbox, keys: DuplexStream, pipe: &Pipe, command: &Container) {
    let mut terminal = Terminal::default();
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

async fn end(command: &Container, container: &Container, gone: &CancellationToken) -> Exit {
    tokio::select! {
        exit = command.wait() => return exit,
        _ = container.wait() => {}
        () = gone.cancelled() => {}
    }
    command.kill();
    command.wait().await
}

/// Explains to the user why a command cannot run in a container.
fn explain(error: &StartError) -> String {
    match error {
        StartError::NoSuchEntry { .. } => format!(
            "{error}. exec runs a new instance of the image with the given arguments, which requires the export \
             wasi:cli/run. The container's volumes can be copied with kubectl cp"
        ),
        error => error.to_string(),
    }
}
