//! `kubectl creto logs`: prints the logs of all pods of a cluster, merged by time.
//!
//! With `--follow`, one task streams each pod's log, and new pods are found by polling.
//!
//! The tasks send their lines to one loop, whose `Window` holds each line back for a moment, so
//! that the lines of different pods can be sorted. A task ends with its container. The next poll
//! starts another one, which resumes after that pod's newest line.

use crate::{
    access::{Scope, limited},
    error::{Error, api_message},
    merge::{Line, Window, lines, merge},
    snapshot::CLUSTER,
    times::age,
};
use futures::{AsyncBufReadExt, TryStreamExt, future::join_all};
use k8s_openapi::{
    api::core::v1::{Container, Pod},
    jiff::{SignedDuration, Timestamp},
};
use kube::{
    Api, ResourceExt,
    api::{ListParams, LogParams},
};
use std::{collections::BTreeMap, io::Write, time::Duration};
use tokio::{sync::mpsc, task::JoinHandle};

/// The names that the operator gives its containers.
const OUR_CONTAINERS: [&str; 4] = ["node", "api", "backup", "request"];
/// Lines that may wait for the terminal.
const CHANNEL_CAPACITY: usize = 4096;
/// How long a live line waits for those of other pods.
const FLUSH_INTERVAL: Duration = Duration::from_millis(250);
/// How often new pods are looked for.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Which lines.
#[derive(clap::Args, Clone, Debug)]
pub struct Logs {
    /// The CretoCluster.
    pub name: String,
    /// Only these pods.
    pub pods: Vec<String>,
    /// Go on with what is written from now on, also by new pods. Control-C ends it.
    #[arg(long, short)]
    pub follow: bool,
    /// Only lines that are newer than this, such as 90s, 15m, 6h or 2d.
    #[arg(long, value_name = "AGE", value_parser = age)]
    pub since: Option<SignedDuration>,
    /// The newest lines of each pod, at most so many.
    #[arg(long, value_name = "LINES", default_value_t = 10_000)]
    pub tail: i64,
}

/// Runs `kubectl creto logs`.
pub async fn print(scope: &Scope, args: &Logs) -> Result<(), Error> {
    // The cluster is read only for its error, which names the clusters that exist.
    scope.cluster(&args.name).await?;

    let pods = pods(scope, args).await?;
    let exists = |name: &str| pods.iter().any(|pod| pod.name_any() == name);
    match args.pods.iter().find(|name| !exists(name)) {
        Some(pod) if !args.follow => {
            return Err(Error::NoPod {
                pod: pod.clone(),
                cluster: args.name.clone(),
                namespace: scope.namespace.clone(),
            });
        }
        Some(pod) => eprintln!("waiting for pod {pod}, which does not exist yet"),
        None if pods.is_empty() => eprintln!("{} has no pod yet", args.name),
        None => {}
    }

    // The width of the column with the pod's name. 0 leaves the column out.
    let width = pods.iter().map(|pod| pod.name_any().len()).max().unwrap_or_default();
    let width = if pods.len() == 1 { 0 } else { width };
    if args.follow {
        return follow(scope, args, width).await;
    }

    let api = scope.api::<Pod>();
    let read = pods.iter().map(|pod| of_pod(&api, pod, args.since, args.tail));
    let (logs, errors): (Vec<_>, Vec<_>) = join_all(read).await.into_iter().unzip();
    for error in errors.iter().flatten() {
        eprintln!("{error}");
    }
    show(&merge(logs), width)
}

/// Returns the container whose log is read: ours, or else the one that kubectl chooses.
///
/// Webhooks may add others, such as a service mesh's, even before ours.
fn container(pod: &Pod) -> Option<String> {
    let containers = &pod.spec.as_ref()?.containers;
    let is_ours = |container: &&Container| OUR_CONTAINERS.contains(&container.name.as_str());
    if let Some(ours) = containers.iter().find(is_ours) {
        return Some(ours.name.clone());
    }
    let named = pod.annotations().get("kubectl.kubernetes.io/default-container").cloned();
    named.or_else(|| Some(containers.first()?.name.clone()))
}

/// Lists the cluster's pods, or those of them that the user has named.
async fn pods(scope: &Scope, args: &Logs) -> Result<Vec<Pod>, Error> {
    let of_cluster = ListParams::default().labels(&format!("{CLUSTER}={}", args.name));
    let mut pods = limited("listing pods", scope.api::<Pod>().list(&of_cluster)).await?.items;
    pods.retain(|pod| args.pods.is_empty() || args.pods.contains(&pod.name_any()));
    Ok(pods)
}

/// Returns a pod's log, also from before its last restart, and the error if a part is missing.
pub async fn of_pod(
    api: &Api<Pod>,
    pod: &Pod,
    since: Option<SignedDuration>,
    tail: i64,
) -> (Vec<Line>, Option<Error>) {
    let name = pod.name_any();
    let containers =
        pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let restarted = containers.map(|container| container.restart_count).sum::<i32>() > 0;

    let mut all = Vec::new();
    let mut missing = None;
    // The log from before the last restart comes first, and then the current one.
    for previous in [true, false] {
        if previous && !restarted {
            continue;
        }

        let parameters = LogParams {
            container: container(pod),
            previous,
            since_seconds: since.map(|since| since.as_secs().max(1)),
            tail_lines: Some(tail),
            timestamps: true,
            ..LogParams::default()
        };
        let what = format!("reading the log of {name}");
        match limited(&what, api.logs(&name, &parameters)).await {
            Ok(log) => all.extend(lines(&name, &log)),
            // The kubelet keeps what was before a restart only for a while.
            Err(_) if previous => {}
            Err(error) => missing = Some(error),
        }
    }
    (all, missing)
}

/// Prints lines, each after its pod's name in a column of `width`. A width of 0 omits the names.
fn show(lines: &[Line], width: usize) -> Result<(), Error> {
    let mut out = std::io::stdout().lock();
    for line in lines {
        match width {
            0 => writeln!(out, "{}", line.text)?,
            width => writeln!(out, "{:<width$}  {}", line.pod, line.text)?,
        }
    }
    Ok(out.flush()?)
}

/// Streams the logs until the process ends. Each poll starts a reader for every pod without one.
async fn follow(scope: &Scope, args: &Logs, width: usize) -> Result<(), Error> {
    let (sender, mut receiver) = mpsc::channel(CHANNEL_CAPACITY);
    let mut readers: BTreeMap<String, JoinHandle<()>> = BTreeMap::new();
    let mut window = Window::default();
    let mut flushes = tokio::time::interval(FLUSH_INTERVAL);
    let mut polls = tokio::time::interval(POLL_INTERVAL);

    loop {
        tokio::select! {
            line = receiver.recv() => {
                if let Some(line) = line {
                    window.push(line);
                }
            }
            _ = flushes.tick() => show(&window.turn(), width)?,
            _ = polls.tick() => {
                // If the list fails, the present readers go on.
                let Ok(pods) = pods(scope, args).await else { continue };
                readers.retain(|_, reader| !reader.is_finished());
                for found in &pods {
                    let pod = found.name_any();
                    if readers.contains_key(&pod) {
                        continue;
                    }
                    let parameters = stream_parameters(found, args, window.newest(&pod));
                    let reader = read(scope.api(), pod.clone(), parameters, sender.clone());
                    readers.insert(pod, tokio::spawn(reader));
                }
            }
        }
    }
}

/// Returns the parameters that stream the log of `pod`.
///
/// A stream resumes at `newest_line` if the pod has sent lines before. Only the first stream is
/// limited by `--tail` and `--since`.
fn stream_parameters(pod: &Pod, args: &Logs, newest_line: Option<Timestamp>) -> LogParams {
    let mut parameters = LogParams {
        container: container(pod),
        follow: true,
        timestamps: true,
        since_time: newest_line,
        ..LogParams::default()
    };
    if newest_line.is_none() {
        parameters.tail_lines = Some(args.tail);
        parameters.since_seconds = args.since.map(|since| since.as_secs().max(1));
    }
    parameters
}

/// Reads the log of one pod until its container ends.
async fn read(api: Api<Pod>, pod: String, parameters: LogParams, sender: mpsc::Sender<Line>) {
    let stream = match api.log_stream(&pod, &parameters).await {
        Ok(stream) => stream,
        // A container that is being created has no log: the next poll tries again.
        Err(kube::Error::Api(_)) => return,
        Err(error) => {
            eprintln!("the log of {pod} cannot be read now: {}", api_message(&error));
            return;
        }
    };

    let mut lines = stream.lines();
    // The API server takes `since_time` in whole seconds, so it repeats some lines. Skip those.
    let resume_after = parameters.since_time;
    // A line without a time of its own gets that of the line before it, which `at` carries.
    let mut at = resume_after.unwrap_or_else(Timestamp::now);
    while let Ok(Some(raw)) = lines.try_next().await {
        let line = Line::parse(&pod, &raw, at);
        at = line.at;
        if resume_after.is_some_and(|resume_after| line.at <= resume_after) {
            continue;
        }
        if sender.send(line).await.is_err() {
            return;
        }
    }
}
