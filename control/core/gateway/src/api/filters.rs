//! Translates filters. Each error says what is wrong.

use http::uri::PathAndQuery;
use http::{HeaderName, HeaderValue, StatusCode};

use super::types::{CorsSpec, FilterSpec, HeaderModifier, Location, MirrorSpec, Typed};
use crate::model::{Cors, Filter, HeaderChanges, PathChange, Redirect, is_framing_header};

/// Any filter but a mirror, which needs a Service.
pub(super) fn translate(spec: &FilterSpec) -> Result<Filter, String> {
    let filter = match &*spec.r#type {
        "RequestHeaderModifier" => (spec.request_header_modifier.as_deref())
            .map(|one| headers(one).map(Filter::RequestHeaders)),
        "ResponseHeaderModifier" => (spec.response_header_modifier.as_deref())
            .map(|one| headers(one).map(Filter::ResponseHeaders)),
        "RequestRedirect" => spec.request_redirect.as_deref().map(redirect),
        "URLRewrite" => spec.url_rewrite.as_deref().map(rewrite),
        "CORS" => spec.cors.as_deref().map(cors),
        other => return Err(format!("the filter {other} is not supported")),
    };
    filter.unwrap_or_else(|| Err(format!("the filter {} lacks its settings", spec.r#type)))
}

fn headers(spec: &HeaderModifier) -> Result<HeaderChanges, String> {
    let name = |text: &str| {
        let name = HeaderName::try_from(text).ok();
        let name = name.filter(|name| !is_framing_header(name) && name != http::header::HOST);
        name.ok_or_else(|| format!("the header {text:?} cannot be changed"))
    };
    let pair = |one: &Typed| {
        let value = HeaderValue::try_from(one.value.as_deref().unwrap_or_default());
        let value = value.map_err(|_| format!("the value of the header {:?} is invalid", one.name));
        Ok((name(&one.name)?, value?))
    };
    Ok(HeaderChanges {
        set: spec.set.iter().map(pair).collect::<Result<_, String>>()?,
        add: spec.add.iter().map(pair).collect::<Result<_, String>>()?,
        remove: spec
            .remove
            .iter()
            .map(|one| name(one))
            .collect::<Result<_, _>>()?,
    })
}

fn path(spec: &Location) -> Result<Option<PathChange>, String> {
    let Some(path) = &spec.path else {
        return Ok(None);
    };
    let checked = |text: &String| {
        let is_path = PathAndQuery::try_from(&**text).is_ok_and(|parsed| parsed.path() == text);
        match text.is_empty() || (text.starts_with('/') && is_path) {
            true => Ok(text.clone()),
            false => Err(format!("{text:?} is not a path")),
        }
    };
    match (
        &*path.r#type,
        &path.replace_full_path,
        &path.replace_prefix_match,
    ) {
        ("ReplaceFullPath", Some(text), _) => Ok(Some(PathChange::Full(checked(text)?))),
        ("ReplacePrefixMatch", _, Some(text)) => Ok(Some(PathChange::Prefix(checked(text)?))),
        (other, ..) => Err(format!("the path modifier {other} lacks its value")),
    }
}

fn host(spec: &Location) -> Result<Option<http::uri::Authority>, String> {
    let parse = |text: &String| text.parse().map_err(|_| format!("{text:?} is not a host"));
    spec.hostname.as_ref().map(parse).transpose()
}

fn rewrite(spec: &Location) -> Result<Filter, String> {
    let (host, path) = (host(spec)?, path(spec)?);
    Ok(Filter::Rewrite { host, path })
}

fn redirect(spec: &Location) -> Result<Filter, String> {
    let status = u16::try_from(spec.status_code.unwrap_or(302)).ok();
    let status = status.and_then(|code| StatusCode::from_u16(code).ok());
    let port = spec.port.map(u16::try_from).transpose();
    Ok(Filter::Redirect(Redirect {
        status: status
            .filter(StatusCode::is_redirection)
            .ok_or("the status is not a redirect")?,
        tls: spec.scheme.as_ref().map(|scheme| scheme == "https"),
        host: host(spec)?.map(|host| host.to_string()),
        port: port.map_err(|_| "the port is invalid")?,
        path: path(spec)?,
    }))
}

fn cors(spec: &CorsSpec) -> Result<Filter, String> {
    Ok(Filter::Cors(Box::new(Cors {
        origins: spec.allow_origins.clone(),
        credentials: spec.allow_credentials,
        methods: spec.allow_methods.clone(),
        headers: spec.allow_headers.clone(),
        exposed_headers: spec.expose_headers.clone(),
        max_age_seconds: u32::try_from(spec.max_age.unwrap_or(5))
            .map_err(|_| "maxAge is invalid")?,
    })))
}

/// The numerator and denominator of a mirror's share.
pub(super) fn fraction(spec: &MirrorSpec) -> Result<(u32, u32), String> {
    let (part, whole) = match (&spec.fraction, spec.percent) {
        (Some(_), Some(_)) => return Err("a mirror has either a percentage or a fraction".into()),
        (Some(fraction), None) => (fraction.numerator, fraction.denominator.unwrap_or(100)),
        (None, percent) => (percent.unwrap_or(100), 100),
    };
    match (u32::try_from(part), u32::try_from(whole)) {
        (Ok(part), Ok(whole)) if part <= whole && whole > 0 => Ok((part, whole)),
        _ => Err("a mirror's share must be from 0 to 1".into()),
    }
}
