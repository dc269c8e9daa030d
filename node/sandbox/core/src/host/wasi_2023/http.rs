//! `wasi:http` in the 2023 candidates. A call that could not fail in them traps where the release returns an error.

use super::{NOVEMBER, OCTOBER, Store, instance};
use crate::state::Guest;
use std::time::Duration;
use wasmtime::component::{ComponentType, Lift, Linker, LinkerInstance, Lower, Resource};
use wasmtime::{Result, format_err};
use wasmtime_wasi_http::p2::HeaderError;
use wasmtime_wasi_http::p2::bindings::http::outgoing_handler;
use wasmtime_wasi_http::p2::bindings::http::types::{self, ErrorCode, Method, Scheme};
use wasmtime_wasi_http::{FieldMap, RequestOptions, WasiHttpView};

type Fields = Resource<FieldMap>;

#[derive(ComponentType, Lift, Lower)]
#[component(variant)]
enum Error {
    #[component(name = "invalid-url")]
    InvalidUrl(String),
    #[component(name = "timeout-error")]
    Timeout(String),
    #[component(name = "protocol-error")]
    Protocol(String),
    #[component(name = "unexpected-error")]
    Unexpected(String),
}

/// In milliseconds.
#[derive(ComponentType, Lift)]
#[component(record)]
struct Timeouts {
    #[component(name = "connect-timeout-ms")]
    connect: Option<u32>,
    #[component(name = "first-byte-timeout-ms")]
    first_byte: Option<u32>,
    #[component(name = "between-bytes-timeout-ms")]
    between_bytes: Option<u32>,
}

impl From<ErrorCode> for Error {
    /// Spin has only this case for the host's errors.
    fn from(code: ErrorCode) -> Self {
        Self::Unexpected(code.to_string())
    }
}

impl From<Error> for ErrorCode {
    fn from(error: Error) -> Self {
        let (Error::InvalidUrl(message)
        | Error::Timeout(message)
        | Error::Protocol(message)
        | Error::Unexpected(message)) = error;
        Self::InternalError(Some(message))
    }
}

#[inline]
pub(super) fn link(linker: &mut Linker<Guest>) -> Result<()> {
    link_november(&mut instance(linker, "http/types", NOVEMBER)?)?;
    let mut types = instance(linker, "http/types", OCTOBER)?;
    link_fields(&mut types)?;
    link_outgoing(&mut types)?;
    link_results(&mut types)?;
    instance(linker, "http/outgoing-handler", OCTOBER)?.func_wrap("handle", send)
}

fn borrow<T: 'static>(resource: &Resource<T>) -> Resource<T> {
    Resource::new_borrow(resource.rep())
}

/// The trailers that have arrived, if there are any.
type Trailers = Option<Result<Option<Fields>, ErrorCode>>;

fn trailers(store: &mut Store<'_>, future: Resource<types::FutureTrailers>) -> Result<Trailers> {
    let got = types::HostFutureTrailers::get(&mut store.data_mut().http(), future)?;
    got.transpose()
        .map_err(|()| format_err!("the trailers were already taken"))
}

#[inline]
fn link_november(types: &mut LinkerInstance<'_, Guest>) -> Result<()> {
    type Field = fn(&mut RequestOptions) -> &mut Option<Duration>;
    let fields: [(&str, Field); 3] = [
        ("connect", |options| &mut options.connect_timeout),
        ("first-byte", |options| &mut options.first_byte_timeout),
        ("between-bytes", |options| {
            &mut options.between_bytes_timeout
        }),
    ];
    // Despite their names, the values are a `duration`, in nanoseconds.
    for (name, field) in fields {
        types.func_wrap(
            &format!("[method]request-options.{name}-timeout-ms"),
            move |mut store: Store<'_>, (options,): (Resource<RequestOptions>,)| {
                let value = *field(store.data_mut().table.get_mut(&options)?);
                Ok((value.map(|value| value.as_nanos() as u64),))
            },
        )?;
        types.func_wrap(
            &format!("[method]request-options.set-{name}-timeout-ms"),
            move |mut store: Store<'_>,
                  (options, value): (Resource<RequestOptions>, Option<u64>)| {
                *field(store.data_mut().table.get_mut(&options)?) = value.map(Duration::from_nanos);
                Ok((Ok::<(), ()>(()),))
            },
        )?;
    }
    types.func_wrap(
        "[method]future-trailers.get",
        |mut store: Store<'_>, (future,)| Ok((trailers(&mut store, future)?,)),
    )
}

#[inline]
fn link_fields(types: &mut LinkerInstance<'_, Guest>) -> Result<()> {
    use types::HostFields as Host;
    fn trap(error: HeaderError) -> wasmtime::Error {
        error.downcast().map_or_else(
            |trap| trap,
            |code| format_err!("a header was rejected: {code}"),
        )
    }
    types.func_wrap("[constructor]fields", |mut store: Store<'_>, (entries,)| {
        Ok((Host::from_list(&mut store.data_mut().http(), entries).map_err(trap)?,))
    })?;
    types.func_wrap(
        "[method]fields.set",
        |mut store: Store<'_>, (fields, name, values)| {
            Host::set(&mut store.data_mut().http(), fields, name, values).map_err(trap)
        },
    )?;
    types.func_wrap(
        "[method]fields.append",
        |mut store: Store<'_>, (fields, name, value)| {
            Host::append(&mut store.data_mut().http(), fields, name, value).map_err(trap)
        },
    )?;
    types.func_wrap(
        "[method]fields.delete",
        |mut store: Store<'_>, (fields, name)| {
            Host::delete(&mut store.data_mut().http(), fields, name).map_err(trap)
        },
    )
}

#[inline]
fn link_outgoing(types: &mut LinkerInstance<'_, Guest>) -> Result<()> {
    types.func_wrap("[constructor]outgoing-request", new_request)?;
    types.func_wrap("[constructor]outgoing-response", new_response)?;
    types.func_wrap(
        "[method]outgoing-request.write",
        |mut store: Store<'_>, (request,)| {
            Ok((types::HostOutgoingRequest::body(
                &mut store.data_mut().http(),
                request,
            )?,))
        },
    )?;
    types.func_wrap(
        "[method]outgoing-response.write",
        |mut store: Store<'_>, (response,)| {
            Ok((types::HostOutgoingResponse::body(
                &mut store.data_mut().http(),
                response,
            )?,))
        },
    )?;
    types.func_wrap(
        "[static]outgoing-body.finish",
        |mut store: Store<'_>, (body, trailers)| match types::HostOutgoingBody::finish(
            &mut store.data_mut().http(),
            body,
            trailers,
        ) {
            Ok(()) => Ok(()),
            Err(error) => Err(format_err!("cannot finish a body: {}", error.downcast()?)),
        },
    )
}

#[inline]
fn link_results(types: &mut LinkerInstance<'_, Guest>) -> Result<()> {
    type Response = Result<Resource<types::OutgoingResponse>, Error>;
    types.func_wrap(
        "[static]response-outparam.set",
        |mut store: Store<'_>, (out, response): (Resource<types::ResponseOutparam>, Response)| {
            types::HostResponseOutparam::set(
                &mut store.data_mut().http(),
                out,
                response.map_err(Into::into),
            )
        },
    )?;
    types.func_wrap(
        "[method]future-incoming-response.get",
        |mut store: Store<'_>, (future,)| {
            let got = types::HostFutureIncomingResponse::get(&mut store.data_mut().http(), future)?;
            Ok((got.map(|taken| taken.map(|response| response.map_err(Error::from))),))
        },
    )?;
    types.func_wrap(
        "[method]future-trailers.get",
        |mut store: Store<'_>, (future,)| {
            Ok((match trailers(&mut store, future)? {
                None => None,
                Some(Ok(Some(fields))) => Some(Ok(fields)),
                Some(Ok(None)) => Some(Ok(types::HostFields::new(&mut store.data_mut().http())?)),
                Some(Err(code)) => Some(Err(Error::from(code))),
            },))
        },
    )
}

type RequestParts = (
    Method,
    Option<String>,
    Option<Scheme>,
    Option<String>,
    Fields,
);

fn new_request(
    mut store: Store<'_>,
    parts: RequestParts,
) -> Result<(Resource<types::OutgoingRequest>,)> {
    use types::HostOutgoingRequest as Host;
    let (method, target, scheme, authority, headers) = parts;
    let http = &mut store.data_mut().http();
    let headers = types::HostFields::clone(http, headers)?;
    let request = Host::new(http, headers)?;
    // A relative URL, in the form that later SDKs give it.
    let authority = authority.filter(|authority| !authority.is_empty());
    let authority = authority.unwrap_or_else(|| ":80".to_owned());
    for (part, result) in [
        ("method", Host::set_method(http, borrow(&request), method)?),
        (
            "path",
            Host::set_path_with_query(http, borrow(&request), target)?,
        ),
        ("scheme", Host::set_scheme(http, borrow(&request), scheme)?),
        (
            "authority",
            Host::set_authority(http, borrow(&request), Some(authority))?,
        ),
    ] {
        result.map_err(|()| format_err!("the {part} of an outgoing request is invalid"))?;
    }
    Ok((request,))
}

fn new_response(
    mut store: Store<'_>,
    (status, headers): (u16, Fields),
) -> Result<(Resource<types::OutgoingResponse>,)> {
    use types::HostOutgoingResponse as Host;
    let http = &mut store.data_mut().http();
    let headers = types::HostFields::clone(http, headers)?;
    let response = Host::new(http, headers)?;
    let set = Host::set_status_code(http, borrow(&response), status)?;
    set.map_err(|()| format_err!("{status} is not a status code"))?;
    Ok((response,))
}

type Sent = Result<Resource<types::FutureIncomingResponse>, Error>;

fn send(
    mut store: Store<'_>,
    (request, timeouts): (Resource<types::OutgoingRequest>, Option<Timeouts>),
) -> Result<(Sent,)> {
    let http = &mut store.data_mut().http();
    let options = types::HostRequestOptions::new(http)?;
    if let Some(timeouts) = timeouts {
        let duration = |millis: u32| Duration::from_millis(millis.into());
        *http.table.get_mut(&options)? = RequestOptions {
            connect_timeout: timeouts.connect.map(duration),
            first_byte_timeout: timeouts.first_byte.map(duration),
            between_bytes_timeout: timeouts.between_bytes.map(duration),
        };
    }
    let sent = outgoing_handler::Host::handle(http, request, Some(borrow(&options)));
    http.table.delete(options)?;
    Ok((match sent {
        Ok(response) => Ok(response),
        Err(error) => Err(error.downcast()?.into()),
    },))
}
