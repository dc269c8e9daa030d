//! A request for `…/OPERATION?ARGUMENT` makes one call and responds with its result. Other events are printed.

mod events;

use spin_sdk::http::body::IncomingBodyExt;
use spin_sdk::http::{self, IntoResponse, Request, StatusCode};
use spin_sdk::key_value::{Error, Store};
use spin_sdk::{http_service, mqtt, redis_subscriber, variables};
use std::net::{TcpStream, UdpSocket};

#[http_service]
async fn handle(request: Request) -> impl IntoResponse {
    let argument = request.uri().query().unwrap_or_default();
    let text = match request.uri().path().rsplit('/').next().unwrap_or_default() {
        "variable" => format!("{:?}", variables::get(argument).await),
        "store" => format!("{:?}", use_store(argument).await),
        "mqtt" => format!("{:?}", publish(argument).await),
        "tcp" => format!(
            "{:?}",
            TcpStream::connect(argument)
                .map(drop)
                .map_err(|error| error.kind())
        ),
        "udp" => {
            let sent =
                UdpSocket::bind("0.0.0.0:0").and_then(|socket| socket.send_to(b"x", argument));
            format!("{:?}", sent.map_err(|error| error.kind()))
        }
        "fetch" => match http::get(argument).await {
            Ok(response) => {
                let status = response.status().as_u16();
                let body = response.into_body().bytes().await.unwrap_or_default();
                format!("{status} {}", String::from_utf8_lossy(&body))
            }
            Err(error) => format!("{error:?}"),
        },
        _ => return (StatusCode::NOT_FOUND, "unknown operation".to_owned()),
    };
    (StatusCode::OK, text)
}

async fn publish(address: &str) -> Result<(), mqtt::Error> {
    let broker = mqtt::Connection::open(address, "", "", 30).await?;
    let qos = mqtt::Qos::AtLeastOnce;
    broker.publish("orders/async", b"rye".to_vec(), qos).await
}

async fn use_store(label: &str) -> Result<String, Error> {
    let store = Store::open(label).await?;
    for key in ["a", "b", "c", "d"] {
        store.set(key, [7]).await?;
    }
    store.delete("b").await?;
    let mut keys = store.get_keys().await.collect().await?;
    keys.sort();
    Ok(format!(
        "{:?} {} {}",
        store.get("a").await?,
        store.exists("b").await?,
        keys.concat()
    ))
}

#[redis_subscriber]
async fn on_message(message: Vec<u8>) -> Result<(), std::string::FromUtf8Error> {
    println!("async handler got {}", String::from_utf8(message)?);
    Ok(())
}
