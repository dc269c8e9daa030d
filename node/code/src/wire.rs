//! The protocol, at `/euston/v1/code/ENGINE/WASM`.
//!
//! | Method | Caller | Responses |
//! | --- | --- | --- |
//! | GET, HEAD | node or server | 200 with the code and its signature; 202 while it is compiled; 204 if there is none |
//! | POST, with the binary | node or server | 202 if it is compiled or being compiled; 422 if it cannot be; 429 if the compilers are busy or lack the memory |
//! | PUT, with signed code | server | 201; 429 if it lacks the memory |
//!
//! Any other response means that the server does not offer this. That is why a miss is not 404.

use std::time::Duration;

use bytes::Bytes;
use euston_sandbox::CodeKey;
use euston_tls::{Authority, verify_statement};
use http::HeaderMap;
use http_body_util::BodyExt;
use tokio::time::timeout;

pub(crate) const ROUTE: &str = "/euston/v1/code/{engine}/{wasm}";
/// The header with the signature, in hexadecimal.
pub(crate) const SIGNATURE: &str = "euston-signature";
/// The header with the features of the node's CPU.
pub(crate) const CPU_FEATURES: &str = "euston-cpu-features";
/// The header of a request from another server, which is not forwarded again.
pub(crate) const FORWARDED: &str = "euston-forwarded";

/// Larger binaries are compiled by each node.
pub(crate) const WASM_BYTES_MAX: usize = 256 << 20;
pub(crate) const CODE_BYTES_MAX: usize = 1 << 30;
/// The longest pause within a body.
const STALL_MAX: Duration = Duration::from_secs(10);

pub(crate) fn path(key: &CodeKey) -> String {
    format!("/euston/v1/code/{}/{}", key.engine, key.wasm)
}

pub(crate) fn parse_key(engine: &str, wasm: &str) -> Option<CodeKey> {
    Some(CodeKey {
        engine: engine.parse().ok()?,
        wasm: wasm.parse().ok()?,
    })
}

/// Binds code to the binary and the engine that it was compiled for.
fn statement(key: &CodeKey, code: &blake3::Hash) -> Vec<u8> {
    format!("code {code} of {} for {}", key.wasm, key.engine).into_bytes()
}

pub(crate) fn sign(
    authority: &Authority,
    key: &CodeKey,
    code: &blake3::Hash,
) -> Result<String, String> {
    let signature = authority.sign_statement(&statement(key, code));
    signature
        .map(hex::encode)
        .map_err(|error| error.to_string())
}

/// Reads code, and checks the signature in its headers.
pub(crate) async fn read_signed<B>(
    ca_pem: String,
    key: CodeKey,
    headers: &HeaderMap,
    body: B,
) -> Result<Bytes, String>
where
    B: http_body::Body<Data = Bytes, Error: std::fmt::Display> + Unpin,
{
    let signature = headers
        .get(SIGNATURE)
        .and_then(|text| hex::decode(text).ok());
    let signature = signature.ok_or("the code has no signature")?;
    let code = read(body, CODE_BYTES_MAX).await?;
    let verify =
        move || match verify_statement(&ca_pem, &statement(&key, &blake3::hash(&code)), &signature)
        {
            true => Ok(code),
            false => Err("the cluster's CA did not sign this code".to_owned()),
        };
    let verified = tokio::task::spawn_blocking(verify).await;
    verified.map_err(|error| error.to_string())?
}

pub(crate) async fn read<B>(mut body: B, bytes_max: usize) -> Result<Bytes, String>
where
    B: http_body::Body<Data = Bytes, Error: std::fmt::Display> + Unpin,
{
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let too_large = || format!("the body is larger than {bytes_max} bytes");
    if announced > bytes_max {
        return Err(too_large());
    }
    let mut content = Vec::with_capacity(announced);
    let stalled = |_| format!("the body stalled for {STALL_MAX:?}");
    while let Some(frame) = timeout(STALL_MAX, body.frame()).await.map_err(stalled)? {
        let data = frame
            .map_err(|error| error.to_string())?
            .into_data()
            .unwrap_or_default();
        if content.len() + data.len() > bytes_max {
            return Err(too_large());
        }
        content.extend_from_slice(&data);
    }
    Ok(content.into())
}
