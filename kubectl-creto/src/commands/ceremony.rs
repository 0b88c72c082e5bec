//! `kubectl creto ceremony`: exchanges files between the owners of a chain whose validators several
//! organizations run.
//!
//! Each owner has a CretoCluster and an admin key, which signs the genesis that starts the chain
//! and each later change of its members. The operators never contact each other. This command
//! copies their offers and signatures between a directory that the owners share and the ConfigMap
//! in which this owner's operator reads and writes them. That exchange is the ceremony.
//!
//! Each file is named after its owner's CretoCluster, with one of these extensions:
//!
//! - `.offer` introduces an owner and its admin key.
//! - `.signature` is an owner's signature of the genesis.
//! - `.genesis` is the genesis of the running chain, for an owner who joins later.
//! - `.order` is a change of the validators or admin keys that an owner asks the others to sign.
//! - `.approval` is an owner's signature of another owner's order.
//!
//! Invariant: only the genesis and this owner's own files leave the cluster. They hold no secret.

use super::{WriteOptions, status_of};
use crate::{
    access::{Scope, limited},
    error::Error,
    verify::of_cluster,
};
use cretoai_control::api::{decode_base64, encode_base64};
use cretoai_crds::{
    CretoCluster,
    ceremony::{APPROVAL, GENESIS, OFFER, ORDER, SIGNATURE},
};
use cretoai_types::{Offer, PublicKey, decode};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::Patch;
use serde_json::{Map, Value, json};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// The extensions of the files, in the order in which an owner creates them. The offer is first.
const EXTENSIONS: [&str; 5] = [OFFER, SIGNATURE, GENESIS, ORDER, APPROVAL];

/// The directory that the owners share.
#[derive(clap::Args, Clone, Debug)]
pub struct Ceremony {
    /// The CretoCluster of this owner.
    pub name: String,
    /// The directory with the files of all owners, such as a clone of a shared repository.
    #[arg(value_name = "DIRECTORY")]
    pub directory: PathBuf,
    /// Approve the chain, or later the reconfiguration, with this id, so that the admin key signs
    /// it. The status shows the id; compare it with the other owners first.
    #[arg(long, value_name = "ID")]
    pub sign: Option<String>,
    /// Ask the other owners to admit the one with this admin key to the running chain. The status
    /// shows the key; compare it with the new owner first.
    #[arg(long, value_name = "KEY", conflicts_with = "expel")]
    pub admit: Option<String>,
    /// Propose to expel an owner, by its admin key fingerprint or its name in `status.owners`. Its
    /// validators are removed first, and then its admin key.
    #[arg(long, value_name = "OWNER")]
    pub expel: Option<String>,
    #[command(flatten)]
    pub write_options: WriteOptions,
}

impl Ceremony {
    /// Returns the fields of `spec.members` that the flags change. Only one owner joins or leaves
    /// at a time, so `--admit` and `--expel` clear each other's field.
    fn member_changes(&self) -> Value {
        let mut member_changes = Map::new();
        if let Some(id) = &self.sign {
            member_changes.insert("sign".into(), json!(id));
        }
        if self.admit.is_some() || self.expel.is_some() {
            member_changes.insert("admits".into(), json!(self.admit));
            member_changes.insert("expels".into(), json!(self.expel));
        }
        Value::Object(member_changes)
    }
}

/// Writes this owner's files into the directory, and copies the others' files into the ConfigMap.
pub async fn ceremony(scope: &Scope, args: &Ceremony) -> Result<(), Error> {
    let name = &args.name;
    let write_options = args.write_options;
    let parameters = write_options.patch();
    let cluster = scope.cluster(name).await?;
    let has_one_owner = cluster.spec.owners().is_none();
    if has_one_owner {
        return Err(Error::OneOwner(name.clone()));
    }

    let member_changes = args.member_changes();
    if member_changes != json!({}) {
        let patch = Patch::Merge(json!({ "spec": { "members": member_changes } }));
        let api = scope.api::<CretoCluster>();
        let patched = api.patch(name, &parameters, &patch);
        let patched = limited("setting spec.members", patched).await?;
        // Give up these managed fields, so that a manifest can set them without a conflict.
        super::ownership::disown(scope, write_options, patched).await?;
    }

    let map = format!("{name}-ceremony");
    let api = scope.api::<ConfigMap>();
    let found = limited(&format!("reading ConfigMap {map}"), api.get_opt(&map)).await?;
    let stored = found.and_then(|found| found.data).unwrap_or_default();
    let own = EXTENSIONS.map(|extension| format!("{name}{extension}"));
    let own_offer = &own[0];
    let status = cluster.status.unwrap_or_default();
    if !stored.contains_key(own_offer) {
        let reason = status
            .summary
            .map_or_else(|| "no operator has seen it".into(), |summary| summary.status);
        return Err(Error::NoOffer { name: name.clone(), why: reason });
    }

    // These start as all files of the ConfigMap and all of the directory. Below, `ours` is cut down
    // to the files to export, and `others` to those to import.
    let mut ours = stored.clone();
    let mut others = files(&args.directory)?;
    // An offer under this name with another admin key is another owner's, and must not be
    // overwritten.
    let admins =
        [&stored, &others].map(|files| files.get(own_offer).and_then(|offer| admin_of(offer)));
    if let [Some(admin), Some(found)] = admins
        && admin != found
    {
        return Err(Error::OtherOwner { name: name.clone(), path: args.directory.join(own_offer) });
    }

    ours.retain(|file, _| own.contains(file));
    if status.bootstrapped {
        // The chain runs. Only an owner who joins needs its genesis, and one copy is enough for all
        // of them. So this owner exports it if nobody else has, and imports none.
        if !others.keys().any(|file| file.ends_with(GENESIS)) {
            let genesis = encode_base64(&of_cluster(scope, name).await?);
            ours.insert(format!("{name}{GENESIS}"), genesis);
        }
        others.retain(|file, _| !file.ends_with(GENESIS));
    }
    if !write_options.dry_run {
        for (file, text) in &ours {
            let path = args.directory.join(file);
            fs::write(&path, text).map_err(Error::file(path))?;
        }
    }

    others.retain(|file, _| !own.contains(file));
    let changes = changes(&stored, &own, &others);
    if !changes.is_empty() {
        let patch = Patch::Merge(json!({ "data": changes }));
        let patched = api.patch(&map, &parameters, &patch);
        limited(&format!("writing ConfigMap {map}"), patched).await?;
    }

    let imported: Vec<&str> = others.keys().map(String::as_str).collect();
    let what = format!(
        "{}: written {}; of the other owners there {}",
        args.directory.display(),
        ours.into_keys().collect::<Vec<_>>().join(", "),
        if imported.is_empty() {
            "is nothing yet".into()
        } else {
            format!("are {}", imported.join(", "))
        }
    );
    write_options.done(&what, &status_of(scope, name))
}

/// Returns the admin key in a base64-encoded offer.
fn admin_of(offer: &str) -> Option<PublicKey> {
    let offer: Offer = decode(&decode_base64(offer.trim())?).ok()?;
    Some(offer.admin)
}

/// Reads the ceremony files in `directory`, by name.
fn files(directory: &Path) -> Result<BTreeMap<String, String>, Error> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory).map_err(Error::file(directory))? {
        let path = entry.map_err(Error::file(directory))?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if EXTENSIONS.iter().any(|extension| name.ends_with(extension)) {
            let text = fs::read_to_string(&path).map_err(Error::file(&path))?;
            files.insert(name.to_owned(), text);
        }
    }
    Ok(files)
}

/// Returns the entries of a merge patch after which the ConfigMap, which has the files `stored`,
/// holds the other owners' files exactly as the directory does.
fn changes(
    stored: &BTreeMap<String, String>,
    own: &[String],
    others: &BTreeMap<String, String>,
) -> BTreeMap<String, Value> {
    let gone = stored.keys().filter(|file| !own.contains(file) && !others.contains_key(*file));
    let gone = gone.map(|file| (file.clone(), Value::Null));
    let updated = others.iter().filter(|(file, text)| stored.get(*file) != Some(text));
    gone.chain(updated.map(|(file, text)| (file.clone(), json!(text)))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_decides_about_the_files_of_the_others_and_the_cluster_about_its_own() {
        let map = |files: &[(&str, &str)]| -> BTreeMap<String, String> {
            files.iter().map(|(name, text)| ((*name).into(), (*text).into())).collect()
        };
        let stored = map(&[("a.offer", "1"), ("b.offer", "2"), ("c.offer", "3"), ("d.offer", "4")]);
        let others = map(&[("b.offer", "2"), ("c.offer", "new"), ("e.offer", "5")]);

        let changes = changes(&stored, &["a.offer".into()], &others);

        let expected =
            [("c.offer", json!("new")), ("d.offer", Value::Null), ("e.offer", json!("5"))];
        assert_eq!(changes, expected.map(|(name, value)| (name.to_string(), value)).into());
    }
}
