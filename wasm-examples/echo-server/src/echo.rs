//! A description of the request in JSON.

use crate::{Reply, Request, host, target, variable};
use http_body_util::{BodyExt, Full};
use hyper::Response;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use wasip3::clocks::monotonic_clock;

pub async fn respond(mut request: Request) -> Reply {
    let mut body_bytes = 0;
    while let Some(frame) = request.body_mut().frame().await {
        body_bytes += frame?.data_ref().map_or(0, |data| data.len() as u64);
    }
    let query = request.uri().query().unwrap_or_default();
    if let Some((_, delay)) =
        form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == "delay")
    {
        let delay = duration(&delay).ok_or("delay must have the form 250ms or 1.5s")?;
        monotonic_clock::wait_for(delay.as_nanos().try_into()?).await;
    }
    let mut headers = BTreeMap::<_, Vec<_>>::new();
    for (name, value) in request.headers() {
        let value = String::from_utf8_lossy(value.as_bytes());
        headers
            .entry(capitalized(name.as_str()))
            .or_default()
            .push(value);
    }
    let description = json!({
        "path": target(&request),
        "host": host(&request),
        "method": request.method().as_str(),
        "proto": format!("{:?}", request.version()),
        "headers": headers,
        "bodyBytes": body_bytes,
        "namespace": variable("NAMESPACE"),
        "pod": variable("POD_NAME"),
    });
    let mut response = Response::builder().header("content-type", "application/json");
    for list in request.headers().get_all("x-echo-set-header") {
        // The suite sends an empty list in most requests.
        for header in list.to_str()?.split_terminator(',') {
            let (name, value) = header.split_once(':').unwrap_or((header, ""));
            response = response.header(name.trim(), value.trim());
        }
    }
    Ok(response.body(Full::from(description.to_string()).boxed())?)
}

/// Go's spelling of a header's name, which the suite looks for.
fn capitalized(name: &str) -> String {
    let words = name.split('-').map(|word| {
        let (first, rest) = word.split_at(word.len().min(1));
        first.to_ascii_uppercase() + rest
    });
    Vec::from_iter(words).join("-")
}

fn duration(text: &str) -> Option<Duration> {
    match text.strip_suffix("ms") {
        Some(milliseconds) => milliseconds.parse().ok().map(Duration::from_millis),
        None => Duration::try_from_secs_f64(text.strip_suffix('s')?.parse().ok()?).ok(),
    }
}
