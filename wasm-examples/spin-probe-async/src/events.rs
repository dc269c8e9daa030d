//! Handlers for the cron and MQTT triggers, with the signatures of their SDKs.

use spin_sdk::wit_bindgen;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

wit_bindgen::generate!({
    runtime_path: "spin_sdk::wit_bindgen::rt",
    inline: "package euston:probe;
    world events {
        variant error { other(string) }
        record cron { timestamp: u64 }
        record mqtt { topic: string }
        export handle-cron-event: func(metadata: cron) -> result<_, error>;
        export handle-message: async func(message: list<u8>, metadata: mqtt) -> result<_, error>;
    }",
});

struct Handlers;
export!(Handlers);

impl Guest for Handlers {
    /// Takes longer than the shortest interval of a schedule.
    fn handle_cron_event(metadata: Cron) -> Result<(), Error> {
        std::thread::sleep(Duration::from_millis(1100));
        let end = SystemTime::now().duration_since(UNIX_EPOCH);
        let end = end.unwrap_or_default().as_secs();
        println!("cron ran {} {end}", metadata.timestamp);
        Ok(())
    }

    async fn handle_message(message: Vec<u8>, metadata: Mqtt) -> Result<(), Error> {
        let text = String::from_utf8(message).map_err(|error| Error::Other(error.to_string()))?;
        println!("MQTT handler got {text} on {}", metadata.topic);
        Ok(())
    }
}
