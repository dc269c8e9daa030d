//! The flags of `euston dev`.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use clap::Args;

use super::example::Example;
use crate::common::acme::AcmeArgs;
use crate::machine::api_options::ApiArgs;
use crate::machine::cloud::CloudArgs;
use crate::machine::config_flag::ConfigFile;
use crate::machine::gateway::GatewayArgs;
use crate::machine::node_images::NodeImages;
use crate::machine::node_options::PodArgs;
use crate::machine::scheduling::SchedulingArgs;
use crate::operator::encryption::EncryptionArgs;

/// The maximum number of nodes. Each has an address in 127.0.0.0/24, and all must fit on a laptop.
pub(super) const NODES_MAX: u8 = 100;

#[derive(Args, Debug, Clone)]
pub(crate) struct DevArgs {
    #[command(flatten)]
    pub(crate) config: ConfigFile,
    /// Run an example that the packages include
    #[arg(long, value_enum, value_name = "NAME")]
    pub(crate) example: Option<Example>,
    /// Apply this manifest and wait until its Deployments are available: a YAML or JSON file, a directory, a URL, or
    /// `-` for standard input; may be repeated
    #[arg(short, long = "filename", value_name = "FILE")]
    pub(crate) filename: Vec<PathBuf>,
    /// Also read the subdirectories of directories given with --filename
    #[arg(short = 'R', long)]
    pub(crate) recursive: bool,
    /// Push this .wasm file or Spin project to the cluster's registry first; may be repeated
    #[arg(long, value_name = "NAME:TAG=FILE", value_parser = image_file)]
    pub(crate) image: Vec<ImageFile>,
    /// Number of nodes: node-1 on 127.0.0.1, node-2 on 127.0.0.2, and so on
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=i64::from(NODES_MAX)))]
    pub(crate) nodes: u8,
    /// Data directory, which keeps the cluster across restarts [default: a temporary directory, removed on exit]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Port of the Kubernetes API on 127.0.0.1
    #[arg(long, default_value_t = 6443, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) api_port: u16,
    /// Port of the node API (logs, traffic between nodes), on each node's address
    #[arg(long, default_value_t = 10250, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) agent_port: u16,
    /// Wait for optimised code, as servers do, instead of starting large images with code that compiles faster
    #[arg(long, env = "EUSTON_OPTIMIZED_ONLY")]
    pub(crate) optimized_only: bool,
    #[command(flatten)]
    pub(crate) images: NodeImages,
    #[command(flatten)]
    pub(crate) pods: PodArgs,
    #[command(flatten)]
    pub(crate) gateway: GatewayArgs,
    #[command(flatten)]
    pub(crate) scheduling: SchedulingArgs,
    #[command(flatten)]
    pub(crate) acme: AcmeArgs,
    #[command(flatten)]
    pub(crate) api: ApiArgs,
    #[command(flatten)]
    pub(crate) encryption: EncryptionArgs,
    #[command(flatten)]
    pub(crate) cloud: CloudArgs,
}

impl DevArgs {
    /// The address of node 1, 2, ...
    pub(crate) fn node_address(number: u8) -> Ipv4Addr {
        Ipv4Addr::new(127, 0, 0, number)
    }
}

/// `NAME:TAG=FILE`
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ImageFile {
    pub(crate) name: String,
    pub(crate) file: PathBuf,
}

fn image_file(text: &str) -> Result<ImageFile, String> {
    let (name, file) = text
        .split_once('=')
        .filter(|(_, file)| !file.is_empty())
        .ok_or("NAME:TAG=FILE is expected, for example app:v1=target/app.wasm")?;
    name.parse::<euston_images::Reference>()
        .map_err(|e| e.to_string())?;
    Ok(ImageFile {
        name: name.to_owned(),
        file: file.into(),
    })
}
