//! MQTT publishers and subscriptions, against Mosquitto and its clients.

use crate::common::{ANY, assert_fails, pod};
use euston_databases::mqtt::{Broker, Filter, QoS, Received};
use futures::future::join_all;
use test_support::databases::{PASSWORD, Server};

const LEVELS: [QoS; 3] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];

fn broker(address: &str) -> Broker {
    Broker::new(address, "app", PASSWORD, 60).unwrap()
}

#[tokio::test]
async fn concurrent_publishers_with_one_client_id_lose_no_message() {
    let Some(server) = Server::mqtt() else { return };
    let (pools, pod) = pod(&server.ca_pem);
    let address = format!("mqtts://db:{}?client_id=shop", server.tls_port);
    let publish = async |qos| {
        let publisher = pools.mqtt(broker(&address), ANY, pod.clone())?;
        publisher.publish("a".into(), b"oat".into(), qos).await
    };
    // A stored session, which collects messages until its client returns.
    server.mosquitto("sub", "-t a -q 2 -c -i reader -E");
    let qos = [QoS::AtLeastOnce, QoS::ExactlyOnce].repeat(5);
    assert_eq!(
        join_all(qos.into_iter().map(publish)).await,
        vec![Ok(()); 10]
    );
    assert_eq!(*pod.dials.lock(), 1);
    let read = server.mosquitto("sub", "-t a -q 2 -c -i reader -C 10 -W 60");
    assert_eq!(read, "oat\n".repeat(10));

    // Another replica takes the ID. The publisher may not have noticed that yet.
    server.mosquitto("pub", "-t b -q 1 -n -i shop");
    let (_, second) = (
        publish(QoS::AtLeastOnce).await,
        publish(QoS::AtLeastOnce).await,
    );
    assert_eq!((second, *pod.dials.lock()), (Ok(()), 2));
    pod.releases_all_memory().await;
}

#[tokio::test]
async fn a_subscription_acknowledges_messages_at_every_level() {
    let Some(server) = Server::mqtt() else { return };
    let ((pools, pod), broker) = (pod(""), broker(&format!("db:{}", server.port)));
    let filter = Filter::new("orders/#", 2).unwrap();
    let mut messages = pools.subscribe_mqtt(&broker, &filter).await.unwrap();
    let publisher = pools.mqtt(broker, ANY, pod).unwrap();
    for qos in LEVELS {
        // Mosquitto stops after 20 unacknowledged messages.
        for number in 0..25 {
            let (topic, payload) = (format!("orders/{number}"), vec![number; 20_000]);
            publisher
                .publish(topic.clone(), payload.clone(), qos)
                .await
                .unwrap();
            let message = messages.next().await.unwrap();
            assert!(message.topic == topic && message.payload == payload);
        }
    }
}

#[tokio::test]
async fn invalid_settings_and_refusals_name_their_cause() {
    let Some(server) = Server::mqtt() else { return };
    let ((pools, pod), address) = (pod(""), format!("tcp://db:{}", server.port));
    let publish = async |broker, topic: &str| {
        let publisher = pools.mqtt(broker, ANY, pod.clone())?;
        publisher
            .publish(topic.into(), Vec::new(), QoS::AtMostOnce)
            .await
    };
    let stranger = Broker::new(&address, "app", "wrong", 0).unwrap();
    assert_fails(publish(stranger, "a").await, "NotAuthorized");
    let untrusted = broker(&format!("ssl://db:{}", server.tls_port));
    assert_fails(publish(untrusted, "a").await, "TLS handshake");
    for topic in ["", "a/#", "a\0", &"a".repeat(65536)] {
        assert_fails(publish(broker(&address), topic).await, "Parameter");
    }
    let denied = pools.mqtt(broker("mqtts://db"), &|_, _, _| false, pod.clone());
    assert_fails(denied, "mqtts://db:8883");
    for address in ["ws://db", "mqtt://db/path", "mqtt://db?clean_session=false"] {
        assert_fails(Broker::new(address, "", "", 0), "Address");
    }
    assert_fails(Broker::new("db", "", "secret", 0), "needs a username");
    assert_fails(Filter::new("a/#/b", 0), "invalid topic filter");
}

#[tokio::test]
async fn a_subscription_skips_a_huge_message_and_gets_the_brokers_queue_before_it_ends() {
    let Some(server) = Server::mqtt() else { return };
    let ((pools, _), broker) = (pod(""), broker(&format!("db:{}", server.port)));
    let huge = tempfile::NamedTempFile::new().unwrap();
    huge.as_file().set_len(17 << 20).unwrap();
    let readable = std::os::unix::fs::PermissionsExt::from_mode(0o644);
    huge.as_file().set_permissions(readable).unwrap();
    server.mosquitto("pub", &format!("-t a -q 1 -r -f {}", huge.path().display()));
    let filter = Filter::new("a", 1).unwrap();
    let mut messages = pools.subscribe_mqtt(&broker, &filter).await.unwrap();
    server.mosquitto("pub", "-t a -q 1 -m oat --repeat 100");
    let mut next = async || messages.receive(async {}).await.unwrap();
    assert_eq!(next().await, Received::Skipped("a".into()));
    for _ in 0..100 {
        assert!(matches!(next().await, Received::Message(one) if one.payload == b"oat"));
    }
    assert_eq!(next().await, Received::End);
}
