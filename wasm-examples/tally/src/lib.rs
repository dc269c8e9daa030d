//! Counts cookies through `wasi:keyvalue`: however many replicas there are, they have one count. Each path is a call of the
//! interfaces; `?bucket=` chooses another bucket.

use wasi::keyvalue::atomics::{self, Cas, CasError};
use wasi::keyvalue::batch;
use wasi::keyvalue::store::{self, Bucket, Error};
use wasip2::exports::cli::run::Guest as Run;
use wasip2::exports::http::incoming_handler::Guest as Serve;
use wasip2::http::types::{IncomingRequest, ResponseOutparam};
use web::{Reply, Request};

wit_bindgen::generate!({ path: "wit", generate_all });

struct Tally;

wasip2::http::proxy::export!(Tally);
wasip2::cli::command::export!(Tally);

impl Serve for Tally {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let request = Request::new(request);
        let reply = match answer(&request) {
            Ok(text) => Reply::text(200, text),
            Err(Error::NoSuchStore) => Reply::text(404, "no-such-store\n"),
            Err(Error::AccessDenied) => Reply::text(403, "access-denied\n"),
            Err(Error::Other(why)) => Reply::text(500, format!("{why}\n")),
        };
        reply.send(out);
    }
}

impl Run for Tally {
    /// `tally KEY TIMES`
    fn run() -> Result<(), ()> {
        let arguments: Vec<String> = std::env::args().collect();
        let key = arguments.get(1).map_or("cookies", String::as_str);
        let times = arguments.get(2).and_then(|t| t.parse().ok()).unwrap_or(1);
        let counted = store::open("default").and_then(|bucket| bake(&bucket, key, times));
        match &counted {
            Ok(sum) => println!("{sum}"),
            Err(error) => eprintln!("{error:?}"),
        }
        counted.map(drop).map_err(drop)
    }
}

fn answer(request: &Request) -> Result<String, Error> {
    let bucket = store::open(request.param("bucket").unwrap_or("default"))?;
    let key = request.param("key").unwrap_or("cookies");
    let number = |name| request.param(name).and_then(|n| n.parse().ok());
    Ok(match request.path.as_str() {
        // Increments the counter and returns its new value.
        "/" => format!(
            "{}\n",
            atomics::increment(&bucket, key, number("by").unwrap_or(1))?
        ),
        "/visit" => {
            let visits = atomics::increment(&bucket, key, 1)?;
            let url = web::env("BACKEND_URL").unwrap_or_default();
            let status = web::get(&url, 10_000).map_err(Error::Other)?.status;
            let name = web::env("NAME").unwrap_or_default();
            format!("{name} {visits} {status} {}\n", web::pod_name())
        }
        "/file" => std::fs::read_to_string(request.param("path").unwrap_or_default())
            .map_err(|error| Error::Other(error.to_string()))?,
        "/bake" => format!("{}\n", bake(&bucket, key, number("times").unwrap_or(1))?),
        "/get" => match bucket.get(key)? {
            Some(value) => format!("{}\n", String::from_utf8_lossy(&value)),
            None => "nothing\n".to_owned(),
        },
        "/fill" => {
            let bytes = number("bytes")
                .and_then(|n| usize::try_from(n).ok())
                .unwrap_or(0);
            bucket.set(key, &vec![b'x'; bytes])?;
            "filled\n".to_owned()
        }
        "/keys" => {
            let (mut all, mut cursor) = (String::new(), None);
            loop {
                let page = bucket.list_keys(cursor.as_deref())?;
                all.extend(page.keys.iter().flat_map(|key| [key, "\n"]));
                cursor = page.cursor;
                if cursor.is_none() {
                    break all;
                }
            }
        }
        "/shelf" => shelf(&bucket)?,
        _ => "this path is not known\n".to_owned(),
    })
}

/// Increments a number `times` times by compare-and-swap, which works for values of any type.
fn bake(bucket: &Bucket, key: &str, times: i64) -> Result<i64, Error> {
    let mut sum = 0;
    for _ in 0..times {
        let mut cas = Cas::new(bucket, key)?;
        loop {
            let text = cas.current()?.unwrap_or_else(|| b"0".to_vec());
            let number: i64 = String::from_utf8_lossy(&text).parse().unwrap_or(0);
            sum = number + 1;
            match atomics::swap(cas, sum.to_string().as_bytes()) {
                Ok(()) => break,
                Err(CasError::CasFailed(newer)) => cas = newer,
                Err(CasError::StoreError(error)) => return Err(error),
            }
        }
    }
    Ok(sum)
}

/// The batch operations.
fn shelf(bucket: &Bucket) -> Result<String, Error> {
    let pair = |key: &str, value: &str| (key.to_owned(), value.as_bytes().to_vec());
    batch::set_many(
        bucket,
        &[pair("shelf/ginger", "24"), pair("shelf/oat", "36")],
    )?;
    let keys = ["shelf/oat", "shelf/none", "shelf/ginger"].map(str::to_owned);
    let found = batch::get_many(bucket, &keys)?;
    let lines = found.into_iter().map(|found| match found {
        Some((key, value)) => format!("{key}={}\n", String::from_utf8_lossy(&value)),
        None => "nothing\n".to_owned(),
    });
    let text: String = lines.collect();
    batch::delete_many(bucket, &keys[..2])?;
    let left = (bucket.exists(&keys[0])?, bucket.exists(&keys[2])?);
    bucket.delete(&keys[2])?;
    Ok(format!("{text}{left:?}\n"))
}
