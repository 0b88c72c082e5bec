//! What `prune` counts and removes.

use crate::{KEEP_ONE, bucket, chain::Chain, ids, in_memory, mock::Mock, run};
use cretoai_bucket::{
    backend::bucket::Bucket,
    commands::{
        create::{Subject, create},
        prune::prune,
        trash::lose_object,
        verify::verify,
    },
    repository::Repository,
};
use jiff::{SignedDuration, Timestamp};

pub async fn command(mock: &Mock, chain: &Chain, arguments: &[&str]) -> Result<String, String> {
    let (bucket, chain) = (bucket("chains", &mock.url), chain.id.to_string());
    let variables = [
        ("CRETO_BACKUP_BUCKET", "chains"),
        ("CRETO_BACKUP_PREFIX", &bucket.prefix),
        ("CRETO_BACKUP_ENDPOINT", &mock.url),
        ("CRETO_CHAIN_ID", &chain),
        ("AWS_ACCESS_KEY_ID", &bucket.access_key_id),
        ("AWS_SECRET_ACCESS_KEY", &bucket.secret_access_key),
    ];
    run(arguments, &variables).await
}

async fn backups(chain: &mut Chain, to: &Repository, clusters: &[&str]) -> Vec<String> {
    let mut made = Vec::new();
    for cluster in clusters {
        made.push(chain.grow(1, 0).verified_backup(to, cluster).await);
    }
    made
}

#[tokio::test]
async fn prune_counts_each_cluster_and_keeps_unreadable_manifests() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::new());
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    let made = backups(&mut chain, &repository, &["alice", "alice", "bob", "bob"]).await;
    let newer_format = "20200101t000000000z-0";
    let key = format!("some/team a/{}/backups/{newer_format}.json", chain.id);
    mock.state().objects.insert(key, "{\"version\": 2}".into());
    let result = command(&mock, &chain, &["prune", "--keep", "1"]).await.unwrap();
    assert!(result.contains("cannot be read"), "{result}");
    assert_eq!(ids(&repository).await, [newer_format, &made[1], &made[3]]);
    command(&mock, &chain, &["delete", newer_format]).await.unwrap();
    assert_eq!(ids(&repository).await.len(), 2);
}

#[tokio::test]
async fn backup_from_a_clock_that_was_ahead_is_pruned_once_a_later_one_has_its_records() {
    let mut chain = Chain::new();
    let repository = in_memory(&chain);
    chain.grow(1, 0);
    let subject = Subject {
        chain_id: chain.id,
        cluster: "prod".into(),
        node: "a".into(),
        opened_at: Timestamp::now() + SignedDuration::from_hours(400 * 24),
    };
    let postdated = create(&chain, &repository, subject).await.unwrap().id;
    verify(&repository, &postdated, None).await.unwrap();

    let later = chain.grow(1, 0).verified_backup(&repository, "prod").await;
    let pruned = prune(&repository, KEEP_ONE, Some(&later), &[]).await;
    assert_eq!((pruned.backups, pruned.failure), (vec![postdated], None));
    assert_eq!(ids(&repository).await, [later]);
}

#[tokio::test]
async fn held_backup_stays_until_it_is_released() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::new());
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    let made = backups(&mut chain, &repository, &["prod"; 4]).await;
    command(&mock, &chain, &["hold", &made[0]]).await.unwrap();
    command(&mock, &chain, &["delete", &made[0]]).await.unwrap_err();
    let verify = ["verify", "latest", "--prune", "--keep=1", "--held", &made[1]];
    command(&mock, &chain, &verify).await.unwrap();
    assert_eq!(ids(&repository).await, [&*made[0], &made[1], &made[3]]);
    command(&mock, &chain, &["release", &made[0]]).await.unwrap();
    command(&mock, &chain, &["prune", "--keep=1"]).await.unwrap();
    assert_eq!(ids(&repository).await, made[3..]);
}

#[tokio::test]
async fn encrypted_backups_are_pruned_without_their_key() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::new());
    let bucket = Bucket { encryption_key: Some("5e".repeat(32)), ..bucket("chains", &mock.url) };
    let repository = bucket.repository(chain.id).unwrap();
    let made = backups(&mut chain, &repository, &["prod"; 2]).await;
    let result = command(&mock, &chain, &["prune", "--keep=1"]).await.unwrap();
    assert!(result.contains("not compared"), "{result}");
    assert_eq!(ids(&repository).await, made[1..]);
}

#[tokio::test]
async fn list_does_not_call_a_backup_with_an_expired_object_verified() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::new());
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    let made = backups(&mut chain, &repository, &["prod"; 2]).await;
    let expired = repository.backups().manifest(&made[1]).await.unwrap().lineage.name();
    lose_object(&repository, &expired).await.unwrap();
    let listed =
        command(&mock, &chain, &["list", "--chain-id", &chain.id.to_string()]).await.unwrap();
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    assert_eq!((&listed[0]["verified"], &listed[1]["verified"]), (&true.into(), &false.into()));
    assert_eq!(listed[1]["missing"], expired);
}
