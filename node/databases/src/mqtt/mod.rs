//! MQTT 3.1.1 publishers and subscriptions with clean sessions, on the codec of the `rumqttc` crate.

mod broker;
mod publisher;
mod session;
mod subscription;

pub use broker::Broker;
pub use publisher::Publisher;
pub(crate) use publisher::Publishers;
pub use rumqttc::QoS;
#[doc(hidden)]
pub use subscription::Received;
pub use subscription::{Filter, Message, Subscription};

use crate::Error;

/// Checks a string for the protocol, which gives its length in 16 bits.
fn check_text(what: &str, text: &str) -> Result<(), Error> {
    if text.len() > u16::MAX.into() || text.contains('\0') {
        let why = format!("the {what} is longer than 65535 bytes or contains NUL");
        return Err(Error::Parameter(why));
    }
    Ok(())
}
