//! The flags that say where the server is and how to authenticate to it.

use crate::{LARGEST_FILE, read, settings::Settings};
use anyhow::{Context, Result, bail, ensure};
use cretoai_args::encoding::decode_text;
use cretoai_client::{Client, Credentials, Identity, Options, Proxies};
use std::{
    ffi::{OsStr, OsString},
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

/// The most bytes of a token file.
const LARGEST_TOKEN: u64 = 64 << 10;

// Paths are `OsString`s, because clap rejects an empty `PathBuf`: an empty variable means unset.
#[derive(clap::Args)]
pub(crate) struct Flags {
    /// URL of a gateway, node or Service, with any path prefix; several are tried in turn. The
    /// default is the server in config.toml, or http://127.0.0.1:8080. HTTPS_PROXY, HTTP_PROXY and
    /// NO_PROXY apply.
    #[arg(long, short, global = true, env = "CRETO_SERVER", hide_env_values = true)]
    #[arg(value_delimiter = ',')]
    server: Vec<String>,
    /// The bearer token for a gateway.
    #[arg(long, global = true, env = "CRETO_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// A file with the bearer token. It is read for every request, so the token can be renewed.
    #[arg(long, global = true, env = "CRETO_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<OsString>,
    /// PEM certificates of the trusted CAs, or a self-signed server certificate. They replace the
    /// system's CAs.
    #[arg(long, global = true, env = "CRETO_CA", value_name = "FILE")]
    ca: Option<OsString>,
    /// A PEM client certificate, for mTLS.
    #[arg(long, global = true, env = "CRETO_CERT", value_name = "FILE")]
    cert: Option<OsString>,
    /// The client certificate's PEM private key. The default is the file of --cert.
    #[arg(long, global = true, env = "CRETO_CERT_KEY", value_name = "FILE")]
    cert_key: Option<OsString>,
    /// Sends the token to another host over plain HTTP, as within a service mesh that encrypts.
    #[arg(long, global = true, env = "CRETO_ALLOW_HTTP", value_parser = cretoai_args::switch::parse)]
    allow_http: bool,
    /// Reads from a server that cannot prove that it is current, such as during an outage. The
    /// result may lack new events, and show entries that were hidden since.
    #[arg(long, global = true)]
    pub(crate) stale: bool,
}

fn path(value: Option<&OsString>) -> Option<&Path> {
    value.filter(|value| !value.is_empty()).map(Path::new)
}

fn is_from_variable(name: &str, value: impl AsRef<OsStr>) -> bool {
    std::env::var_os(name).is_some_and(|set| set == value.as_ref())
}

impl Flags {
    /// The client that the flags, the environment and the config.toml in `home` describe.
    pub(crate) fn client(&self, home: Option<&Path>) -> Result<Client> {
        let settings = home.map(|home| Settings::read(&home.join("config.toml")));
        let settings = settings.transpose()?.unwrap_or_default();
        let token = self.token.as_deref().filter(|token| !token.trim().is_empty());
        // A token wins over a token file, except that a flag wins over a variable.
        let token_file = path(self.token_file.as_ref()).filter(|file| {
            token.is_none_or(|token| {
                is_from_variable("CRETO_TOKEN", token)
                    && !is_from_variable("CRETO_TOKEN_FILE", file)
            })
        });
        let (servers, token) = settings.complete(&self.server, token);
        let ca = path(self.ca.as_ref()).map(|file| read(file, LARGEST_FILE)).transpose()?;
        let mut options = Options::new(Credentials { token, authorities: ca })
            .proxies(Proxies::from_env())
            .allow_http(self.allow_http)
            .stale(self.stale);
        if let Some(identity) = self.identity()? {
            options = options.identity(identity);
        }
        if let Some(file) = token_file {
            let file = TokenFile::open(file)?;
            options = options.token_source(move || std::future::ready(Ok(file.current())));
        }
        Ok(Client::with_options(&servers, &options)?)
    }

    fn identity(&self) -> Result<Option<Identity>> {
        let key = path(self.cert_key.as_ref());
        let Some(cert) = path(self.cert.as_ref()) else {
            ensure!(key.is_none(), "--cert-key needs --cert");
            return Ok(None);
        };
        let chain = read(cert, LARGEST_FILE)?;
        let key = key.map(|key| read(key, LARGEST_FILE)).transpose()?;
        let identity = Identity::from_pem(&chain, key.as_ref().unwrap_or(&chain));
        Ok(Some(identity.context("--cert and --cert-key")?))
    }
}

/// A token that another program renews.
struct TokenFile {
    path: PathBuf,
    last: Mutex<String>,
}

impl TokenFile {
    fn open(path: &Path) -> Result<Self> {
        Ok(Self { path: path.to_owned(), last: Mutex::new(read_token(path)?) })
    }

    /// The token in the file, or the last one while it is being replaced. A pipe is read once.
    fn current(&self) -> String {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if self.path.is_file()
            && let Ok(token) = read_token(&self.path)
        {
            *last = token;
        }
        last.clone()
    }
}

fn read_token(path: &Path) -> Result<String> {
    let bytes = read(path, LARGEST_TOKEN)?;
    match decode_text(&bytes).ok().as_deref().map(str::trim) {
        Some("") => bail!("the token file {} is empty", path.display()),
        Some(token) if token.bytes().all(|byte| matches!(byte, b' '..=b'~')) => {
            Ok(token.to_owned())
        }
        _ => bail!("the token file {} must hold one line of ASCII", path.display()),
    }
}
