//! The operator is killed after each of its writes in turn, and the next one finishes the work.

use super::{crash_injector::CrashInjector, nodes::Nodes, *};
use futures::{StreamExt, stream};

/// A cluster that is bootstrapped with four validators, grows by one and shrinks again.
struct Scenario {
    server: Shared,
    crash_injector: Arc<CrashInjector>,
    nodes: Nodes,
    resource: Arc<CretoCluster>,
    context: Arc<Context>,
}

impl Scenario {
    fn begin(fatal: Option<usize>) -> Self {
        let (server, resource) = begin();
        let crash_injector = Arc::clone(&server.lock().unwrap().crash_injector);
        *crash_injector.fatal.lock().unwrap() = fatal;
        let nodes = Nodes { crash_injector: Arc::clone(&crash_injector), ..Nodes::new() };
        let context = context(&server, &nodes);
        Self { server, crash_injector, nodes, resource: Arc::new(resource), context }
    }

    /// Reconciles `count` times. After a crash, a new operator takes over.
    async fn reconcile_times(&mut self, count: usize) {
        for _ in 0..count {
            tokio::select! {
                result = reconcile(Arc::clone(&self.resource), Arc::clone(&self.context)) => {
                    result.unwrap();
                }
                () = self.crash_injector.crashed.notified() => {
                    self.context = context(&self.server, &self.nodes);
                }
            }
        }
    }

    fn scale(&self, replicas: usize, generation: u64) {
        let mut server = self.server.lock().unwrap();
        let object = server.objects.get_mut(CLUSTER).unwrap();
        object["spec"]["replicas"] = json!(replicas);
        object["metadata"]["generation"] = json!(generation);
    }

    /// Runs the scenario, and returns the paths of all objects at the end.
    async fn run(mut self) -> Vec<String> {
        self.reconcile_times(2).await;
        start_pods(&self.server);
        self.reconcile_times(4).await;

        self.scale(5, 2);
        self.reconcile_times(2).await;
        start_pod(&self.server, 4);
        self.reconcile_times(5).await;
        assert_eq!(self.status()["epoch"], 1, "{}", self.status());

        self.scale(4, 3);
        self.reconcile_times(6).await;
        assert_eq!(self.status()["epoch"], 2, "{}", self.status());
        assert_eq!(self.status()["summary"]["nodes"], "4/4", "{}", self.status());

        self.server.lock().unwrap().log.clear();
        self.reconcile_times(1).await;
        let server = self.server.lock().unwrap();
        assert_eq!(server.writes(), [], "nothing is left to do");
        let paths = server.objects.keys().filter(|path| !path.contains("/events/"));
        paths.cloned().collect()
    }

    fn status(&self) -> Value {
        self.server.lock().unwrap().objects[CLUSTER]["status"].clone()
    }
}

#[tokio::test]
async fn an_operator_that_dies_after_any_write_is_followed_by_one_that_finishes_the_work() {
    let scenario = Scenario::begin(None);
    let crash_injector = Arc::clone(&scenario.crash_injector);
    let expected = scenario.run().await;
    let writes = *crash_injector.writes.lock().unwrap();
    assert!(writes > 50, "{writes}");

    let runs = (1..=writes).map(|fatal| Scenario::begin(Some(fatal)).run());
    // A reconcile has a deadline, which also counts the time that the other runs take.
    let results: Vec<_> = stream::iter(runs).buffered(8).collect().await;
    for (fatal, paths) in (1..).zip(results) {
        assert_eq!(paths, expected, "killed after write {fatal}");
    }
}
