//! `cretoai-node erase`: hides entries of a chain that runs without an operator.

use super::chain::{ChainArguments, address};
use anyhow::Result;
use clap::{Args, Subcommand};
use cretoai_args::text::shell_path;
use cretoai_client::{API_PORT, Server};
use cretoai_control::keys::SecretKey;
use cretoai_erasure_cli::{
    AdminKey, Components, Deployment, Endpoint, OrderArguments, PlanArguments, ServerArguments,
    StatusArguments, hide, plan, show, status,
};
use cretoai_types::Genesis;

/// The commands of `erase`.
#[derive(Debug, Subcommand)]
pub enum EraseCommand {
    /// Show what a query matches, and write a plan to hide it. The default server is this machine's.
    Plan(PlanArguments),
    /// Sign a plan, and withhold its entries from all reads. This deletes nothing.
    Hide(OnChain<OrderArguments>),
    /// Sign the undo of a plan, and serve those of its entries again that no other order hides.
    Show(OnChain<OrderArguments>),
    /// Say whether all validators, readers and the bucket have the orders.
    Status(OnChain<StatusArguments>),
}

/// A command's own arguments, and the processes of the chain.
#[derive(Debug, Args)]
pub struct OnChain<A: Args> {
    #[command(flatten)]
    arguments: A,
    #[command(flatten)]
    chain: ChainArguments,
    /// The --metrics-listen address of each history reader.
    #[arg(long = "reader", value_name = "HOST:PORT", value_delimiter = ',', value_parser = address)]
    readers: Vec<String>,
    /// State that no history reader serves the chain's bucket.
    #[arg(long, conflicts_with = "readers")]
    no_reader: bool,
    /// State that the chain has no backups. Otherwise the nodes are asked, and one that cannot tell
    /// assumes that it has some.
    #[arg(long, conflicts_with_all = ["readers", "archiver"])]
    no_bucket: bool,
    /// The --listen address of the archiver, which confirms that the bucket has an order.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    archiver: Option<String>,
    /// Accepted without effect.
    #[arg(long = "gateway", value_name = "HOST:PORT", value_delimiter = ',', hide = true)]
    gateways: Vec<String>,
}

impl<A: Args> OnChain<A> {
    /// Returns the chain for a command that needs only its validators.
    pub(super) fn of_validators(arguments: A, chain: ChainArguments) -> Self {
        let (readers, gateways, archiver) = (Vec::new(), Vec::new(), None);
        Self { arguments, chain, readers, no_reader: false, no_bucket: false, archiver, gateways }
    }
}

fn endpoints(addresses: &[String]) -> Vec<Endpoint> {
    addresses.iter().map(|it| Endpoint { name: it.clone(), address: it.clone() }).collect()
}

fn server(arguments: &ServerArguments) -> Result<Server> {
    let local = format!("http://127.0.0.1:{API_PORT}");
    arguments.server_at(arguments.server.as_ref().unwrap_or(&local))
}

impl<A: Args> Deployment for OnChain<A> {
    async fn components(&self, validators: &[&str]) -> Result<Components> {
        Ok(Components {
            nodes: endpoints(&self.chain.hosts(validators.iter().copied())?),
            readers: (self.no_reader || !self.readers.is_empty()).then(|| endpoints(&self.readers)),
            archivers: endpoints(self.archiver.as_slice()),
            has_bucket: (self.archiver.is_some() || !self.readers.is_empty() || self.no_bucket)
                .then_some(!self.no_bucket),
            backed_up: 0,
            backup_advice:
                "name a running archiver with --archiver, or make a backup and verify it \
                            with --node for each validator; without backups, pass --no-bucket"
                    .into(),
        })
    }

    async fn credentials(&self) -> Result<(Genesis, SecretKey)> {
        Ok((self.chain.genesis()?.genesis, self.chain.control_key()?))
    }

    async fn admin_key(&self) -> Result<AdminKey> {
        self.chain.admin_key().map(AdminKey::Local)
    }

    async fn server(&self, arguments: &ServerArguments) -> Result<Server> {
        server(arguments)
    }

    fn raise_command(&self) -> String {
        format!("cretoai-node protocol 3 --dir {}", shell_path(&self.chain.directory))
    }
}

pub(super) fn run(command: &EraseCommand) -> Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        match command {
            EraseCommand::Plan(arguments) => plan(arguments, server(&arguments.source)?).await,
            EraseCommand::Hide(chain) => hide(chain, &chain.arguments).await,
            EraseCommand::Show(chain) => show(chain, &chain.arguments).await,
            EraseCommand::Status(chain) => status(chain, &chain.arguments).await,
        }
    })
}
