//! attach: the streams of a container that runs, from now on.

use super::show;
use crate::streams::live::{LiveContainer, Stdin};
use crate::streams::pipe::{Pipe, Tap};
use crate::streams::tty::End;
use euston_sandbox::StdStream;
use euston_streams::{CommandSession, Inbox, Outcome};

/// Joins until the container ends or the client leaves.
pub(super) async fn run(mut session: CommandSession, live: LiveContainer, tap: Tap, tty: bool) {
    let gone = session.gone();
    let typed = session.stdin.take().zip(live.stdin.clone());
    let stdin = typed.as_ref().map(|(_, stdin)| stdin.clone());
    // Merged only where the container has a terminal, whatever the client has.
    let tty = tty && live.tty;
    let shown = async {
        let shown = show(&session, &tap.pipe, tty);
        let ended = async {
            tokio::select! {
                _ = live.application.wait() => {}
                () = gone.cancelled() => {}
            }
            tap.pipe.close();
        };
        tokio::join!(shown, ended)
    };
    let typing = async {
        if let Some((inbox, stdin)) = typed {
            pass_on(inbox, &stdin, &live).await;
            stdin.leave().await;
        }
        // Keep showing output after the input ends.
        std::future::pending::<()>().await
    };
    tokio::select! {
        _ = shown => {}
        () = typing => {}
    }
    if tap.is_exclusive {
        return finish(session, &live, tty).await;
    }
    if let Some(stdin) = stdin {
        stdin.leave().await;
    }
    session.finish(&Outcome::Success).await;
}

/// Ends a container that runs only for this client, and reports its exit as exec does.
async fn finish(session: CommandSession, live: &LiveContainer, tty: bool) {
    live.application.kill();
    let exit = live.application.wait().await;
    // The cause of any other end is in the output already.
    if exit.reason == euston_sandbox::ExitReason::Stopped && !exit.message.is_empty() {
        let message = Pipe::default();
        message.offer(StdStream::Stderr, format!("{}\n", exit.message).as_bytes());
        message.close();
        show(&session, &message, tty).await;
    }
    let outcome = match exit.code {
        0 => Outcome::Success,
        code => Outcome::Exit(code),
    };
    session.finish(&outcome).await;
}

async fn pass_on(mut inbox: Inbox, stdin: &Stdin, live: &LiveContainer) {
    while let Ok(Some(bytes)) = inbox.next().await {
        let Some(terminal) = &stdin.terminal else {
            if !stdin.write(&bytes).await {
                return;
            }
            continue;
        };
        let typed = terminal.lock().take(&bytes);
        // All attached clients share one screen.
        live.taps.offer(StdStream::Stdout, &typed.echo);
        if !typed.input.is_empty() && !stdin.write(&typed.input).await {
            return;
        }
        match typed.end {
            None => {}
            Some(End::Input) => stdin.close().await,
            Some(End::Program) => live.application.interrupt(),
        }
    }
}
