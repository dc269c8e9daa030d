//! `fermyon:spin/mqtt` 2 and `spin:mqtt` 3, and the MQTT types that the node itself uses.

pub use euston_databases::mqtt::{Broker, Filter, Message, Subscription};

use super::bindings::{Outcome, convert_enum, outcome};
use super::caller::{Caller, get, insert, remove, with_guest};
use crate::host::HasGuest;
use crate::state::Guest;
use bindings::fermyon::spin::mqtt as v2;
use bindings::spin::mqtt::mqtt as v3;
use euston_databases::Error;
use euston_databases::mqtt::{Publisher, QoS};
use wasmtime::component::{Accessor, Linker, Resource};

mod bindings {
    wasmtime::component::bindgen!({
        path: "../wit/mqtt.wit",
        imports: { default: async | trappable },
        with: { "fermyon:spin/mqtt.connection": MqttConnection, "spin:mqtt/mqtt.connection": MqttConnection },
    });

    pub type MqttConnection = std::sync::Arc<euston_databases::mqtt::Publisher>;
}

type Handle = Resource<bindings::MqttConnection>;

#[inline]
pub(crate) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    v2::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    v3::add_to_linker::<_, HasGuest>(linker, |guest| guest)
}

macro_rules! conversions {
    ($($version:ident)*) => {$(
        convert_enum!(Error => $version::Error, units [TooManyConnections]
            Source::Address(_) => Self::InvalidAddress,
            error @ (Source::Denied(_) | Source::Connection(_)) => Self::ConnectionFailed(error.to_string()),
            other => Self::Other(other.to_string()),
        );
        convert_enum!($version::Qos => QoS, units [AtMostOnce AtLeastOnce ExactlyOnce]);
        impl $version::Host for Guest {}
    )*};
}
conversions!(v2 v3);

fn open(
    guest: &mut Guest,
    address: &str,
    broker: Result<Broker, Error>,
) -> Result<Publisher, Error> {
    let caller = Caller::of(guest);
    let databases = caller.databases()?;
    let pools = &databases.pools.0;
    match pools.mqtt(broker?, &*databases.allow, caller.limits.clone()) {
        // Spin's conformance tests compare this text.
        Err(Error::Denied(_)) => Err(Error::Connection(format!(
            "address {address} is not permitted"
        ))),
        opened => opened,
    }
}

impl v2::HostConnection for Guest {
    async fn open(
        &mut self,
        address: String,
        username: String,
        password: String,
        keep_alive: u64,
    ) -> Outcome<Handle, v2::Error> {
        let opened = open(
            self,
            &address,
            Broker::new(&address, &username, &password, keep_alive),
        );
        insert(self, opened)
    }

    async fn publish(
        &mut self,
        handle: Handle,
        topic: String,
        payload: Vec<u8>,
        qos: v2::Qos,
    ) -> Outcome<(), v2::Error> {
        let publisher = self.table.get(&handle)?;
        outcome(publisher.publish(topic, payload, qos.into()).await)
    }

    async fn drop(&mut self, handle: Handle) -> wasmtime::Result<()> {
        remove(self, handle)
    }
}

impl<T> v3::HostConnectionWithStore<T> for HasGuest {
    async fn open(
        store: &Accessor<T, Self>,
        address: String,
        username: String,
        password: String,
        keep_alive: u64,
    ) -> Outcome<Handle, v3::Error> {
        with_guest(store, |guest| {
            let opened = open(
                guest,
                &address,
                Broker::new(&address, &username, &password, keep_alive),
            );
            insert(guest, opened)
        })
    }

    async fn publish(
        store: &Accessor<T, Self>,
        handle: Handle,
        topic: String,
        payload: Vec<u8>,
        qos: v3::Qos,
    ) -> Outcome<(), v3::Error> {
        let publisher = get(store, &handle)?;
        outcome(publisher.publish(topic, payload, qos.into()).await)
    }
}

impl v3::HostConnection for Guest {
    async fn drop(&mut self, handle: Handle) -> wasmtime::Result<()> {
        remove(self, handle)
    }
}
