use super::*;
use crate::limits::{MemoryAccount, MemoryAccounts};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ServerConfig, ServerConnection};

/// From `openssl x509 -req -signkey` of OpenSSL 3.0.
const VERSION_1: &str = "-----BEGIN CERTIFICATE-----
MIIBFjCBvQIUTnxaowPokCsCscrkBL5HYX6PQeowCgYIKoZIzj0EAwIwDTELMAkG
A1UEAwwCZGIwIBcNMjcwMTAzMDQxODE3WhgPMjEyNjEyMTAwNDE4MTdaMA0xCzAJ
BgNVBAMMAmRiMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEz3qLLVB4cAaELldL
x0C4lqgEWhQl43spSnF0KBYSbkKr+NE8RLi0V0rSKOf8Vu4LLk9m5mr9n7783FwN
yVFWqjAKBggqhkjOPQQDAgNIADBFAiEAq32blZYgvva6Y2P57yYcodhgrgaBiwOX
68kP90bDTNoCIAEOpiPAGLifRwZUHM8aX09ep69qtxPsDI6XOYcSBti5
-----END CERTIFICATE-----
";
const KEY: &str = "-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg7h9v6OV0QjQksCq/
Vyp0tdonlEITleUPYB8oOPcrYVihRANCAATPeostUHhwBoQuV0vHQLiWqARaFCXj
eylKcXQoFhJuQqv40TxEuLRXStIo5/xW7gsuT2bmav2fvvzcXA3JUVaq
-----END PRIVATE KEY-----
";
const OTHER_KEY: &str = "-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgNt7BjHPaMqwCDLL5
25zVlj5ygQbCNkCKAT+1G5lzdjChRANCAAR/hZrevU8nGJ/8l/6zk13C46UqyIg3
r+6YljPif7hicV3BzYOI9zT4xGi9Po4jhbwmK9Pozgebe+v3z6FFv/f3
-----END PRIVATE KEY-----
";

fn client(verify: Verification, allows_tls13: bool, identity: &str) -> Result<Session, Failure> {
    let account = || Arc::new(MemoryAccount::new(None));
    let accounts = MemoryAccounts {
        container: account(),
        node: account(),
    };
    let settings = Settings {
        verify,
        roots: VERSION_1.to_owned(),
        identity: identity.to_owned(),
        alpn: Vec::new(),
        allows_tls12: true,
        allows_tls13,
    };
    let context = Context {
        config: Arc::new(configure(settings)?),
        needs_name: true,
        memory: Arc::new(accounts.reserve(0).unwrap()),
    };
    context.connect("db".to_owned(), accounts.reserve(0).unwrap())
}

/// With a server that presents [`VERSION_1`] and signs with `key`. Returns the error's message.
fn handshake(mut client: Session, key: &str) -> Result<(), String> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    let key = provider.key_provider.load_private_key(key).unwrap();
    let own = CertifiedKey::new(certificates(VERSION_1).unwrap(), key);
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    let (mut server, mut reply) = (ServerConnection::new(Arc::new(config)).unwrap(), Vec::new());
    for _ in 0..4 {
        let progress = client.receive(&reply).map_err(|error| error.message)?;
        if !progress.is_handshaking {
            return Ok(());
        }
        server.read_tls(&mut &progress.ciphertext[..]).unwrap();
        server.process_new_packets().unwrap();
        reply.clear();
        while server.wants_write() {
            server.write_tls(&mut reply).unwrap();
        }
    }
    Err("the handshake does not end".to_owned())
}

#[test]
fn a_server_with_version_1_needs_its_key_and_cannot_be_verified() {
    for allows_tls13 in [true, false] {
        let connect = |verify, key| handshake(client(verify, allows_tls13, "").unwrap(), key);
        assert_eq!(connect(Verification::Nothing, KEY), Ok(()));
        let error = connect(Verification::Nothing, OTHER_KEY).unwrap_err();
        assert!(error.contains("BadSignature"), "{error}");
        let error = connect(Verification::ChainAndName, KEY).unwrap_err();
        assert!(error.contains("reissue it as an X.509 v3"), "{error}");
    }
}

#[test]
fn a_client_may_have_version_1_with_its_own_key() {
    let with = |key| client(Verification::Nothing, true, &format!("{VERSION_1}{key}"));
    assert!(with(KEY).is_ok());
    let error = with(OTHER_KEY).err().unwrap().message;
    assert!(error.contains("KeyMismatch"), "{error}");
}

#[test]
fn a_refused_handshake_names_the_supported_keys() {
    let mut client = client(Verification::Nothing, true, "").unwrap();
    let error = client.receive(&[21, 3, 3, 0, 2, 2, 40]).unwrap_err();
    assert!(error.message.contains("P-521"), "{}", error.message);
}
