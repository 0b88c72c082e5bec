//! The command line.

mod chain;
pub mod db;
pub mod dev;
mod erase;
mod inherit;
pub mod init;
mod members;
mod probe;
pub mod protocol;
mod resubmit;

use crate::{
    config::Config,
    evidence_file,
    http::{door::Door, server_state::Identification},
    identity::Identity,
    process::{cpus::half_of_processors, log_level, version::VERSION},
    reload::ConfigFile,
    run::{self, Options},
};
use anyhow::{Context, bail};
use clap::{Args, Parser, Subcommand};
use cretoai_client::{API_PORT, LARGEST_ANSWER, api::EvidenceItem};
use cretoai_control::{api::encode_base64, keys::MlDsa87};
use cretoai_serve::{logging, raise_file_limit};
use cretoai_types::{Genesis, Hash};
use cretoai_verify::decode_genesis;
use db::DbArguments;
use dev::DevArguments;
use init::InitArguments;
use protocol::ProtocolArguments;
use std::{
    io::{IsTerminal, Read, Write},
    net::{AddrParseError, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};
use tracing_subscriber::EnvFilter;

/// The most that a file to verify may have: as much as a server's answer, which may be a receipt.
const MAX_FILE: u64 = LARGEST_ANSWER as u64;

/// A validator of a Creto ledger.
#[derive(Debug, Parser)]
#[command(name = "cretoai-node", version = VERSION)]
pub struct Cli {
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands of the program.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the node until SIGTERM.
    #[command(after_help = "Examples:
  cretoai-node run --config chain/node-0/node.toml")]
    Run(RunArguments),
    /// Make the keys, genesis and configuration of a chain that runs without an operator, and the
    /// key, tokens and certificate of its gateway.
    #[command(after_help = "Examples:
  cretoai-node init --nodes 4 --host 10.0.0.1,10.0.0.2,10.0.0.3,10.0.0.4 chain")]
    Init(InitArguments),
    /// Run a whole chain on this machine in one process, to build against.
    #[command(after_help = "Examples:
  cretoai-node dev --dir chain
  cretoai-node dev --nodes 1 --port 18080")]
    Dev(DevArguments),
    /// Raise the protocol version of a running chain that has no operator. This is irreversible.
    Protocol(ProtocolArguments),
    /// List, add, remove, replace or rotate the validators of a running chain that has no operator.
    #[command(after_help = "Examples:
  cretoai-node members add node-4 --host 10.0.0.5 --dir chain
  cretoai-node members replace node-2 --key $ID --dir chain")]
    Members(members::MembersArguments),
    /// Hide entries of a running chain that has no operator, or show them again.
    #[command(after_help = "Examples:
  cretoai-node erase plan contains:hunter2 --reason secret
  cretoai-node erase hide erasure.json --dir chain")]
    Erase {
        /// The step.
        #[command(subcommand)]
        command: erase::EraseCommand,
    },
    /// After a restore, write the events that the old chain had after its last checkpoint. It can
    /// be repeated.
    #[command(after_help = "Examples:
  cretoai-node resubmit --dir chain")]
    Resubmit(resubmit::Resubmit),
    /// Exit 0 if the node on this machine is alive.
    Health(ProbeArguments),
    /// Exit 0 if the node on this machine is a caught-up validator with a quorum. Otherwise say
    /// what it waits for.
    Ready(ProbeArguments),
    /// The node's identity.
    Keys {
        /// The command for the key.
        #[command(subcommand)]
        command: KeysCommand,
    },
    /// Inspect or repair the database of a stopped node.
    Db(DbArguments),
    /// Verify evidence from a node offline. For a receipt, use `cretoai verify`.
    Verify {
        /// The kind of file to verify.
        #[command(subcommand)]
        command: VerifyCommand,
    },
    /// Print the version.
    Version,
}

/// Arguments of `run`.
#[derive(Debug, Args)]
pub struct RunArguments {
    /// The node.toml.
    #[arg(long, value_name = "FILE", default_value = "/etc/cretoai/node.toml")]
    pub config: PathBuf,
    /// Follow the chain of the genesis file although that does not name this node. The chain makes
    /// it a validator later.
    #[arg(long)]
    pub learner: bool,
    /// The address for clients [default: port 8080 on the address of network.listen_addr].
    #[arg(long, value_name = "ADDRESS", env = "CRETO_API_LISTEN")]
    pub api_listen: Option<SocketAddr>,
    /// Start although the node has no gateway and other machines can reach its address for clients.
    /// Anybody there can then read and write, without TLS.
    // The gateway's variable has another name, so that a shared environment opens only the nodes.
    #[arg(long, env = "CRETO_NODE_ANONYMOUS")]
    pub anonymous: bool,
    /// Another host name under which clients may reach a node that listens at a loopback address,
    /// such as that of a proxy on the same machine.
    #[arg(
        long = "allowed-host",
        value_name = "NAME",
        env = "CRETO_ALLOWED_HOSTS",
        value_delimiter = ','
    )]
    pub allowed_hosts: Vec<String>,
    /// The pod's name, which takes precedence over node.id.
    #[arg(long, env = "POD_NAME", hide = true)]
    pub pod_name: Option<String>,
    /// The pod's UID.
    #[arg(long, env = "POD_UID", hide = true, default_value = "")]
    pub pod_uid: String,
    /// The UID of the CretoCluster that this node belongs to.
    #[arg(long, env = "CRETO_CLUSTER_UID", default_value = "", help_heading = "Control port")]
    pub cluster_uid: String,
    /// The fingerprint (64 hexadecimal digits) of the control key, the only one that the control
    /// port admits [default: network.control_key].
    #[arg(long, env = "CRETO_CONTROL_KEY", value_parser = parse_fingerprint)]
    #[arg(help_heading = "Control port")]
    pub control_key: Option<Hash>,
    /// How many milliseconds a stopping node keeps serving. It reports that it is not ready during
    /// that time, so that clients go elsewhere first.
    #[arg(
        long,
        value_name = "MILLISECONDS",
        env = "CRETO_STOP_GRACE_MS",
        default_value_t = 3_000,
        value_parser = clap::value_parser!(u64).range(0..=20_000)
    )]
    pub stop_grace_ms: u64,
    /// The file of the projected ServiceAccount token that attestation hands out.
    #[arg(long, env = "CRETO_TOKEN_PATH", help_heading = "Control port")]
    pub token_path: Option<PathBuf>,
    /// The interval at which the configuration file is checked for changes.
    #[arg(long, env = "CRETO_RELOAD_INTERVAL_MS", value_name = "MS", default_value_t = 5000,
        value_parser = clap::value_parser!(u64).range(10..=3_600_000))]
    reload_interval_ms: u64,
}

/// Arguments of `health` and `ready`.
#[derive(Debug, Args)]
pub struct ProbeArguments {
    /// The node's metrics port.
    #[arg(
        long,
        value_name = "ADDRESS",
        default_value = "127.0.0.1:9090",
        value_parser = socket_address
    )]
    pub address: SocketAddr,
}

/// Reads an address. Kubernetes writes the address of a Service into a pod's arguments without
/// brackets, even an IPv6 address.
fn socket_address(text: &str) -> Result<SocketAddr, AddrParseError> {
    let bracketed = || {
        let (host, port) = text.rsplit_once(':')?;
        format!("[{host}]:{port}").parse().ok()
    };
    text.parse().or_else(|error| bracketed().ok_or(error))
}

/// The commands of `keys`.
#[derive(Debug, Subcommand)]
pub enum KeysCommand {
    /// Print the public key and its fingerprint. The private key is never printed.
    Show {
        /// The node.toml.
        #[arg(long, value_name = "FILE", default_value = "/etc/cretoai/node.toml")]
        config: PathBuf,
    },
    /// Print the entry of spec.members.external that adds this node to a CretoCluster. Creates
    /// the node's key if there is none yet.
    Prove {
        /// The node.toml.
        #[arg(long, value_name = "FILE", default_value = "/etc/cretoai/node.toml")]
        config: PathBuf,
        /// The chain: namespace and name of the CretoCluster.
        #[arg(long, value_name = "NAMESPACE/NAME")]
        chain: String,
    },
}

/// The kinds of files that `verify` knows.
#[derive(Debug, Subcommand)]
pub enum VerifyCommand {
    /// Verify a file from GET /v1/evidence/{number}, and print the offence that it proves.
    Evidence {
        /// The file.
        file: PathBuf,
        /// The chain's genesis, which must name the accused's key.
        #[arg(long, value_name = "FILE", required_unless_present = "key")]
        genesis: Option<PathBuf>,
        /// For a key that is newer than the genesis: the accused's `keyFingerprint` in the status
        /// of a quorum.
        #[arg(long, value_name = "FINGERPRINT", conflicts_with = "genesis")]
        key: Option<Hash>,
    },
}

fn parse_fingerprint(text: &str) -> Result<Hash, String> {
    text.parse()
        .map_err(|_| "write the fingerprint of the control key, 64 hexadecimal digits".to_owned())
}

/// Runs the command line.
///
/// # Errors
/// The failure, in a sentence for people.
pub fn main() -> anyhow::Result<()> {
    match cretoai_args::parse::<Cli>(&cretoai_args::programs::NODE, |_, _| false).command {
        Command::Run(arguments) => run(arguments),
        Command::Init(arguments) => init::run(&arguments),
        Command::Dev(arguments) => {
            log("warn")?;
            raise_file_limit()?;
            dev::run(&arguments)
        }
        Command::Protocol(arguments) => protocol::run(&arguments),
        Command::Members(arguments) => members::run(&arguments),
        Command::Resubmit(arguments) => resubmit::run(arguments),
        Command::Erase { command } => erase::run(&command),
        Command::Health(arguments) => probe(arguments.address, "/health"),
        Command::Ready(arguments) => probe(arguments.address, "/ready"),
        Command::Keys { command: KeysCommand::Show { config } } => show_key(&config),
        Command::Keys { command: KeysCommand::Prove { config, chain } } => {
            prove_key(&config, &chain)
        }
        Command::Verify { command: VerifyCommand::Evidence { file, genesis, key } } => {
            verify_evidence(&file, genesis.as_deref(), key)
        }
        Command::Db(arguments) => {
            log("warn")?;
            raise_file_limit()?;
            keep_files_private();
            db::run(&arguments)
        }
        Command::Version => print(&format!("cretoai-node {VERSION}\n")),
    }
}

/// Closes the files of the database to other users. RocksDB takes their mode only from the umask.
fn keep_files_private() {
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
}

fn run(arguments: RunArguments) -> anyhow::Result<()> {
    let (config, mut file) = ConfigFile::open(arguments.config, arguments.pod_name)?;
    file.interval = Duration::from_millis(arguments.reload_interval_ms);
    log(&config.node.log_level)?;
    raise_file_limit()?;
    keep_files_private();
    let control = arguments.control_key.or(config.network.control_key);
    let default_listen = SocketAddr::new(config.network.listen_addr.ip(), API_PORT);
    let api_listen = arguments.api_listen.unwrap_or(default_listen);
    // The operator tells the nodes of a CretoCluster whom they serve before they get a genesis.
    let has_operator = !arguments.cluster_uid.is_empty();
    if !arguments.anonymous && !has_operator {
        Door::open(&config.node.data_dir)?.check_exposure(api_listen)?;
    }

    // In a folder that `init` made, the genesis file replaces the operator's.
    let genesis = init::read_genesis(&config.node.data_dir)?;
    let options = Options {
        stop_grace: Duration::from_millis(arguments.stop_grace_ms),
        api_listen,
        allowed_hosts: arguments.allowed_hosts,
        identification: Identification {
            name: config.node.id.clone(),
            pod_uid: arguments.pod_uid,
            cluster_uid: arguments.cluster_uid,
            control,
            token_path: arguments.token_path.filter(|path| !path.as_os_str().is_empty()),
        },
        genesis,
        learner: arguments.learner,
        file: Some(file),
    };
    let runtime = cretoai_serve::threads::runtime()
        .worker_threads(half_of_processors())
        .build()
        .context("starting the runtime")?;
    let ended = runtime.block_on(run::run::<crate::runtime::NodeRuntime>(config, options));
    run::shut_down(runtime);
    ended
}

/// Logs to standard error: at the levels of RUST_LOG, or else from `level` on.
fn log(level: &str) -> anyhow::Result<()> {
    let chosen = std::env::var(EnvFilter::DEFAULT_ENV).ok().filter(|filter| !filter.is_empty());
    let filter = match &chosen {
        Some(filter) => EnvFilter::try_new(filter).with_context(|| format!("RUST_LOG={filter}"))?,
        None => log_level::from(level),
    };
    let log = logging::start().context("starting the thread of the log")?;
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(std::io::stderr().is_terminal())
        .with_writer(log)
        .with_filter_reloading();
    if chosen.is_none() {
        log_level::follow(subscriber.reload_handle());
    }
    subscriber.init();
    Ok(())
}

fn show_key(config: &Path) -> anyhow::Result<()> {
    let pod_name = std::env::var("POD_NAME").ok();
    let config = Config::load(config, pod_name.as_deref())?;
    let identity = Identity::read(&config.crypto.key_path)?;
    let key = identity.key.public_key();
    print(&format!(
        "name         {}\nalgorithm    ML-DSA-87\nfingerprint  {}\npublic key   {}\n",
        config.node.id,
        key.fingerprint(),
        encode_base64(key.as_bytes())
    ))
}

fn prove_key(config: &Path, chain: &str) -> anyhow::Result<()> {
    let config = Config::load(config, None)?;
    let (name, folder) = (&config.node.id, &config.crypto.key_path);
    // A running node may be making its next key, which `open` would disturb.
    let identity = Identity::read(folder).or_else(|_| Identity::open(folder))?;
    let proof = identity.key.sign(&Genesis::possession_message(chain, name));
    print(&format!(
        "- name: {name}\n  publicKey: {}\n  proof: {}\n",
        encode_base64(identity.key.public_key().as_bytes()),
        encode_base64(proof.as_bytes())
    ))
}

/// Reads a file of at most [`MAX_FILE`] bytes.
fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).with_context(|| format!("opening {}", path.display()))?;
    file.take(MAX_FILE + 1)
        .read_to_end(&mut bytes)
        .with_context(|| format!("reading {}", path.display()))?;
    if bytes.len() as u64 > MAX_FILE {
        bail!(
            "{} has more than {MAX_FILE} bytes; no evidence, receipt or genesis is that large",
            path.display()
        );
    }
    Ok(bytes)
}

fn verify_evidence(file: &Path, genesis: Option<&Path>, key: Option<Hash>) -> anyhow::Result<()> {
    let what = || format!("{} is not the JSON of GET /v1/evidence/{{number}}", file.display());
    let text = crate::text_file::decode(&read(file)?).with_context(what)?;
    let item: EvidenceItem = serde_json::from_str(&text).with_context(what)?;
    let proven = evidence_file::verify(&item, &MlDsa87)?;
    let told = if let Some(path) = genesis {
        let genesis = decode_genesis(&read(path)?).map_err(|error| error.of(path))?;
        proven.check_genesis(&genesis, &MlDsa87)?;
        "the genesis names this key for this validator\n"
    } else {
        let signer = proven.key.fingerprint();
        anyhow::ensure!(
            key == Some(signer),
            "the key {signer} signed the objects, not that of --key: this proves nothing"
        );
        "this key is that of --key; the validator's name comes only from the file\n"
    };
    print(&format!("{}{told}", proven.told()))
}

/// Exit 0 if the metrics port answers 200.
fn probe(address: SocketAddr, path: &str) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (status, sentence) = runtime.block_on(probe::get(address, path)).with_context(|| {
        format!(
            "no response from {address}{path}; is the node running there? --address names its \
             metrics port"
        )
    })?;
    match status {
        200 => print(&format!("{sentence}\n")),
        _ => bail!("{sentence}"),
    }
}

fn print(text: &str) -> anyhow::Result<()> {
    std::io::stdout().write_all(text.as_bytes()).context("writing the output")
}

#[cfg(test)]
mod tests {
    use super::socket_address;

    #[test]
    fn the_address_of_a_service_needs_no_brackets() {
        let read = |text| socket_address(text).map(|address| address.to_string()).ok();
        for (text, address) in [
            ("10.0.0.7:9090", Some("10.0.0.7:9090")),
            ("[fd00::7]:9090", Some("[fd00::7]:9090")),
            ("fd00::7:9090", Some("[fd00::7]:9090")),
            ("localhost:9090", None),
        ] {
            assert_eq!(read(text).as_deref(), address, "{text}");
        }
    }
}
