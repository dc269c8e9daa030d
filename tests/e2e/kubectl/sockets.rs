//! Guests that use sockets, on two nodes: a store that speaks Redis' protocol, and what connections and datagrams
//! can do. Asked with kubectl, and from outside.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::process::Stdio;
use std::time::{Duration, Instant};

use euston_tests::wait::PATIENCE;

use super::{Watching, at_hand};
use crate::cluster::{Cluster, free_port};

/// The servers are on one node and their clients on the other. `both` has a store that only its
/// other containers reach.
const PODS: &str = r#"
apiVersion: v1
kind: Pod
metadata: { name: pantry, labels: { app: pantry } }
spec:
  nodeName: node-1
  containers:
    - name: main
      image: pantry:v1
      args: [serve]
      # Ready as soon as it listens, not at the next probe.
      readinessProbe: { tcpSocket: { port: 6379 }, periodSeconds: 300 }
---
apiVersion: v1
kind: Service
metadata: { name: pantry }
spec: { type: NodePort, selector: { app: pantry }, ports: [{ port: 6379, nodePort: 31379 }] }
---
apiVersion: v1
kind: Pod
metadata: { name: servers, labels: { app: servers } }
spec:
  nodeName: node-1
  containers:
    - { name: count, image: "wires:v1", args: [count, "7000"] }
    - { name: deaf, image: "wires:v1", args: [deaf, "7001"] }
    - { name: udp, image: "wires:v1", args: [udp, "7002"] }
    - { name: caps, image: "capitals:v1", args: [serve, "7003"] }
    - { name: switch, image: "wires:v1", args: [switch, "7004"] }
---
apiVersion: v1
kind: Service
metadata: { name: servers }
spec:
  selector: { app: servers }
  ports:
    - { name: count, port: 7000 }
    - { name: deaf, port: 7001 }
    - { name: udp, port: 53, targetPort: 7002, protocol: UDP }
    - { name: caps, port: 7003 }
    - { name: switch, port: 7004 }
    - { name: caps-udp, port: 7003, protocol: UDP }
---
apiVersion: v1
kind: Service
metadata: { name: shout }
spec:
  type: NodePort
  selector: { app: servers }
  ports: [{ port: 53, targetPort: 7002, nodePort: 31380, protocol: UDP }]
---
apiVersion: v1
kind: Pod
metadata: { name: both }
spec:
  nodeName: node-2
  containers:
    - { name: store, image: "pantry:v1", args: [serve, "127.0.0.1:6379"] }
    - { name: wires, image: "wires:v1", args: [udp, "7002"] }
    - { name: caps, image: "capitals:v1", args: [serve, "7003"] }
"#;

const STEPS: &[super::steps::Step] = &[
    ("apply -f -", PODS, true, "pod/both created"),
    (
        "wait pod/pantry pod/servers pod/both --for=condition=Ready --timeout=50s",
        "",
        true,
        "pod/both condition met",
    ),
    // From the other node, through the Service.
    (
        "exec both -c store -- pantry pantry:6379 SET oat 7",
        "",
        true,
        "OK",
    ),
    (
        "exec both -c store -- pantry pantry:6379 INCR oat",
        "",
        true,
        "8",
    ),
    (
        "exec both -c store -- pantry pantry.default.svc.cluster.local:6379 GET oat",
        "",
        true,
        "8",
    ),
    (
        "exec both -c store -- pantry pantry:6380 PING",
        "",
        false,
        "refused",
    ),
    (
        "exec both -c store -- pantry nobody:6379 PING",
        "",
        false,
        "nobody",
    ),
    // On the loopback interface, which only the containers of a pod share.
    (
        "exec both -c store -- pantry localhost:6379 GET oat",
        "",
        true,
        "(nil)",
    ),
    (
        "exec both -c wires -- wires crowd 127.0.0.1:6379 3",
        "",
        true,
        "3 answered",
    ),
    // After a half-close, the client still receives the response.
    (
        "exec both -c wires -- wires tell servers:7000 3000000",
        "",
        true,
        "3000000",
    ),
    (
        "exec both -c wires -- wires crowd pantry:6379 300",
        "",
        true,
        "300 answered",
    ),
    (
        "exec both -c wires -- wires ask servers:53 hello",
        "",
        true,
        "HELLO",
    ),
    // The same with WASI 0.3.
    (
        "exec both -c caps -- capitals tell servers 7003 oven",
        "",
        true,
        "OVEN",
    ),
    (
        "exec both -c caps -- capitals send servers 7003 dough",
        "",
        true,
        "DOUGH",
    ),
    (
        "exec both -c caps -- capitals tell localhost 7003 rye",
        "",
        true,
        "RYE",
    ),
    // A guest that reaches its socket limit is refused and keeps running.
    (
        "exec both -c wires -- wires greedy",
        "",
        true,
        "refused after",
    ),
    (
        "exec both -c wires -- wires ask servers:53 still",
        "",
        true,
        "STILL",
    ),
];

#[test]
fn guests_reach_each_other_over_sockets() {
    let dns_port = free_port().to_string();
    let cluster = Cluster::start(&["--nodes", "2", "--dns-port", &dns_port]);
    cluster.push_guests(&["capitals", "pantry", "wires"]);
    let Some(kubectl) = at_hand().into_iter().next_back() else {
        return;
    };
    let (begin, rest) = STEPS.split_at(2);
    for (line, input, succeeds, prints) in begin {
        kubectl.expect(&cluster, "default", line, input, (*succeeds, prints));
    }
    // The other node learns of them shortly after they are ready.
    for (line, prints) in [
        ("exec both -c store -- pantry pantry:6379 PING", "PONG"),
        ("exec both -c wires -- wires ask servers:53 hello", "HELLO"),
    ] {
        let end = Instant::now() + PATIENCE;
        loop {
            let (_, text) = kubectl.run(&cluster, "default", line, "");
            if text.contains(prints) {
                break;
            }
            assert!(Instant::now() < end, "{line}: {text}");
        }
    }
    for (line, input, succeeds, prints) in rest {
        kubectl.expect(&cluster, "default", line, input, (*succeeds, prints));
    }
    // A peer that does not read is sent no more than the buffers hold.
    let push = "exec both -c wires -- wires push servers:7001";
    let (success, taken) = kubectl.run(&cluster, "default", push, "");
    let taken: usize = taken
        .trim()
        .parse()
        .unwrap_or_else(|_| panic!("{success}: {taken}"));
    assert!((10_000..1_000_000).contains(&taken), "{taken}");

    // From outside: node ports of both nodes, and a forwarded port.
    for address in ["127.0.0.1:31379", "127.0.0.2:31379"] {
        assert_eq!(ask(address, "GET oat"), "$1\r\n8\r\n+OK\r\n", "{address}");
    }
    for address in ["127.0.0.1", "127.0.0.2"] {
        let answer = exchange(&format!("{address}:31380"), b"hello");
        assert_eq!(answer, b"HELLO", "{address}");
        let line = "get service pantry -o jsonpath={.spec.clusterIP}";
        let (_, ip) = kubectl.run(&cluster, "default", line, "");
        let question = question("pantry.default.svc.cluster.local");
        let answer = exchange(&format!("{address}:{dns_port}"), &question);
        // The one record ends with the address.
        let found = answer.last_chunk::<4>().map(|ip| Ipv4Addr::from(*ip));
        assert_eq!(found.unwrap().to_string(), ip.trim(), "{answer:?}");
    }
    let line = "port-forward pod/pantry :6379 --address 127.0.0.1";
    let mut command = kubectl.command(&cluster, "default", line);
    command.stderr(Stdio::null());
    let forwarding = Watching::start(command);
    let said = forwarding.next(line);
    let port = said
        .split("127.0.0.1:")
        .nth(1)
        .and_then(|rest| rest.split(' ').next());
    let address = format!("127.0.0.1:{}", port.unwrap_or_else(|| panic!("{said}")));
    assert_eq!(ask(&address, "PING"), "+PONG\r\n+OK\r\n");
    forwarding.interrupt();

    // Another protocol than HTTP, through the API server's proxy and kubectl's.
    let line = "proxy --port=0 --address=127.0.0.1";
    let proxying = Watching::start(kubectl.command(&cluster, "default", line));
    let said = proxying.next(line);
    let address = said.rsplit(' ').next().unwrap();
    for target in ["pods/servers:7004", "services/servers:switch"] {
        let path = format!("/api/v1/namespaces/default/{target}/proxy/door?x=1");
        let said = switch(address, &path, "hello");
        assert!(said.starts_with("HTTP/1.1 101 "), "{target}: {said}");
        assert!(said.ends_with("\r\n\r\nHELLO"), "{target}: {said}");
        // Any method is passed on.
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let head =
            format!("OPTIONS {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(head.as_bytes()).unwrap();
        let mut said = String::new();
        stream.read_to_string(&mut said).unwrap();
        assert!(said.starts_with("HTTP/1.1 426 "), "{target}: {said}");
    }
    let log = "logs servers -c switch";
    kubectl.expect(&cluster, "default", log, "", (true, "GET /door?x=1 "));
    // Not with Ctrl-C: a shell's background jobs ignore SIGINT, and this command inherits that.
    drop(proxying);
}

/// Requests a protocol upgrade, sends `text`, and returns everything received until as many bytes
/// came back.
fn switch(address: &str, path: &str, text: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    let patience = Duration::from_secs(30);
    stream.set_read_timeout(Some(patience)).unwrap();
    let head = format!(
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: shout\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).unwrap();
    let (mut said, mut byte) = (Vec::new(), [0]);
    while !said.ends_with(b"\r\n\r\n") && stream.read(&mut byte).unwrap() > 0 {
        said.push(byte[0]);
    }
    if said.starts_with(b"HTTP/1.1 101 ") {
        stream.write_all(text.as_bytes()).unwrap();
        let mut answer = vec![0; text.len()];
        stream.read_exact(&mut answer).unwrap();
        said.extend(answer);
    }
    String::from_utf8(said).unwrap()
}

/// Sends a datagram until an answer comes.
fn exchange(address: &str, question: &[u8]) -> Vec<u8> {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.connect(address).unwrap();
    let once = Duration::from_secs(1);
    socket.set_read_timeout(Some(once)).unwrap();
    let mut answer = vec![0; 1500];
    let until = Instant::now() + PATIENCE;
    loop {
        let came = socket.send(question).and_then(|_| socket.recv(&mut answer));
        match came {
            Ok(length) => return answer[..length].to_vec(),
            Err(error) => assert!(Instant::now() < until, "{address} does not answer: {error}"),
        }
        // A closed port fails at once, so pause before the retry.
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Asks DNS for the IPv4 address of a name.
fn question(name: &str) -> Vec<u8> {
    let mut bytes = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        bytes.push(u8::try_from(label.len()).unwrap());
        bytes.extend_from_slice(label.as_bytes());
    }
    bytes.extend_from_slice(&[0, 0, 1, 0, 1]);
    bytes
}

/// Sends a request to a store, and returns all data until the connection closes.
fn ask(address: &str, question: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let all = format!("{question}\r\nQUIT\r\n");
    stream.write_all(all.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}
