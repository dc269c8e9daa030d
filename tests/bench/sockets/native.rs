//! The peers: a server's native build with one thread, and nginx as a proxy before it.

use std::net::SocketAddr;
use std::path::Path;

use euston_tests::process::Process;
use tokio::process::Command;

use crate::cluster::free_port;
use crate::load::get_once;
use crate::servers::until;

/// Dropping it kills the process.
pub(super) struct Peer {
    pub(super) process: Process,
    pub(super) address: SocketAddr,
}

impl Peer {
    pub(super) async fn server(program: &Path, scratch: &Path) -> anyhow::Result<Self> {
        let (mut command, port) = (Command::new(program), free_port()?);
        command.env_clear().env("PORT", port.to_string());
        command.envs([("GOMAXPROCS", "1"), ("TOKIO_WORKER_THREADS", "1")]);
        Self::start(command, "the native server", port, scratch).await
    }

    /// One process without an access log, which keeps its connections to `upstream`.
    pub(super) async fn nginx(
        program: &Path,
        upstream: SocketAddr,
        scratch: &Path,
    ) -> anyhow::Result<Self> {
        let port = free_port()?;
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let temporary = temporary
            .map(|name| format!("{name}_temp_path nginx-temp;"))
            .concat();
        let config = format!(
            "daemon off; master_process off; pid nginx-{port}.pid; error_log stderr; events {{}}
            http {{
                access_log off; keepalive_requests 1000000000; {temporary}
                upstream native {{ server {upstream}; keepalive 64; keepalive_requests 1000000000; }}
                server {{
                    listen 127.0.0.1:{port};
                    location / {{ proxy_pass http://native; proxy_http_version 1.1; proxy_set_header Connection ''; }}
                }}
            }}"
        );
        let file = scratch.join(format!("nginx-{port}.conf"));
        std::fs::write(&file, config)?;
        let mut command = Command::new(program);
        command.arg("-p").arg(scratch).arg("-c").arg(file);
        Self::start(command, "nginx", port, scratch).await
    }

    async fn start(
        command: Command,
        name: &str,
        port: u16,
        scratch: &Path,
    ) -> anyhow::Result<Self> {
        let mut process = Process::start(command, name, &scratch.join(format!("{port}.log")))?;
        let address = ([127, 0, 0, 1], port).into();
        until(name, async || {
            process.still_runs()?;
            Ok(get_once(address, "/").await.is_ok())
        })
        .await?;
        Ok(Self { process, address })
    }
}
