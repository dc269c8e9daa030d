//! Runs a command for a request, with the body as its standard input and the response as its standard output.

use super::{response_buffer, unbuffered};
use crate::admission::Ticket;
use crate::command::{call_component, call_module};
use crate::container::Shared;
use crate::error::{HandleError, StartError};
use crate::http::body::empty;
use crate::http::buffer::{Buffer, BufferError};
use crate::http::serve::refused;
use crate::image::Linked;
use crate::limits::Limits;
use crate::spec::{Exec, Input, LogLevel, Output, StdStream};
use crate::state::{Limited, Template};
use crate::trap::Failure;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::request::Parts;
use http::{Request, Response};
use parking_lot::Mutex;
use std::io::Cursor;
use std::sync::Arc;
use tokio::sync::Notify;

/// A protocol between HTTP and a command, such as CGI.
pub trait Gateway: Send + Sync {
    /// The command's arguments for a request.
    fn args(&self, request: &Parts) -> Vec<String>;

    /// Its variables for a request. The container's own take precedence.
    fn env(&self, request: &Parts, body_bytes: usize) -> Vec<(String, String)>;

    /// The response that the command's output stands for.
    ///
    /// # Errors
    /// Why it is none.
    fn response(&self, output: &Bytes) -> Result<Response<Bytes>, String>;
}

pub(super) async fn call(
    shared: &Shared,
    gateway: &dyn Gateway,
    ticket: Option<Ticket>,
    request: Request<Buffer>,
) -> Result<Response<Bytes>, HandleError> {
    let (head, body) = request.into_parts();
    let body = body.into_bytes();
    let output = Arc::new(Capture {
        stdout: Mutex::new(Some(Ok(response_buffer(shared)))),
        failed: Notify::new(),
        rest: Arc::clone(&shared.output),
    });
    let env = gateway.env(&head, body.len());
    let template = shared.template.exec_with(
        Exec {
            args: gateway.args(&head),
            input: Input::new(Cursor::new(body)),
            output: output.clone(),
        },
        env,
    );
    tokio::select! {
        biased;
        () = output.failed.notified() => {}
        ended = run(shared, &template, ticket, Request::from_parts(head, empty())) => ended?,
    }
    let stdout = output.stdout.lock().take().ok_or(HandleError::Stopped)?;
    let stdout = stdout.map_err(|error| unbuffered(&error))?.into_bytes();
    gateway.response(&stdout).map_err(HandleError::BadResponse)
}

async fn run(
    shared: &Shared,
    template: &Template,
    ticket: Option<Ticket>,
    request: Request<crate::Body>,
) -> Result<(), HandleError> {
    let unprepared = |error: StartError| HandleError::Unprepared(error.to_string());
    match shared.linked() {
        Linked::Module(pre) => {
            let engine = pre.module().engine();
            let mut store = template.module_store(engine).await.map_err(unprepared)?;
            store.data_mut().limits().admit(ticket);
            let result = call_module(pre, &mut store).await;
            result.or_else(|error| exited(&error, store.data_mut().limits()))
        }
        Linked::Component { command, .. } => {
            let command = command.as_ref().ok_or(HandleError::Stopped)?;
            let engine = command.engine();
            let mut store = template.component_store(engine).await.map_err(unprepared)?;
            store.data_mut().limits().admit(ticket);
            store.data_mut().hooks().begin(&request);
            // As in Spin, a `main` that returns an error may still have written a response.
            let result = call_component(command, &mut store).await.map(drop);
            result.or_else(|error| exited(&error, store.data_mut().limits()))
        }
    }
}

fn exited(error: &wasmtime::Error, limits: &Limits) -> Result<(), HandleError> {
    match Failure::of(error, limits) {
        Failure::Exit(0) => Ok(()),
        _ => Err(refused(error, limits)),
    }
}

/// Keeps the standard output, and passes everything else on.
struct Capture {
    /// `None` after the command has ended.
    stdout: Mutex<Option<Result<Buffer, BufferError>>>,
    /// Ends the command when its output does not fit.
    failed: Notify,
    rest: Arc<dyn Output>,
}

impl Output for Capture {
    fn write(&self, stream: StdStream, bytes: &[u8]) {
        if stream != StdStream::Stdout {
            return self.rest.write(stream, bytes);
        }
        let mut stdout = self.stdout.lock();
        if let Some(Ok(buffer)) = &mut *stdout
            && let Err(error) = buffer.push(bytes)
        {
            *stdout = Some(Err(error));
            self.failed.notify_one();
        }
    }

    fn log(&self, level: LogLevel, context: &str, message: &str) {
        self.rest.log(level, context, message);
    }

    fn room(&self) -> usize {
        self.rest.room()
    }

    fn ready(&self) -> BoxFuture<'static, ()> {
        self.rest.ready()
    }
}
