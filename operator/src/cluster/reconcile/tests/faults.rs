//! Tests reconciles that fail, hang or panic, and an API server that rejects reads and writes.

use super::*;
use crate::cluster::{apply, observe::Observation, plan::Step};

#[tokio::test]
async fn what_changed_is_told_once_although_the_status_cannot_be_written() {
    let (server, nodes, resource, context) = settled().await;
    let reconcile_once = async || reconcile(Arc::clone(&resource), Arc::clone(&context)).await;
    let suspicions = || {
        let published = events(&server).into_iter();
        published.filter(|event| event.starts_with("MemberSuspected")).count()
    };

    server.lock().unwrap().refuse = Some("/cretoclusters/".into());
    nodes.suspected.lock().unwrap().push("prod-2".into());
    for _ in 0..3 {
        assert!(reconcile_once().await.is_err());
        assert_eq!(suspicions(), 1);
    }

    server.lock().unwrap().refuse = None;
    reconcile_once().await.unwrap();
    assert_eq!(server.lock().unwrap().objects[CLUSTER]["status"]["summary"]["suspected"], "prod-2");
    assert_eq!(suspicions(), 1);
}

#[tokio::test]
async fn status_reaches_an_edited_resource_but_not_a_recreated_one() {
    for (uid, is_written) in [("uid-1", true), ("uid-2", false)] {
        let (server, mut resource) = begin();
        resource.metadata.resource_version = Some("read".into());
        let mut current = serde_json::to_value(&resource).unwrap();
        current["metadata"]["uid"] = json!(uid);
        server.lock().unwrap().store(CLUSTER, current);
        let context = context(&server, &Nodes::new());
        let cluster_ref = ClusterRef::of(&resource.metadata);
        let before = CretoClusterStatus::default();
        let after = CretoClusterStatus { bootstrapped: true, ..before.clone() };

        write_status(&context, &cluster_ref, &before, &after).await.unwrap();
        let status = server.lock().unwrap().objects[CLUSTER]["status"].clone();
        assert_eq!(status["bootstrapped"] == true, is_written, "{uid}");
    }
}

#[tokio::test]
async fn a_step_is_told_although_the_api_server_answers_no_more_after_it() {
    let (server, resource) = begin();
    server.lock().unwrap().silent_after = Some(SECRET);
    let context = context(&server, &Nodes::new());

    assert!(reconcile(Arc::new(resource), context).await.is_err());
    let published = events(&server).join("\n");
    assert!(published.contains("AdminKeyCreated"), "{published}");
}

#[tokio::test]
async fn an_operator_that_is_newer_than_its_definitions_says_what_to_upgrade() {
    let (server, resource) = begin();
    server.lock().unwrap().unknown_field = Some(
        "failed to create typed patch object (apps/prod; cretoai.io/v1alpha1, Kind=CretoCluster): \
         .status.summary: field not declared in schema",
    );
    let context = context(&server, &Nodes::new());
    let resource = Arc::new(resource);

    for _ in 0..3 {
        let error = reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap_err();
        assert!(matches!(error, ReconcileError::OutdatedCrds(_)), "{error}");
    }

    let published =
        events(&server).into_iter().filter(|event| event.starts_with("DefinitionsOutdated"));
    let published: Vec<String> = published.collect();
    assert_eq!(published.len(), 1, "{published:?}");
    assert!(
        published[0].contains(".status.summary")
            && published[0].contains("helm upgrade creto-crds")
    );
}

#[tokio::test]
async fn a_step_that_fails_is_told_and_the_others_are_done() {
    let (server, resource) = begin();
    server.lock().unwrap().refuse = Some("/services/".into());
    let context = context(&server, &Nodes::new());
    let resource = Arc::new(resource);

    reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();

    let server = server.lock().unwrap();
    assert!(server.objects.contains_key("/apis/apps/v1/namespaces/apps/statefulsets/prod"));
    let conditions = server.objects[CLUSTER]["status"]["conditions"].as_array().unwrap();
    let progressing =
        conditions.iter().find(|condition| condition["type"] == "Progressing").unwrap();
    assert_eq!(progressing["reason"], "ReconcileFailed");
    let message = progressing["message"].as_str().unwrap();
    assert!(
        message.contains("Service prod-api") && message.contains("denied by a webhook"),
        "{message}"
    );
}

#[tokio::test]
async fn a_step_that_failed_just_now_ends_nobody_s_wait_for_a_change() {
    let (server, _, resource, context) = settled().await;
    {
        let mut server = server.lock().unwrap();
        server.objects.get_mut(API).unwrap()["spec"]["ports"][0]["port"] = json!(81);
        server.refuse = Some("/services/".into());
    }

    reconcile(resource, context).await.unwrap();

    let server = server.lock().unwrap();
    let conditions = server.objects[CLUSTER]["status"]["conditions"].as_array().unwrap();
    for (kind, desired) in [("Progressing", "True"), ("Reconciling", "True"), ("Stalled", "False")]
    {
        let found = conditions.iter().find(|condition| condition["type"] == kind).unwrap();
        assert_eq!(
            (&found["status"], &found["reason"]),
            (&json!(desired), &json!("ReconcileFailed"))
        );
    }
}

#[tokio::test]
async fn clusters_at_which_the_operator_fails_are_counted() {
    let (server, _, resource, context) = settled().await;
    let counted = async || {
        let result = reconcile(Arc::clone(&resource), Arc::clone(&context)).await;
        context.states.count(&context.metrics);
        (result.is_ok(), context.metrics.clusters_stuck.get())
    };

    assert_eq!(counted().await, (true, 0));
    server.lock().unwrap().unreadable = Some("/services/".into());
    assert_eq!(counted().await, (false, 1));
    server.lock().unwrap().unreadable = None;
    assert_eq!(counted().await, (true, 0));
}

#[tokio::test]
async fn a_pass_that_hangs_ends() {
    // The API server accepts no request.
    let (service, _server) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let nodes = Nodes::new();
    let client = Client::new(service, "default");
    let reporter = Reporter { controller: MANAGER.into(), instance: None };
    let metrics = Metrics::new().unwrap();
    let health = Health::new(metrics.clone());
    let context = Context::new(client, settings(), Arc::new(nodes), reporter, metrics, health);
    let context = Context { reconcile_timeout: Duration::from_millis(20), ..context };

    let result = reconcile(Arc::new(begin().1), Arc::new(context)).await;
    assert!(matches!(result, Err(ReconcileError::Timeout)), "{result:?}");
}

#[tokio::test]
async fn a_panic_costs_one_pass_and_not_the_operator() {
    struct Faulty;

    #[async_trait::async_trait]
    impl Connector for Faulty {
        async fn pod_status(&self, _: std::net::IpAddr, _: &str) -> anyhow::Result<Option<Value>> {
            Ok(None)
        }

        fn archive(
            &self,
            control: SecretKey,
            address: std::net::SocketAddr,
            node: Option<cretoai_types::Hash>,
        ) -> cretoai_control::archive::ArchiveClient {
            Nodes::new().archive(control, address, node)
        }

        fn connect(&self, _control: &SecretKey) -> Result<Arc<dyn NodeClient>, NodeError> {
            panic!("an answer that nobody thought of")
        }
    }

    let (server, resource) = begin();
    let context = Arc::into_inner(context(&server, &Nodes::new())).unwrap();
    let context = Context { connector: Arc::new(Faulty), ..context };

    let result = reconcile(Arc::new(resource), Arc::new(context)).await;
    assert!(matches!(result, Err(ReconcileError::Panicked)), "{result:?}");
}

#[tokio::test]
async fn a_write_in_between_is_no_failure() {
    let (server, _, resource, context) = settled().await;
    let key =
        crate::resources::Key { kind: crate::resources::Kind::Service, name: "prod-api".into() };
    let live = server.lock().unwrap().objects[API].clone();

    let mut world = crate::testing::World::new(json!({"replicas": 4}));
    world.take(&Step::CreateAdminKey);
    world.take(&Step::CreateControlKey);
    let plan = world.plan();
    let step = plan
        .steps
        .iter()
        .find(|step| matches!(step, Step::Apply { desired, .. } if desired.key == key))
        .unwrap();

    let mut view = world.view();
    let mut stale = live;
    stale["metadata"]["resourceVersion"] = json!("0");
    view.live.insert(key, stale);
    let observation = Observation {
        control: None,
        view,
        admin: None,
        nodes: None,
        clock: crate::clock::Clock::system(),
    };

    assert_eq!(apply::apply(&context.client, &observation, step).await.unwrap(), None);
    let puts =
        server.lock().unwrap().log.iter().filter(|(method, _)| *method == Method::PUT).count();
    assert_eq!(puts, 2, "refused once as older, then done");
    drop(resource);
}

#[tokio::test]
async fn a_cluster_that_cannot_be_read_is_told_so_by_field_and_costs_only_itself() {
    let (server, resource) = begin();
    {
        let mut server = server.lock().unwrap();
        let object = server.objects.get_mut(CLUSTER).unwrap();
        object["spec"]["topologySpreadConstraints"] = json!([{
            "maxSkew": 3_000_000_000_u64, "topologyKey": "x", "whenUnsatisfiable": "DoNotSchedule",
        }]);
        object["metadata"]["generation"] = json!(7);
    }

    // The watch can still cache the object.
    let text = server.lock().unwrap().objects[CLUSTER].to_string();
    let guarded: kube::core::DeserializeGuard<CretoCluster> = serde_json::from_str(&text).unwrap();
    assert!(guarded.0.is_err());

    let context = context(&server, &Nodes::new());
    for _ in 0..3 {
        reconcile(Arc::new(guarded.clone()), Arc::clone(&context)).await.unwrap();
    }

    let published = events(&server);
    assert_eq!(
        published.iter().filter(|event| event.starts_with("InvalidSpec")).count(),
        1,
        "{published:?}"
    );
    let server = server.lock().unwrap();
    let conditions = server.objects[CLUSTER]["status"]["conditions"].as_array().unwrap();
    let degraded = conditions.iter().find(|condition| condition["type"] == "Degraded").unwrap();
    let message = degraded["message"].as_str().unwrap();
    assert_eq!(degraded["reason"], "InvalidSpec");
    assert!(
        message.contains("spec.topologySpreadConstraints[0].maxSkew")
            && message.contains("3000000000"),
        "{message}"
    );
    let writes = server.writes();
    assert!(
        writes.iter().all(|(_, path)| path.contains("/cretoclusters/") || path.contains("/events")),
        "{writes:?}"
    );
    assert_eq!(writes.iter().filter(|(_, path)| path.ends_with("/status")).count(), 1);
    drop(resource);
}

#[tokio::test]
async fn a_look_that_fails_is_no_news_about_the_chain() {
    let (server, _, resource, context) = settled().await;
    server.lock().unwrap().unreadable = Some("/services/".into());

    assert!(reconcile(Arc::clone(&resource), Arc::clone(&context)).await.is_err());
    {
        let server = server.lock().unwrap();
        let status = &server.objects[CLUSTER]["status"];
        let condition_of = |kind: &str| {
            let conditions = status["conditions"].as_array().unwrap();
            conditions.iter().find(|condition| condition["type"] == kind).unwrap().clone()
        };
        assert_eq!(condition_of("Ready")["status"], "True", "{status}");
        assert_eq!(condition_of("QuorumAvailable")["status"], "True");
        assert_eq!(condition_of("Progressing")["reason"], "ReconcileFailed");
        assert!(condition_of("Progressing")["message"].as_str().unwrap().contains("etcd is away"));
        assert_eq!(status["summary"]["nodes"], "4/4");
    }
    let published = events(&server).join("\n");
    assert!(!published.contains("QuorumLost"), "{published}");
}

#[tokio::test]
async fn an_operator_whose_clock_is_an_hour_behind_says_so() {
    let (server, resource) = begin();
    let nodes = Nodes { clock_ahead_ms: 3_600_000, ..Nodes::new() };
    let resource = Arc::new(resource);
    let context = context(&server, &nodes);

    first_reconciles(&server, &resource, &context, 3).await;
    let status = server.lock().unwrap().objects[CLUSTER]["status"].to_string();
    assert!(status.contains("OperatorClockOff"), "{status}");
}
