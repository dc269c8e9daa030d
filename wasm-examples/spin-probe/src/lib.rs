//! A request for `…/OPERATION?ARGUMENT` makes one call and responds with its result. Redis messages are printed.

use spin_sdk::http::{Request, Response, send};
use spin_sdk::key_value::{Error, Store};
use spin_sdk::wit::wasi::config::store as config;
use spin_sdk::wit::wasi::keyvalue::{atomics, batch, store};
use spin_sdk::{http_component, llm, mqtt, redis_component, sqlite, variables};

#[http_component]
async fn handle(request: Request) -> Response {
    let argument = request.query();
    let text = match request.path().rsplit('/').next().unwrap_or_default() {
        "header" => format!(
            "{:?}",
            request.header(argument).and_then(|value| value.as_str())
        ),
        "env" => format!("{:?}", std::env::vars().collect::<Vec<_>>()),
        "variable" => format!("{:?}", variables::get(argument)),
        "config" => format!("{:?}", config::get(argument)),
        "store" => format!("{:?}", use_store(argument)),
        "bucket" => format!("{:?}", use_bucket(argument)),
        "sqlite" => format!("{:?}", count_visits(argument)),
        "write" => format!("{:?}", std::fs::write(argument, "changed").is_ok()),
        "llm" => format!(
            "{:?}",
            llm::infer(llm::InferencingModel::Llama2Chat, argument)
        ),
        "embed" => format!(
            "{:?}",
            llm::generate_embeddings(llm::EmbeddingModel::AllMiniLmL6V2, &[argument.into()])
        ),
        "mqtt" => format!(
            "{:?}",
            mqtt::Connection::open(argument, "", "", 30).and_then(|broker| {
                let payload = Vec::from("oat");
                broker.publish("orders/blocking", &payload, mqtt::Qos::ExactlyOnce)
            })
        ),
        "fetch" => match send::<_, Response>(Request::get(argument)).await {
            Ok(response) => format!(
                "{} {}",
                response.status(),
                String::from_utf8_lossy(response.body())
            ),
            Err(error) => format!("{error:?}"),
        },
        _ => return Response::new(404, "unknown operation"),
    };
    Response::new(200, text)
}

fn use_store(label: &str) -> Result<String, Error> {
    let store = Store::open(label)?;
    for key in ["a", "b", "c", "d"] {
        store.set(key, &[7])?;
    }
    store.delete("b")?;
    let mut keys = store.get_keys()?;
    keys.sort();
    Ok(format!(
        "{:?} {} {}",
        store.get("a")?,
        store.exists("b")?,
        keys.concat()
    ))
}

fn use_bucket(label: &str) -> Result<String, store::Error> {
    let bucket = store::open(label)?;
    let (winner, loser) = (
        atomics::Cas::new(&bucket, "n")?,
        atomics::Cas::new(&bucket, "n")?,
    );
    let swapped = [
        atomics::swap(winner, b"1").is_ok(),
        atomics::swap(loser, b"9").is_ok(),
    ];
    let sum = atomics::increment(&bucket, "n", 2)?;
    let pairs = batch::get_many(&bucket, &["n".to_owned(), "absent".to_owned()])?;
    let values: Vec<_> = pairs.into_iter().map(|(_, value)| value).collect();
    bucket.delete("n")?;
    Ok(format!("{swapped:?} {sum} {values:?}"))
}

fn count_visits(label: &str) -> Result<usize, sqlite::Error> {
    let database = sqlite::Connection::open(label)?;
    database.execute("CREATE TABLE IF NOT EXISTS visits (id INTEGER)", &[])?;
    database.execute("INSERT INTO visits VALUES (1)", &[])?;
    Ok(database.execute("SELECT * FROM visits", &[])?.rows.len())
}

#[redis_component]
fn on_message(message: Vec<u8>) -> Result<(), std::string::FromUtf8Error> {
    println!("blocking handler got {}", String::from_utf8(message)?);
    Ok(())
}
