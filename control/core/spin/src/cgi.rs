//! The `wagi` executor: CGI 1.1 (RFC 3875), with Spin's additions and deviations.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use http::header::{self, HeaderName, HeaderValue};
use http::request::Parts;
use http::uri::Authority;
use http::{Response, StatusCode};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::{Error, Result, fail};
use crate::router::PARAMETER_PREFIX;

const DEFAULT_ARGV: &str = "${SCRIPT_NAME} ${ARGS}";
/// Each placeholder of `argv` repeats a part of the request, so its length bounds that of the arguments.
const ARGV_BYTES_MAX: usize = 1024;
/// The headers of a response, as for other guests.
const HEAD_BYTES_MAX: usize = 128 << 10;

/// The headers of [`Match::set_headers`](crate::Match::set_headers), and the variables that a program gets instead.
const ROUTE_VARIABLES: [(&str, &str); 7] = [
    ("spin-base-path", "X_BASE_PATH"),
    ("spin-client-addr", "X_CLIENT_ADDR"),
    ("spin-component-route", "X_COMPONENT_ROUTE"),
    ("spin-full-url", "X_FULL_URL"),
    ("spin-matched-route", "X_MATCHED_ROUTE"),
    ("spin-path-info", "PATH_INFO"),
    ("spin-raw-component-route", "X_RAW_COMPONENT_ROUTE"),
];
/// Variables that a program does not get: two by section 4.1.18, and one that HTTP clients would take as their proxy.
const WITHHELD: [&str; 3] = ["HTTP_AUTHORIZATION", "HTTP_CONNECTION", "HTTP_PROXY"];

/// The settings of an HTTP trigger that runs a command for each request.
#[derive(Debug, Clone, PartialEq)]
pub struct Cgi {
    argv: String,
}

/// What a program has written.
#[derive(Debug)]
pub struct CgiOutput {
    /// The response. Its headers are as the program gave them, including those about framing.
    pub response: Response<Bytes>,
    /// The first line that was skipped because it is not a header.
    pub skipped: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Executor {
    #[serde(rename = "type")]
    _type: String,
    entrypoint: Option<String>,
    argv: Option<String>,
}

impl Cgi {
    /// Parses a trigger's `executor`.
    pub(crate) fn parse(executor: &Value) -> Result<Self> {
        let executor = Executor::deserialize(executor).map_err(Error::from_display)?;
        if let Some(name) = executor.entrypoint.filter(|name| name != "_start") {
            fail!(
                "entrypoint {name:?} is not supported; remove it, and call the function from main"
            );
        }
        let argv = executor.argv.unwrap_or_else(|| DEFAULT_ARGV.to_owned());
        if argv.len() > ARGV_BYTES_MAX || argv.contains('\0') {
            fail!("argv must have at most {ARGV_BYTES_MAX} bytes and no NUL");
        }
        Ok(Self { argv })
    }

    /// The inverse of [`Self::parse`].
    pub(crate) fn executor(&self) -> Value {
        json!({"type": "wagi", "argv": self.argv})
    }

    /// The program's arguments for a request.
    pub fn args(&self, request: &Parts) -> Vec<String> {
        let query = request.uri.query().unwrap_or_default().replace('&', " ");
        // In one pass, so that a path cannot contain a placeholder.
        let pieces = self.argv.split("${SCRIPT_NAME}");
        let pieces: Vec<_> = pieces.map(|text| text.replace("${ARGS}", &query)).collect();
        let argv = pieces.join(request.uri.path());
        argv.split(' ').map(str::to_owned).collect()
    }

    /// The program's variables for a request that has been routed, and has a body of this length.
    pub fn env(request: &Parts, body_bytes: usize) -> BTreeMap<String, String> {
        let mut env = BTreeMap::<String, String>::new();
        for (name, value) in &request.headers {
            let (name, value) = (name.as_str(), String::from_utf8_lossy(value.as_bytes()));
            let variable = variable_of(name);
            let separator = if name == "cookie" { "; " } else { ", " };
            if !WITHHELD.contains(&variable.as_str()) {
                env.entry(variable)
                    .and_modify(|known| known.extend([separator, &*value]))
                    .or_insert_with(|| value.to_string());
            }
        }
        let get = |name: &str| env.get(name).cloned().unwrap_or_default();
        let server = request.uri.authority().cloned();
        let server = server.or_else(|| get("HTTP_HOST").parse::<Authority>().ok());
        let host = server.as_ref().map_or("localhost", Authority::host);
        let port = server.as_ref().and_then(Authority::port_u16).unwrap_or(80);
        let client = get("X_CLIENT_ADDR").parse::<SocketAddr>();
        let client = client.map_or(String::new(), |address| address.ip().to_string());
        let (path_info, route) = (get("PATH_INFO"), get("X_MATCHED_ROUTE"));
        let decoded = percent_decode_str(&path_info).decode_utf8_lossy();
        let script = route.strip_suffix("/...").unwrap_or(&route);
        let query = request.uri.query().unwrap_or_default();
        let derived = [
            ("AUTH_TYPE", String::new()),
            ("CONTENT_LENGTH", body_bytes.to_string()),
            ("CONTENT_TYPE", get("HTTP_CONTENT_TYPE")),
            ("GATEWAY_INTERFACE", "CGI/1.1".to_owned()),
            // A NUL would end the value early.
            ("PATH_TRANSLATED", decoded.replace('\0', "\u{fffd}")),
            ("QUERY_STRING", query.to_owned()),
            ("REMOTE_ADDR", client.clone()),
            ("REMOTE_HOST", client),
            ("REMOTE_USER", String::new()),
            ("REQUEST_METHOD", request.method.to_string()),
            ("SCRIPT_NAME", script.to_owned()),
            ("SERVER_NAME", host.to_owned()),
            ("SERVER_PORT", port.to_string()),
            ("SERVER_PROTOCOL", format!("{:?}", request.version)),
            ("SERVER_SOFTWARE", "WAGI/1".to_owned()),
            ("X_RAW_PATH_INFO", path_info.clone()),
        ];
        env.extend(derived.map(|(name, value)| (name.to_owned(), value)));
        env
    }
}

fn variable_of(header: &str) -> String {
    let upper = |name: &str| name.to_ascii_uppercase().replace('-', "_");
    if let Some((_, variable)) = ROUTE_VARIABLES.iter().find(|(name, _)| *name == header) {
        (*variable).to_owned()
    } else if let Some(parameter) = header.strip_prefix(PARAMETER_PREFIX) {
        format!("X_PATH_MATCH_{}", upper(parameter))
    } else {
        format!("HTTP_{}", upper(header))
    }
}

impl CgiOutput {
    /// Parses a program's standard output: header lines, an empty line and the body.
    ///
    /// # Errors
    /// If it is not a response. The message says what the program has to write.
    pub fn parse(output: &Bytes) -> Result<Self> {
        let (head, body_start) = split(output)?;
        let mut response = Response::new(output.slice(body_start..));
        let (mut status, mut skipped) = (None, None);
        for line in head.split(|byte| *byte == b'\n') {
            let text = || String::from_utf8_lossy(&line[..line.len().min(100)]).into_owned();
            let Some((name, value)) = field(line) else {
                if !line.trim_ascii().is_empty() {
                    skipped.get_or_insert_with(text);
                }
                continue;
            };
            if name == "status" {
                let code = value.split(|byte| *byte == b' ').next().unwrap_or_default();
                let code = StatusCode::from_bytes(code).inspect_err(|_| {
                    skipped.get_or_insert_with(text);
                });
                status = Some(code.unwrap_or(StatusCode::BAD_GATEWAY));
                continue;
            }
            let Ok(value) = HeaderValue::from_bytes(value) else {
                fail!("the program's header {name} has a control character");
            };
            if response.headers_mut().try_append(name, value).is_err() {
                fail!("the program wrote too many headers");
            }
        }
        let has = |name| response.headers().contains_key(name);
        let implied = match (has(header::LOCATION), has(header::CONTENT_TYPE)) {
            (true, _) => Some(StatusCode::FOUND),
            (false, true) => Some(StatusCode::OK),
            (false, false) => None,
        };
        let Some(status) = status.or(implied) else {
            fail!("the program must write a Content-Type, Location or Status header");
        };
        *response.status_mut() = status;
        Ok(Self { response, skipped })
    }
}

/// The header lines, and the offset of the body. Lines end with LF or CRLF.
fn split(output: &[u8]) -> Result<(&[u8], usize)> {
    let mut start = 0;
    for line in output[..output.len().min(HEAD_BYTES_MAX)].split_inclusive(|byte| *byte == b'\n') {
        if start > 0 && matches!(line, b"\n" | b"\r\n") {
            return Ok((&output[..start], start + line.len()));
        }
        start += line.len();
    }
    match output.len() {
        0 => {
            fail!("the program wrote nothing to stdout; the wagi executor reads the response there")
        }
        1..=HEAD_BYTES_MAX => {
            fail!("the program must write headers and an empty line before the body")
        }
        _ => fail!(
            "the program must end its headers with an empty line within {HEAD_BYTES_MAX} bytes"
        ),
    }
}

fn field(line: &[u8]) -> Option<(HeaderName, &[u8])> {
    let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
    let name = HeaderName::from_bytes(name.trim_ascii()).ok()?;
    Some((name, value[1..].trim_ascii()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::seeded;
    use crate::{App, Router};

    fn describe(output: &str) -> String {
        match CgiOutput::parse(&Bytes::from(output.to_owned())) {
            Ok(CgiOutput { response, skipped }) => {
                let (head, body) = response.into_parts();
                let status = head.status.as_u16();
                format!("{status} {:?} {body:?} {skipped:?}", head.headers)
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn output_is_a_response_or_an_error_that_says_what_to_write() {
        let endless = format!("content-type: a\n{}\n", "a: b\n".repeat(30_000));
        for (output, expect) in [
            (
                "Content-Type: a\n\nb\n\n",
                r#"200 {"content-type": "a"} b"b\n\n" None"#,
            ),
            (
                "\ncontent-type:a\r\n\r\n\r\n",
                r#"200 {"content-type": "a"} b"\r\n" None"#,
            ),
            ("Status: 404 Not Found\n\n", r#"404 {} b"" None"#),
            ("Location: /a\n\n", r#"302 {"location": "/a"}"#),
            ("status: 301\nlocation: /a\n\n", r#"301 {"location": "/a"}"#),
            ("status: fine\n\n", r#"502 {} b"" Some("status: fine")"#),
            (
                "starting up\na b: c\nstatus: 200\n\n",
                r#"200 {} b"" Some("starting up")"#,
            ),
            (
                "status: 200\na: \x01\n\n",
                "header a has a control character",
            ),
            (
                "a: b\n\nbody",
                "must write a Content-Type, Location or Status",
            ),
            ("content-type: a\nbody", "headers and an empty line"),
            ("", "wrote nothing"),
            (&endless, "within 131072 bytes"),
        ] {
            let described = describe(output);
            assert!(described.contains(expect), "{described}, not {expect}");
        }
    }

    #[test]
    fn a_routed_request_becomes_arguments_and_variables() {
        let executor = json!({"type": "wagi", "argv": "x ${SCRIPT_NAME} ${ARGS}"});
        let config = json!({"route": "/s/:user_id/...", "component": "c", "executor": executor});
        let app = json!({
            "spin_lock_version": 1,
            "triggers": [{"id": "t", "trigger_type": "http", "trigger_config": config}],
            "components": [{"id": "c", "source": {"inline": ""}}],
        });
        let app = App::from_json(app.to_string().as_bytes()).unwrap();
        assert_eq!(App::from_json(&app.to_json()).as_ref(), Ok(&app));
        let mut request = http::Request::post("/s/7/a%20%00${ARGS}?k=v&w");
        for (name, value) in [
            ("host", "shop:8080"),
            ("content-type", "text/csv"),
            ("cookie", "a=1"),
            ("cookie", "b=2"),
            ("authorization", "secret"),
            ("proxy", "http://elsewhere"),
            ("spin-path-info", "/forged"),
        ] {
            request = request.header(name, value);
        }
        let (mut request, ()) = request.body(()).unwrap().into_parts();
        let router = Router::new(&app).unwrap();
        let route = router.route(request.uri.path()).unwrap();
        route.set_headers(&mut request.headers, "URL", "10.0.0.1:0".parse().ok());

        let args = app.http[0].cgi.as_ref().unwrap().args(&request);
        assert_eq!(args, ["x", "/s/7/a%20%00${ARGS}", "k=v", "w"]);
        let env = Cgi::env(&request, 5);
        for (name, expect) in [
            ("CONTENT_LENGTH", Some("5")),
            ("CONTENT_TYPE", Some("text/csv")),
            ("HTTP_AUTHORIZATION", None),
            ("HTTP_COOKIE", Some("a=1; b=2")),
            ("HTTP_PROXY", None),
            ("HTTP_SPIN_FULL_URL", None),
            ("PATH_INFO", Some("/a%20%00${ARGS}")),
            ("PATH_TRANSLATED", Some("/a \u{fffd}${ARGS}")),
            ("QUERY_STRING", Some("k=v&w")),
            ("REMOTE_ADDR", Some("10.0.0.1")),
            ("REQUEST_METHOD", Some("POST")),
            ("SCRIPT_NAME", Some("/s/:user_id")),
            ("SERVER_NAME", Some("shop")),
            ("SERVER_PORT", Some("8080")),
            ("SERVER_PROTOCOL", Some("HTTP/1.1")),
            ("X_FULL_URL", Some("URL")),
            ("X_PATH_MATCH_USER_ID", Some("7")),
        ] {
            assert_eq!(env.get(name).map(String::as_str), expect, "{name}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 500, ..seeded() })]

        #[test]
        fn a_written_response_is_read_back(
            status in 200_u16..600,
            headers in prop::collection::vec(("x-[a-zA-Z]{1,3}", "([!-~]([ -~]{0,6}[!-~])?)?"), 0..5),
            body in "(\r|\n|a: b|é){0,6}",
            end in "\r?\n",
        ) {
            let lines: String = headers.iter().map(|(name, value)| format!("{name}: {value}{end}")).collect();
            let output = format!("{lines}Status: {status} Text{end}{end}{body}");
            let CgiOutput { response, skipped } = CgiOutput::parse(&output.into()).unwrap();
            prop_assert_eq!((response.status().as_u16(), skipped), (status, None));
            prop_assert_eq!(response.body(), body.as_bytes());
            prop_assert_eq!(response.headers().len(), headers.len());
            for (name, value) in &headers {
                prop_assert!(response.headers().get_all(name).iter().any(|found| found == value));
            }
        }

        #[test]
        fn the_invariants_hold_for_any_output(output in "(status|location|content-type|200|\r\n|[:\n\n\r \0aé]){0,12}") {
            crate::fuzz::cgi_output(output.as_bytes());
        }
    }
}
