//! Calls `fermyon:spin/inbound-http`.

use super::{response_buffer, unbuffered};
use crate::admission::Ticket;
use crate::container::Shared;
use crate::error::HandleError;
use crate::host::spin1::http::{METHODS, header_list, header_map};
use crate::host::spin1::v1::http_types;
use crate::http::body::empty;
use crate::http::buffer::Buffer;
use crate::http::serve::refused;
use crate::image::Http;
use crate::state::Limited;
use bytes::Bytes;
use http::{Request, Response, StatusCode, header};

/// The highest status that Spin accepts.
const STATUS_MAX: u16 = 600;

pub(super) async fn call(
    shared: &Shared,
    ticket: Option<Ticket>,
    request: Request<Buffer>,
) -> Result<Response<Bytes>, HandleError> {
    let Some(Http::Spin1(pre)) = shared.http_handler() else {
        return Err(HandleError::Stopped);
    };
    let Some((method, _)) = METHODS.iter().find(|(_, known)| known == request.method()) else {
        let mut response = Response::new(Bytes::new());
        *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
        return Ok(response);
    };
    let (head, body) = request.into_parts();
    let mut request = Request::from_parts(head, empty());
    request.headers_mut().remove(header::CONNECTION);
    let store = shared.template.component_store(pre.engine()).await;
    let mut store = store.map_err(|error| HandleError::Unprepared(error.to_string()))?;
    store.data_mut().limits().admit(ticket);
    store.data_mut().hooks().begin(&request);

    let (uri, mut headers) = (request.uri(), header_list(request.headers()));
    // HTTP/2 has no Host header, and the interface has no other place for the authority.
    if let (Some(authority), None) = (uri.authority(), request.headers().get(header::HOST)) {
        headers.push((header::HOST.to_string(), authority.to_string()));
    }
    let uri = uri
        .path_and_query()
        .map_or("/", |target| target.as_str())
        .to_owned();
    let (body, _reserved) = body.into_parts();
    let call = async {
        let instance = pre.instantiate_async(&mut store).await?;
        let argument = http_types::Request {
            method: *method,
            uri,
            headers,
            params: Vec::new(),
            body: Some(body),
        };
        let handler = instance.fermyon_spin_inbound_http();
        handler.call_handle_request(&mut store, &argument).await
    };
    let returned = call.await;
    let returned = returned.map_err(|error| refused(&error, store.data_mut().limits()))?;
    drop(store);

    let invalid =
        |reason| HandleError::BadResponse(format!("the guest's response is invalid: {reason}"));
    let status = StatusCode::from_u16(returned.status)
        .ok()
        .filter(|status| status.as_u16() <= STATUS_MAX);
    let status = status.ok_or_else(|| invalid(format!("its status is {}", returned.status)))?;
    let mut body = response_buffer(shared);
    let pushed = body.push(&returned.body.unwrap_or_default());
    pushed.map_err(|error| unbuffered(&error))?;
    let mut response = Response::new(body.into_bytes());
    *response.status_mut() = status;
    *response.headers_mut() = header_map(returned.headers.unwrap_or_default()).map_err(invalid)?;
    Ok(response)
}
