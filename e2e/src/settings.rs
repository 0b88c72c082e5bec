//! The settings that the scripts give through the environment: programs, images, charts, and how
//! far the network reaches.

use anyhow::{Context, Result, bail};
use std::{env, path::PathBuf};

/// How this process reaches pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Addresses of pods and Services answer here.
    Direct,
    /// Only the API server does: ports are forwarded by kubectl.
    Forward,
}

/// An image, as the charts want it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// All before the tag.
    pub repository: String,
    /// The tag.
    pub tag: String,
}

impl Image {
    /// Splits `REPOSITORY:TAG`. Returns `None` if either part is missing.
    pub fn parse(text: &str) -> Option<Self> {
        let (repository, tag) = text.rsplit_once(':')?;
        if repository.is_empty() || tag.is_empty() || tag.contains('/') {
            return None;
        }
        Some(Self { repository: repository.into(), tag: tag.into() })
    }

    /// Both together.
    pub fn name(&self) -> String {
        format!("{}:{}", self.repository, self.tag)
    }
}

/// All of it.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The helm program.
    pub helm: PathBuf,
    /// The kubectl program.
    pub kubectl: PathBuf,
    /// The folder of the charts.
    pub charts: PathBuf,
    /// The folder of the samples.
    pub samples: PathBuf,
    /// Image of the nodes.
    pub node_image: Image,
    /// Image of the nodes of an older release.
    pub old_node_image: Option<Image>,
    /// Image of the operator.
    pub operator_image: Image,
    /// Image of the gateway.
    pub gateway_image: Option<Image>,
    /// Image of a node that attacks.
    pub byzantine_image: Option<Image>,
    /// The node's program, for what it does without a node.
    pub node_binary: PathBuf,
    /// The program that people type, cretoai.
    pub client_binary: PathBuf,
    /// The plugin of kubectl, kubectl-creto.
    pub plugin: PathBuf,
    /// The prometheus program.
    pub prometheus: PathBuf,
    /// The alertmanager program.
    pub alertmanager: PathBuf,
    /// The script that starts the S3 server of the tests.
    pub s3: PathBuf,
    /// The checker of clients' histories, built from `e2e/history`.
    pub history: PathBuf,
    /// How pods are reached.
    pub reach: Reach,
    /// Whether operators run with short waits and a short lease.
    pub test_timing: bool,
}

impl Settings {
    /// From the environment.
    ///
    /// # Errors
    /// A variable is missing or has no meaning.
    pub fn from_environment() -> Result<Self> {
        let text = |name: &str| env::var(name).ok().filter(|value| !value.is_empty());
        let image = |name: &str| -> Result<Option<Image>> {
            text(name)
                .map(|value| {
                    Image::parse(&value).with_context(|| {
                        format!(
                            "{name} is '{value}', which is no image with a tag; run it through \
                             make, which sets it"
                        )
                    })
                })
                .transpose()
        };
        let needed = |name: &str| {
            image(name)?.with_context(|| {
                format!(
                    "{name} is not set; run this through make demo or make e2e, which make the \
                     images"
                )
            })
        };
        let reach = match text("CRETO_REACH").as_deref() {
            None | Some("direct") => Reach::Direct,
            Some("forward") => Reach::Forward,
            Some(other) => bail!("CRETO_REACH is '{other}'; it must be direct or forward"),
        };
        let test_timing = match text("CRETO_TIMING").as_deref() {
            None | Some("production") => false,
            Some("test") => true,
            Some(other) => bail!("CRETO_TIMING is '{other}'; it must be production or test"),
        };
        let path = |name: &str, default: &str| {
            text(name).map_or_else(|| PathBuf::from(default), PathBuf::from)
        };
        Ok(Self {
            helm: path("CRETO_HELM", "helm"),
            kubectl: path("CRETO_KUBECTL", "kubectl"),
            charts: path("CRETO_CHARTS", "charts"),
            samples: path("CRETO_SAMPLES", "config/samples"),
            node_image: needed("CRETO_NODE_IMAGE")?,
            old_node_image: image("CRETO_OLD_NODE_IMAGE")?,
            operator_image: needed("CRETO_OPERATOR_IMAGE")?,
            gateway_image: image("CRETO_API_IMAGE")?,
            byzantine_image: image("CRETO_BYZANTINE_IMAGE")?,
            node_binary: path("CRETO_NODE_BINARY", "target/release/cretoai-node"),
            client_binary: path("CRETO_CLIENT_BINARY", "target/release/cretoai"),
            plugin: path("CRETO_PLUGIN", "target/release/kubectl-creto"),
            prometheus: path("CRETO_PROMETHEUS", "prometheus"),
            alertmanager: path("CRETO_ALERTMANAGER", "prometheus-alertmanager"),
            s3: path("CRETO_S3", "scripts/lib/s3-server"),
            history: path("CRETO_HISTORY", "target/history"),
            reach,
            test_timing,
        })
    }

    /// kubectl as the user types it in a shell of his own.
    pub fn kubectl_of_the_user(&self) -> String {
        match self.reach {
            Reach::Direct => "e2e/kubernetes/cluster kubectl".into(),
            Reach::Forward => "kubectl".into(),
        }
    }
}
