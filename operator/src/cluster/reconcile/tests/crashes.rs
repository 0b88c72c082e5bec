//! The operator is killed after each of its writes in turn, and the next one finishes the work.

use super::{crash_injector::CrashInjector, nodes::Nodes, *};
use futures::{StreamExt, stream};

/// A cluster that is born with four validators, grows by one and shrinks again.
struct Life {
    server: Shared,
    crash_injector: Arc<CrashInjector>,
    nodes: Nodes,
    resource: Arc<CretoCluster>,
    context: Arc<Context>,
}

impl Life {
    fn begin(fatal: Option<usize>) -> Self {
        let (server, resource) = begin();
        let crash_injector = Arc::clone(&server.lock().unwrap().crash_injector);
        *crash_injector.fatal.lock().unwrap() = fatal;
        let nodes = Nodes { crash_injector: Arc::clone(&crash_injector), ..Nodes::new() };
        let context = context(&server, &nodes);
        Self { server, crash_injector, nodes, resource: Arc::new(resource), context }
    }

    async fn passes(&mut self, count: usize) {
        for _ in 0..count {
            tokio::select! {
                result = reconcile(Arc::clone(&self.resource), Arc::clone(&self.context)) => {
                    result.unwrap();
                }
                () = self.crash_injector.blown.notified() => {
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

    /// Lives it, and returns the paths of all objects at the end.
    async fn live(mut self) -> Vec<String> {
        self.passes(2).await;
        start_pods(&self.server);
        self.passes(4).await;
        self.scale(5, 2);
        self.passes(2).await;
        start_pod(&self.server, 4);
        self.passes(5).await;
        assert_eq!(self.status()["epoch"], 1, "{}", self.status());
        self.scale(4, 3);
        self.passes(6).await;
        assert_eq!(self.status()["epoch"], 2, "{}", self.status());
        assert_eq!(self.status()["summary"]["nodes"], "4/4", "{}", self.status());
        self.server.lock().unwrap().log.clear();
        self.passes(1).await;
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
    let life = Life::begin(None);
    let crash_injector = Arc::clone(&life.crash_injector);
    let expected = life.live().await;
    let writes = *crash_injector.writes.lock().unwrap();
    assert!(writes > 50, "{writes}");
    let lives = (1..=writes).map(|fatal| Life::begin(Some(fatal)).live());
    // A reconcile has a deadline, which also counts the time that the other runs take.
    let ends: Vec<_> = stream::iter(lives).buffered(8).collect().await;
    for (fatal, paths) in (1..).zip(ends) {
        assert_eq!(paths, expected, "killed after write {fatal}");
    }
}
