//! The file with a user's server and token, so that neither has to be typed.
//!
//! The rules: a file with a token is refused if others can read it, and its token is sent to its
//! own server alone.

use anyhow::{Context, Result, ensure};
use cretoai_args::encoding::decode_text;
use serde::Deserialize;
use std::{fs, io::ErrorKind, path::Path};

/// The default server.
const SERVER: &str = "http://127.0.0.1:8080";
/// The permission bits by which the group and all other users may read a file.
const OTHERS_READ: u32 = 0o044;

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Settings {
    /// Addresses with commas between them, as in `--server`.
    server: Option<String>,
    token: Option<String>,
}

impl Settings {
    /// Reads the file. A file that does not exist counts as empty.
    pub(crate) fn read(file: &Path) -> Result<Self> {
        let reading = || format!("reading {}", file.display());
        let bytes = match fs::read(file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            bytes => bytes.with_context(reading)?,
        };
        let text = decode_text(&bytes).with_context(reading)?;
        let settings: Self =
            toml::from_str(&text).map_err(|error| located(&text, &error)).with_context(reading)?;
        let mode = cretoai_control::files::mode(&fs::metadata(file).with_context(reading)?);
        ensure!(
            settings.token.is_none() || mode & OTHERS_READ == 0,
            "{0} has a token, and other users can read the file; change the token if they should \
             not know it, and run: chmod 600 {1}",
            file.display(),
            cretoai_args::text::shell_path(file)
        );
        Ok(settings)
    }

    /// The servers, and the token for them. Flags and variables come before the file.
    pub(crate) fn complete(
        self,
        server: &[String],
        token: Option<&str>,
    ) -> (Vec<String>, Option<String>) {
        let own = urls(self.server.as_deref().unwrap_or(SERVER).split(','));
        let given = urls(server.iter().map(String::as_str));
        let is_own = |url: &String| own.iter().any(|own| normalized(own) == normalized(url));
        let kept = self.token.filter(|_| given.iter().all(is_own));
        let servers = if given.is_empty() { own } else { given };
        (servers, token.map(str::to_owned).or(kept))
    }
}

/// A parser's error with its line number. Its own form would print the line, and so the token.
fn located(text: &str, error: &toml::de::Error) -> anyhow::Error {
    let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
    let index = before.matches('\n').count();
    let line = text.lines().nth(index).unwrap_or_default();
    let hint = line.chars().find(|c| !c.is_ascii()).map_or_else(String::new, |c| {
        format!("; the line has U+{:04X}, so retype it with plain spaces and quotes", u32::from(c))
    });
    anyhow::anyhow!("line {}: {}{hint}", index + 1, error.message())
}

fn urls<'a>(list: impl Iterator<Item = &'a str>) -> Vec<String> {
    list.map(str::trim).filter(|url| !url.is_empty()).map(str::to_owned).collect()
}

/// A base URL without the spellings that make no difference: case, default port, trailing slash.
fn normalized(url: &str) -> (String, &str) {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let (host, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let default_port = if scheme.eq_ignore_ascii_case("https") { ":443" } else { ":80" };
    let host = host.strip_suffix(default_port).unwrap_or(host);
    (format!("{scheme}://{host}").to_ascii_lowercase(), prefix.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_token_that_others_can_read_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("config.toml");
        assert_eq!(Settings::read(&file).unwrap(), Settings::default());
        let write = |text: &str, mode: u32| {
            fs::write(&file, text).unwrap();
            fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
            Settings::read(&file)
        };
        assert!(write("server = \"http://a\"", 0o644).is_ok());
        assert!(write("token = \"secret\"", 0o600).is_ok());
        for mode in [0o640, 0o604] {
            let error = write("token = \"secret\"", mode).unwrap_err().to_string();
            assert!(error.contains("chmod 600") && !error.contains("secret"), "{error}");
        }
        let error = format!("{:#}", write("token = secret", 0o600).unwrap_err());
        assert!(!error.contains("secret"), "{error}");
        let error = format!("{:#}", write("\r\ntoken = “secret”", 0o600).unwrap_err());
        assert!(error.contains("line 2") && error.contains("U+201C"), "{error}");
    }

    #[test]
    fn the_token_goes_to_its_own_server_alone() {
        let told = |server: &[String], token| {
            let file = "server = \"http://a, http://b\"\ntoken = \"secret\"";
            toml::from_str::<Settings>(file).unwrap().complete(server, token)
        };
        let own = vec!["http://a".to_owned(), "http://b".to_owned()];
        let other = vec!["http://c".to_owned()];
        assert_eq!(told(&[], None), (own.clone(), Some("secret".into())));
        assert_eq!(told(&own, None), (own.clone(), Some("secret".into())));
        assert!(told(&["HTTP://B:80/".to_owned()], None).1.is_some());
        for near in ["https://a", "http://a/b", "http://a:8080"] {
            assert_eq!(told(&["http://a".to_owned(), near.to_owned()], None).1, None, "{near}");
        }
        assert_eq!(told(&other, None), (other.clone(), None));
        assert_eq!(told(&other, Some("typed")), (other, Some("typed".into())));
        let nothing = Settings::default().complete(&[], None);
        assert_eq!(nothing, (vec![SERVER.to_owned()], None));
    }
}
