//! `cretoai-node init`: keys, genesis and configuration of a whole chain, made on one machine
//! without an operator.
//!
//! The rule: nothing is overwritten, and a folder is complete once it holds `genesis`, which is
//! written last, or `restore.json`. The user who runs `init` holds all private keys for that
//! moment. In Kubernetes each node makes its own key instead.

mod gateway;
mod layout;

use super::{
    chain::{CONFIG_FILE, ChainArguments},
    inherit::Inherited,
    protocol,
};
use crate::config::Config;
use anyhow::{Context, bail};
use clap::{Args, ValueEnum};
use cretoai_args::text::shell_path;
pub use cretoai_control::bootstrap::GENESIS_FILE;
pub(super) use cretoai_control::bootstrap::{ADMIN_KEY, CONTROL_KEY};
use cretoai_control::files::{create_private_directory, open_private};
use cretoai_control::{
    api::encode_base64,
    bootstrap::{PendingRestore, RESTORE_FILE},
    keys::{MlDsa87, SecretKey},
};
use cretoai_types::{
    AdminPolicy, FaultModel, Genesis, GenesisMember, MAX_MEMBERS, PROTOCOL, SignedGenesis, encode,
};
use gateway::Gateway;
pub use layout::{Host, Layout, api_address, node_name};
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::fchown,
    path::{Path, PathBuf},
    str::FromStr,
    time::{SystemTime, UNIX_EPOCH},
};

/// The largest genesis, in bytes. One of 31 members has 230 KiB.
const MAX_GENESIS: u64 = 1 << 20;

/// Arguments of `init`.
#[derive(Debug, Args)]
pub struct InitArguments {
    /// The directory to make. It must be missing, or hold nothing but empty directories, such as
    /// mounted volumes.
    #[arg(value_name = "DIR")]
    pub folder: PathBuf,
    /// How many nodes: 1, or 3 to 31.
    #[arg(long, value_name = "COUNT", default_value_t = 4)]
    pub nodes: usize,
    /// The addresses of the nodes: one IP address or DNS name for each, in order, or one for all
    /// [default: 127.0.0.1]. On one host, each further node has its ports 100 higher.
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
    pub hosts: Vec<Host>,
    /// The path at which each node finds its directory at run time, such as /data in a container
    /// [default: the directory that init makes].
    #[arg(long, value_name = "PATH")]
    pub data_dir: Option<PathBuf>,
    /// The addresses or DNS names under which clients reach the gateway. Its certificate is valid
    /// for them, and for localhost [default: the host of the first node].
    #[arg(long = "gateway-host", value_name = "HOST", value_delimiter = ',')]
    #[arg(conflicts_with_all = ["anonymous", "like"])]
    pub gateway_hosts: Vec<Host>,
    /// Make no gateway. Anybody who reaches a node can then read and write, without TLS.
    #[arg(long, conflicts_with = "like")]
    pub anonymous: bool,
    /// The protocol version. Choose an older one only for auditors whose verifiers need it.
    #[arg(long, value_name = "VERSION", default_value_t = PROTOCOL)]
    #[arg(value_parser = protocol::version, conflicts_with = "restore")]
    pub protocol: u32,
    /// The faults that the chain tolerates. `crash` is for at most 3 nodes.
    #[arg(long, value_enum, default_value_t = Faults::Byzantine)]
    pub fault_model: Faults,
    /// Change nothing, and succeed, if the directory holds a complete chain of at least as many
    /// nodes already.
    #[arg(long)]
    pub if_missing: bool,
    /// The user that the nodes and the gateway run as. Their directories belong to this user, but
    /// the admin key and the clients' tokens do not [default: the user who runs this command].
    /// Needs root.
    #[arg(long, value_name = "UID:GID")]
    pub owner: Option<Owner>,
    /// Write no genesis, so that the nodes wait for `cretoai-backup restore --dir DIR`.
    #[arg(long, conflicts_with = "if_missing")]
    pub restore: bool,
    /// With --restore: the directory of the old chain. The new nodes serve only its gateway, and
    /// get the settings that its nodes share.
    #[arg(long, value_name = "DIR", requires = "restore")]
    pub like: Option<PathBuf>,
}

/// A user and a group, by number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    user: u32,
    group: u32,
}

impl FromStr for Owner {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split_once(':').and_then(|(user, group)| {
            Some(Self { user: user.parse().ok()?, group: group.parse().ok()? })
        });
        parts.ok_or_else(|| "write two numbers, such as 65532:65532".into())
    }
}

/// The fault model, as the command line spells it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Faults {
    /// Faulty nodes may do anything.
    Byzantine,
    /// Faulty nodes only stop.
    Crash,
}

impl From<Faults> for FaultModel {
    fn from(faults: Faults) -> Self {
        match faults {
            Faults::Byzantine => Self::Byzantine,
            Faults::Crash => Self::Crash,
        }
    }
}

/// What [`make`] needs to know beside the places of the nodes.
#[derive(Debug)]
pub(super) struct Plan {
    fault_model: FaultModel,
    protocol: u32,
    /// The new gateway that the nodes serve. Without it, they serve whom the layout inherits.
    gateway: Option<Gateway>,
    owner: Option<Owner>,
    /// For a restore, the genesis is only a draft, and no node gets it.
    is_restore: bool,
}

impl Plan {
    /// A new chain whose nodes serve every caller.
    pub(super) const fn open(protocol: u32) -> Self {
        Self {
            fault_model: FaultModel::Byzantine,
            protocol,
            gateway: None,
            owner: None,
            is_restore: false,
        }
    }
}

/// Makes the folder, and prints the next commands.
///
/// # Errors
/// Arguments that give no chain; a folder that is not empty; a file that cannot be written.
pub fn run(arguments: &InitArguments) -> anyhow::Result<()> {
    let folder = &arguments.folder;
    if arguments.if_missing
        && let Some(genesis) = read_genesis(folder)?
    {
        let held = genesis.genesis.members.len();
        if held < arguments.nodes {
            bail!(
                "{} holds a chain of {held} nodes, and --nodes asks for {}: init cannot add nodes \
                 to a chain; name another directory, or remove that chain if it is no longer \
                 needed",
                folder.display(),
                arguments.nodes
            );
        }
        return say(&format!(
            "{} holds chain {} of {} nodes already; nothing was changed\n",
            folder.display(),
            genesis.genesis.chain_id(),
            held
        ));
    }
    let layout =
        Layout::new(folder, arguments.nodes, &arguments.hosts, arguments.data_dir.as_deref())?;
    let has_new_gateway = !arguments.anonymous && arguments.like.is_none();
    let plan = Plan {
        fault_model: arguments.fault_model.into(),
        protocol: arguments.protocol,
        gateway: has_new_gateway.then(|| Gateway::new(&arguments.gateway_hosts, &layout)),
        owner: arguments.owner,
        is_restore: arguments.restore,
    };
    if arguments.restore {
        return prepare_restore(arguments, layout, &plan);
    }

    let genesis = make(folder, &layout, &plan)?;
    say(&next_steps(arguments, &layout, &plan, &genesis))
}

/// Makes the directory of nodes that wait for a backup, and prints the next commands.
fn prepare_restore(
    arguments: &InitArguments,
    mut layout: Layout,
    plan: &Plan,
) -> anyhow::Result<()> {
    let folder = &arguments.folder;
    let mut old_chain = "ID".to_owned();
    if let Some(directory) = &arguments.like {
        let old = ChainArguments::in_directory(directory.clone());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let inherited = runtime.block_on(Inherited::read(&old)).with_context(|| {
            format!("--like {} is not the directory of a chain", directory.display())
        })?;
        layout = layout.inheriting(inherited)?;
        old_chain = old.genesis()?.genesis.chain_id().to_string();
    }
    make(folder, &layout, plan)?;

    match &arguments.like {
        Some(directory) => eprint!("{}", layout.inherited.describe(directory)),
        None => eprintln!(
            "Without --like, the nodes have neither the gateway nor the settings of the old chain."
        ),
    }
    let gateway_steps = plan.gateway.as_ref().map(|gateway| gateway.next_steps(folder, &layout));
    say(&format!(
        "{0} holds {1} nodes that wait for a backup\n\n{2}\nThen restore it, which starts the \
         chain:\n  cretoai-backup restore latest --bucket BUCKET --chain-id {old_chain} \
         --dir {0}\n{3}",
        shell_path(folder),
        layout.nodes(),
        start_commands(&layout, arguments.anonymous),
        gateway_steps.unwrap_or_default()
    ))
}

/// Writes all files of a chain into `folder`.
pub(super) fn make(folder: &Path, layout: &Layout, plan: &Plan) -> anyhow::Result<SignedGenesis> {
    let nodes = layout.nodes();
    if nodes == 0 || nodes == 2 || nodes > MAX_MEMBERS {
        bail!("--nodes {nodes} is refused: a chain has 1 or 3 to {MAX_MEMBERS} nodes");
    }
    if plan.fault_model == FaultModel::Crash && nodes > 3 {
        bail!(
            "--fault-model crash is refused with --nodes {nodes}: it is for at most 3 nodes; write \
             byzantine"
        );
    }
    check_empty(folder)?;
    let unfinished =
        || format!("{} is incomplete; empty it and run the command again", folder.display());
    write_all(folder, layout, plan).with_context(unfinished)
}

fn write_all(folder: &Path, layout: &Layout, plan: &Plan) -> anyhow::Result<SignedGenesis> {
    // The admin key comes first. Its file is never overwritten, so one of two concurrent `init`
    // stops here.
    let admin = SecretKey::create(folder.join(ADMIN_KEY))?;
    let control = SecretKey::create(folder.join(CONTROL_KEY))?;
    let mut layout = layout.controlled_by(control.public_key().fingerprint());
    if let Some(gateway) = &plan.gateway {
        layout.inherited.gateway = Some(gateway.write(folder, plan.owner)?);
    }

    let chain_name = format!("init-{}", hex::encode(rand::random::<[u8; 8]>()));
    let mut members = Vec::new();
    for index in 0..layout.nodes() {
        let name = node_name(index);
        let home = folder.join(&name);
        // Other users of the machine could read every payload in the database.
        make_private_directory(&home)?;
        let key = SecretKey::create(home.join("keys").join(crate::identity::KEY_FILE))?;
        let proof = key.sign(&Genesis::possession_message(&chain_name, &name));
        members.push(GenesisMember { name, key: key.public_key().clone(), proof });
        layout.inherited.close(&home)?;
        write_new(&home.join(CONFIG_FILE), layout.node_toml(index)?.as_bytes())?;
    }
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .context("the clock of this machine shows a time before 1970; set it")?;
    let created_ms = u64::try_from(now.as_millis()).context("the clock of this machine is off")?;
    let admins = AdminPolicy::one(admin.public_key().clone());
    let genesis = Genesis {
        fault_model: plan.fault_model,
        protocol: plan.protocol,
        ..Genesis::new(chain_name, admins, members, created_ms)
    };
    let signed = SignedGenesis::sign(genesis, &[&admin]);
    signed.verify(&MlDsa87).context("the genesis that was just made does not verify")?;
    for index in 0..layout.nodes() {
        let config = layout.config(index)?;
        config.check_quorum(signed.genesis.quorum(), plan.fault_model)?;
        let home = folder.join(node_name(index));
        if !plan.is_restore {
            write_new(&home.join(GENESIS_FILE), &signed.encode())?;
        }
        if let Some(owner) = plan.owner {
            give(&home, owner)?;
        }
    }
    if plan.is_restore {
        let draft = encode_base64(&encode(&signed.genesis));
        let pending = PendingRestore { draft, addresses: layout.control_addresses() };
        write_new(&folder.join(RESTORE_FILE), &serde_json::to_vec_pretty(&pending)?)?;
    } else {
        write_new(&folder.join(GENESIS_FILE), &signed.encode())?;
    }
    Ok(signed)
}

/// The genesis in `folder`, if there is one. It is not verified yet.
///
/// # Errors
/// When the file cannot be read or holds no genesis.
pub fn read_genesis(folder: &Path) -> anyhow::Result<Option<SignedGenesis>> {
    let path = folder.join(GENESIS_FILE);
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("opening {}", path.display())),
    };
    let mut bytes = Vec::new();
    file.take(MAX_GENESIS + 1)
        .read_to_end(&mut bytes)
        .with_context(|| format!("reading {}", path.display()))?;
    if bytes.len() as u64 > MAX_GENESIS {
        bail!("{} has more than {MAX_GENESIS} bytes; it is not a genesis", path.display());
    }
    let signed = SignedGenesis::decode(&bytes).with_context(|| {
        format!("{} is not a genesis; put back the one that `init` made", path.display())
    })?;
    Ok(Some(signed))
}

/// The configuration of a node of a folder that `init` wrote. Its paths lead to where the
/// folder is now: it may be a copy, and the chain that it was copied from stays as it is.
///
/// # Errors
/// As [`Config::load`].
pub fn load_config(folder: &Path, index: usize) -> anyhow::Result<Config> {
    let home = std::path::absolute(folder.join(node_name(index)))
        .with_context(|| format!("finding the absolute path of {}", folder.display()))?;
    let mut config = Config::load(&home.join(CONFIG_FILE), None)?;
    let old = std::mem::replace(&mut config.node.data_dir, home.clone());
    for path in [&mut config.storage.path, &mut config.crypto.key_path] {
        if let Ok(inner) = path.strip_prefix(&old) {
            *path = home.join(inner);
        }
    }
    Ok(config)
}

/// Gives a folder, and all that is in it, to the user that the node runs as.
pub(super) fn give(path: &Path, owner: Owner) -> anyhow::Result<()> {
    if path.is_dir() {
        for entry in fs::read_dir(path).with_context(|| format!("reading {}", path.display()))? {
            give(&entry.with_context(|| format!("reading {}", path.display()))?.path(), owner)?;
        }
    }
    // The file is opened first: a caller that may only give files away cannot open those of another
    // user.
    let given = File::open(path).and_then(|file| {
        fchown(&file, Some(owner.user), Some(owner.group))?;
        file.sync_all()
    });
    given.with_context(|| {
        format!(
            "changing the owner of {} to {}:{} (--owner)",
            path.display(),
            owner.user,
            owner.group
        )
    })
}

fn check_empty(folder: &Path) -> anyhow::Result<()> {
    let reading = |path: &Path| format!("reading {}", path.display());
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error).with_context(|| reading(folder)),
    };
    for entry in entries {
        let path = entry.with_context(|| reading(folder))?.path();
        let is_empty_folder =
            path.is_dir() && fs::read_dir(&path).with_context(|| reading(&path))?.next().is_none();
        if !is_empty_folder {
            bail!(
                "{} is not empty (it holds {}), and nothing is overwritten; name a new directory, \
                 or pass --if-missing to keep an existing chain",
                folder.display(),
                path.display()
            );
        }
    }
    Ok(())
}

fn make_private_directory(path: &Path) -> anyhow::Result<()> {
    create_private_directory(path).with_context(|| format!("making {}", path.display()))
}

/// Writes a file that is not there yet, durably.
fn write_new(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    write_opened(path, bytes, |options| options.open(path))
}

/// As [`write_new`], for a file that only its owner may read.
fn write_secret(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    write_opened(path, bytes, |options| open_private(path, options))
}

fn write_opened(
    path: &Path,
    bytes: &[u8],
    open: impl FnOnce(&mut OpenOptions) -> io::Result<File>,
) -> anyhow::Result<()> {
    let write = || -> io::Result<()> {
        let mut file = open(OpenOptions::new().write(true).create_new(true))?;
        file.write_all(bytes)?;
        file.sync_all()?;
        match path.parent() {
            Some(folder) => File::open(folder)?.sync_all(),
            None => Ok(()),
        }
    };
    write().with_context(|| format!("writing {}", path.display()))
}

fn start_commands(layout: &Layout, is_anonymous: bool) -> String {
    let mut text = "Start each node where its directory is:\n".to_owned();
    for index in 0..layout.nodes() {
        let is_local = layout.host(index).is_some_and(|host| host.listen().is_loopback());
        let flag = if is_anonymous && !is_local { " --anonymous" } else { "" };
        text += &format!("  {}{flag}\n", layout.start_command(index));
    }
    text
}

fn next_steps(
    arguments: &InitArguments,
    layout: &Layout,
    plan: &Plan,
    signed: &SignedGenesis,
) -> String {
    let folder = &arguments.folder;
    let first_request = match &plan.gateway {
        Some(gateway) => gateway.next_steps(folder, layout),
        None => format!(
            "\nThen submit a payload:\n  curl -s -H 'Content-Type: application/octet-stream' \
             --data-binary hello http://{}/v1/payloads\n",
            layout.client_address(0)
        ),
    };

    let quorum = signed.genesis.quorum();
    format!(
        "{} holds a chain of {} nodes; a decision needs {} of them, and {} may be faulty\n\
         chain id  {}\n\n{}{first_request}\n\
         {} signs changes to the chain: move it away from the nodes.\n\
         {} gives access to their control ports: only the operators of the nodes should have it.\n\
         Never restore a node's directory from a copy after the node has run: its key would vote \
         twice.\n",
        folder.display(),
        quorum.n,
        quorum.q,
        quorum.f,
        signed.genesis.chain_id(),
        start_commands(layout, arguments.anonymous),
        folder.join(ADMIN_KEY).display(),
        folder.join(CONTROL_KEY).display()
    )
}

fn say(text: &str) -> anyhow::Result<()> {
    io::stdout().write_all(text.as_bytes()).context("writing the output")
}
