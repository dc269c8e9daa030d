//! Native packages and `hashlib`, beside CPython with PyPI's wheels. The cases are in tests/frameworks/python/native.

mod nightly {
    use std::fs;

    use test_support::Identity;
    use test_support::databases::Server;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use crate::clients::fetched;
    use crate::cluster::Cluster;
    use crate::frameworks::{Project, succeed};

    #[tokio::test(flavor = "multi_thread")]
    async fn native_packages_compute_what_they_do_in_cpython() {
        let python = fetched(
            "frameworks/python/native-venv/bin/python",
            "fetch-tools.sh --extended",
        );
        let (Some(mut project), Some(python), Some(server)) =
            (Project::application("python"), python, Server::postgres())
        else {
            return;
        };
        project.path.push("native");
        fs::write(project.path.join("ca.pem"), &server.ca_pem).unwrap();
        fs::write(project.path.join("other-ca.pem"), Identity::new(&["db"]).ca).unwrap();
        let [port, plain] = [server.port, decline_tls().await].map(|port| port.to_string());
        let cluster = Cluster::start(&[]);
        project.deploy(&cluster, &["--timeout=10m"]);
        let in_pod = |words: &[&str]| {
            project.stdout(&cluster, &[&["app", "run", "--", "python"], words].concat())
        };

        for group in [
            "kdf",
            "password",
            "cryptography",
            "image",
            "derived",
            "xml",
            "array",
            "postgres",
        ] {
            let count = if group == "postgres" { 5 } else { 2 };
            let words = |host| ["cases.py", group, host, &port, &plain][..count].to_vec();
            let mut native = project.command(&python);
            // libjpeg's vector code may round differently.
            let expected = succeed(native.args(words("127.0.0.1")).env("JSIMD_FORCENONE", "1"));
            assert!(expected.lines().count() > 3, "{expected}");
            assert_eq!(in_pod(&words("host.euston.internal")), expected, "{group}");
        }
        let key = "from cryptography.hazmat.primitives.asymmetric.x25519 import *; print(X25519PrivateKey.generate().private_bytes_raw())";
        assert_ne!(in_pod(&["-c", key]), in_pod(&["-c", key]));
    }

    /// Responds to PostgreSQL's `SSLRequest` as a server without TLS does. Returns its port.
    async fn decline_tls() -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                stream.read_u64().await.unwrap();
                stream.write_all(b"N").await.unwrap();
            }
        });
        port
    }
}
