//! The parser of every flag that names a bucket.

/// The kind of store that a URL names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store<'a> {
    /// `s3://BUCKET/PREFIX`, or the same without a scheme.
    S3,
    /// `gs://BUCKET/PREFIX`.
    Google,
    /// `az://ACCOUNT/CONTAINER/PREFIX`, or `az://CONTAINER`.
    Azure {
        /// The storage account. The short form leaves it to the environment.
        account: Option<&'a str>,
    },
    /// `file:///PATH`. The whole path is the bucket.
    Directory,
}

/// The parts of a bucket's URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BucketUrl<'a> {
    /// The kind of store.
    pub store: Store<'a>,
    /// The bucket, the container or the directory.
    pub name: &'a str,
    /// The prefix within it, without slashes at its ends.
    pub prefix: Option<&'a str>,
    /// The URL without its prefix.
    pub root: &'a str,
}

/// Why a text is no bucket URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidUrl {
    /// The scheme is unknown.
    #[error(
        "use s3://NAME, gs://NAME, az://ACCOUNT/CONTAINER or file:///PATH, and --endpoint for the \
         server's URL"
    )]
    Scheme,
    /// The bucket or the account has an impossible name.
    #[error("a name is not empty and has no spaces")]
    Name,
}

/// Splits the first name off a path.
fn split_name(path: &str) -> Result<(&str, Option<&str>), InvalidUrl> {
    let (name, rest) = path.split_once('/').unwrap_or((path, ""));
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(InvalidUrl::Name);
    }
    Ok((name, Some(rest.trim_matches('/')).filter(|rest| !rest.is_empty())))
}

impl<'a> BucketUrl<'a> {
    /// Parses one of the forms of [`Store`], in which the prefix is optional.
    ///
    /// # Errors
    /// The scheme is unknown, or a name is impossible.
    pub fn parse(url: &'a str) -> Result<Self, InvalidUrl> {
        let (store, (name, prefix)) = match url.split_once("://").unwrap_or(("s3", url)) {
            ("file", path) => (Store::Directory, (path, None)),
            ("s3", path) => (Store::S3, split_name(path)?),
            ("gs", path) => (Store::Google, split_name(path)?),
            ("az", path) => match split_name(path)? {
                (account, Some(rest)) => {
                    (Store::Azure { account: Some(account) }, split_name(rest)?)
                }
                container => (Store::Azure { account: None }, container),
            },
            _ => return Err(InvalidUrl::Scheme),
        };
        let root = prefix.and_then(|prefix| url.trim_end_matches('/').strip_suffix(prefix));
        Ok(Self { store, name, prefix, root: root.map_or(url, |root| root.trim_end_matches('/')) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_of_every_program_are_read() {
        let azure = |account| Store::Azure { account };
        for (url, store, name, prefix, root) in [
            ("b", Store::S3, "b", None, "b"),
            ("b/b", Store::S3, "b", Some("b"), "b"),
            ("s3://b//p/q/", Store::S3, "b", Some("p/q"), "s3://b"),
            ("gs://b/", Store::Google, "b", None, "gs://b/"),
            ("az://c", azure(None), "c", None, "az://c"),
            ("az://a/c", azure(Some("a")), "c", None, "az://a/c"),
            ("az://a/c/p", azure(Some("a")), "c", Some("p"), "az://a/c"),
            ("file:///my disk/b", Store::Directory, "/my disk/b", None, "file:///my disk/b"),
        ] {
            assert_eq!(BucketUrl::parse(url), Ok(BucketUrl { store, name, prefix, root }));
        }
    }

    #[test]
    fn server_urls_and_impossible_names_are_refused() {
        assert_eq!(BucketUrl::parse("https://s3.example.com/b"), Err(InvalidUrl::Scheme));
        for url in ["", "s3://", "/mnt/backups", "my chains", "az://a/my chains"] {
            assert_eq!(BucketUrl::parse(url), Err(InvalidUrl::Name), "{url}");
        }
    }
}
