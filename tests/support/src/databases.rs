//! PostgreSQL, MariaDB, Redis and Mosquitto servers on loopback, from the packages of tests/fetch-databases.sh.

#![allow(clippy::unwrap_used)] // here a failed unwrap is a failed test

use crate::{Identity, missing};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use std::fs::{self, File, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The password of the user `app`.
pub const PASSWORD: &str = "s3cret";
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The servers refuse to run as root.
const NOBODY: u32 = 65534;

#[derive(Clone, Copy)]
enum Kind {
    Postgres,
    Mysql,
    Redis,
    Mqtt,
}

/// A server with an empty database. It is stopped on drop.
pub struct Server {
    /// Its port on 127.0.0.1.
    pub port: u16,
    /// Its port for TLS, which differs only for Redis and Mosquitto.
    pub tls_port: u16,
    /// The CA of its certificate, which is valid for `db`, `localhost` and `127.0.0.1`.
    pub ca_pem: String,
    kind: Kind,
    process: Option<Child>,
    packages: PathBuf,
    dir: TempDir,
}

impl Server {
    /// Starts PostgreSQL, or reports that it is missing.
    pub fn postgres() -> Option<Self> {
        let server = Self::prepare(Kind::Postgres)?;
        let bin = entries(&server.packages.join("usr/lib/postgresql"))
            .next()
            .unwrap()
            .join("bin");
        server.write("password", PASSWORD);
        server.run(&mut server.command(
            bin.join("initdb"),
            "-D data -U app --pwfile=password -A scram-sha-256 -E UTF8 --no-locale --no-sync",
        ));
        let arguments = "-D data -h 127.0.0.1 -p {port} --unix_socket_directories= --fsync=off --jit=off --shared_buffers=8MB \
            --dynamic_shared_memory_type=mmap --ssl=on --ssl_cert_file={dir}/cert --ssl_key_file={dir}/key";
        Some(server.start(
            bin.join("postgres"),
            arguments,
            "ready to accept connections",
        ))
    }

    /// Starts MariaDB, or reports that it is missing.
    pub fn mysql() -> Option<Self> {
        let server = Self::prepare(Kind::Mysql)?;
        // MariaDB 11 renamed the directory and the file.
        let tables = ["mariadb/mariadb", "mysql/mysql"].map(|name| {
            server
                .packages
                .join(format!("usr/share/{name}_system_tables.sql"))
        });
        let tables = tables.iter().find(|path| path.exists()).unwrap();
        server.write(
            "bootstrap",
            &format!(
                "CREATE DATABASE mysql;\nUSE mysql;\n{}",
                fs::read_to_string(tables).unwrap()
            ),
        );
        server.write("init", &format!("CREATE DATABASE IF NOT EXISTS app CHARACTER SET utf8mb4;\nGRANT ALL ON *.* TO app IDENTIFIED BY '{PASSWORD}';\n"));
        std::os::unix::fs::symlink(tables.parent().unwrap(), server.dir.path().join("share"))
            .unwrap();
        let common = "--no-defaults --datadir={dir} --tmpdir={dir} --lc-messages-dir={dir}/share --innodb-log-file-size=4M \
            --innodb-buffer-pool-size=16M --innodb-use-native-aio=0 --innodb-flush-log-at-trx-commit=0 --debug-no-sync";
        let bootstrap = File::open(server.dir.path().join("bootstrap")).unwrap();
        server.run(
            server
                .command("usr/sbin/mariadbd", &format!("{common} --bootstrap"))
                .stdin(bootstrap),
        );
        let listen = "--bind-address=127.0.0.1 --port={port} --socket=socket --skip-name-resolve --init-file={dir}/init \
            --ssl-cert={dir}/cert --ssl-key={dir}/key";
        Some(server.start(
            "usr/sbin/mariadbd",
            &format!("{common} {listen}"),
            "ready for connections",
        ))
    }

    /// Starts Redis, or reports that it is missing.
    pub fn redis() -> Option<Self> {
        let listen = "--bind 127.0.0.1 --port {port} --tls-port {tls_port} --tls-cert-file cert --tls-key-file key --tls-auth-clients no";
        Some(Self::prepare(Kind::Redis)?.start(
            "usr/bin/redis-server",
            &format!("{listen} --requirepass {PASSWORD}"),
            "Ready to accept connections",
        ))
    }

    /// Starts Mosquitto, or reports that it is missing.
    pub fn mqtt() -> Option<Self> {
        let server = Self::prepare(Kind::Mqtt)?;
        server.write("users", &format!("app:{PASSWORD}\n"));
        server.run(&mut server.command("usr/bin/mosquitto_passwd", "-U users"));
        Some(server.start("usr/sbin/mosquitto", "-c config", " running"))
    }

    /// Runs `mosquitto_pub` or `mosquitto_sub` against Mosquitto, and returns its output.
    pub fn mosquitto(&self, tool: &str, arguments: &str) -> String {
        let arguments = format!("-h 127.0.0.1 -p {{port}} -u app -P {PASSWORD} {arguments}");
        let mut command = self.command(format!("usr/bin/mosquitto_{tool}"), &arguments);
        let output = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The URL without TLS, for a client that reaches the server at `host` and `port`.
    pub fn url(&self, host: &str, port: u16) -> String {
        match self.kind {
            Kind::Postgres => {
                format!("postgres://app:{PASSWORD}@{host}:{port}/postgres?sslmode=disable")
            }
            Kind::Mysql => format!("mysql://app:{PASSWORD}@{host}:{port}/app"),
            Kind::Redis => format!("redis://:{PASSWORD}@{host}:{port}"),
            Kind::Mqtt => format!("mqtt://app:{PASSWORD}@{host}:{port}"),
        }
    }

    /// The URL with TLS.
    pub fn tls_url(&self, host: &str, port: u16) -> String {
        let url = self.url(host, port);
        match self.kind {
            Kind::Postgres => url.replace("=disable", "=require"),
            Kind::Mysql => url + "?ssl-mode=REQUIRED",
            Kind::Redis => url.replace("redis://", "rediss://"),
            Kind::Mqtt => url.replace("mqtt://", "mqtts://"),
        }
    }

    fn prepare(kind: Kind) -> Option<Self> {
        let packages = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools/databases");
        let Ok(mut packages) = packages.canonicalize() else {
            missing("database servers; run tests/fetch-databases.sh");
            return None;
        };
        let dir = tempfile::tempdir().unwrap();
        hand_over(dir.path());
        let is_private =
            |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o001 == 0;
        // An unprivileged server cannot read a checkout in root's home directory.
        if geteuid().is_root() && packages.ancestors().any(is_private) {
            let copy = dir.path().join("packages");
            assert!(
                Command::new("cp")
                    .arg("-a")
                    .args([&packages, &copy])
                    .status()
                    .unwrap()
                    .success()
            );
            packages = copy;
        }
        let identity = Identity::new(&["db", "localhost", "127.0.0.1"]);
        let server = Self {
            port: 0,
            tls_port: 0,
            ca_pem: identity.ca,
            kind,
            process: None,
            packages,
            dir,
        };
        server.write("cert", &identity.certificate);
        server.write("key", &identity.key);
        Some(server)
    }

    fn write(&self, name: &str, content: &str) {
        let path = self.dir.path().join(name);
        fs::write(&path, content).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        hand_over(&path);
    }

    fn command(&self, program: impl AsRef<Path>, arguments: &str) -> Command {
        let expand = |word: &str| {
            word.replace("{dir}", self.dir.path().to_str().unwrap())
                .replace("{port}", &self.port.to_string())
                .replace("{tls_port}", &self.tls_port.to_string())
        };
        let libraries =
            entries(&self.packages.join("usr/lib")).chain(entries(&self.packages.join("lib")));
        let log = File::create(self.dir.path().join("log")).unwrap();
        let mut command = Command::new(self.packages.join(program));
        command
            .args(arguments.split_whitespace().map(expand))
            .current_dir(self.dir.path())
            .env_clear()
            .env("TZ", "UTC")
            .env("LD_LIBRARY_PATH", std::env::join_paths(libraries).unwrap())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        if geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    fn run(&self, command: &mut Command) {
        assert!(
            command.status().unwrap().success(),
            "{command:?}: {}",
            self.log()
        );
    }

    /// Starts the server and waits until it logs `ready`.
    fn start(mut self, program: impl AsRef<Path>, arguments: &str, ready: &str) -> Self {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
            [self.port, self.tls_port] =
                listeners.map(|listener| listener.local_addr().unwrap().port());
            match self.kind {
                Kind::Postgres | Kind::Mysql => self.tls_port = self.port,
                Kind::Redis => {}
                Kind::Mqtt => {
                    let (port, tls_port) = (self.port, self.tls_port);
                    let config = format!(
                        "password_file users\nlistener {port} 127.0.0.1\nlistener {tls_port} 127.0.0.1\ncertfile cert\nkeyfile key\n"
                    );
                    self.write("config", &config);
                }
            }
            self.process = Some(self.command(&program, arguments).spawn().unwrap());
            while self.process.as_mut().unwrap().try_wait().unwrap().is_none() {
                if self.log().contains(ready) {
                    return self;
                }
                assert!(Instant::now() < deadline, "not ready: {}", self.log());
                std::thread::sleep(Duration::from_millis(10));
            }
            self.process = None;
            // Another test may have taken the port in the meantime.
            assert!(
                self.log().contains("already in use"),
                "exited: {}",
                self.log()
            );
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            // On SIGQUIT PostgreSQL also stops its children.
            let signal = if matches!(self.kind, Kind::Postgres) {
                Signal::QUIT
            } else {
                Signal::KILL
            };
            let _ = kill_process(Pid::from_child(&process), signal);
            let _ = process.wait();
        }
    }
}

fn hand_over(path: &Path) {
    if geteuid().is_root() {
        chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
    }
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .map(|entry| entry.unwrap().path())
}
