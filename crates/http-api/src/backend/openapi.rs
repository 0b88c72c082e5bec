//! Builds and serves the API's OpenAPI 3.1 document, and Swagger UI beside it. The server serves
//! both itself, so that they work without internet access.
//!
//! utoipa derives the document from the handlers. The `describe_*` functions then add what no
//! handler declares: the parameters and errors of middleware, and members that a response has
//! beside those of its Rust type. `docs/openapi.json` is a copy that a test compares.
//!
//! In the descriptions, a *payload* is the bytes that a client submits, an *entry* is a payload
//! that holds a log event, a *vertex* is one node's block of payloads, and a *record* is one
//! numbered step of the ledger's *chain*. A *stale read* is served by a server that may be behind.
//!
//! A *node* holds the ledger, and a *gateway* is the proxy in front of the nodes. Both serve this
//! document. A restore from a backup starts a new chain, so a reader's *position* (where it
//! continues to read) is valid only together with its chain.

use crate::{
    backend::{freshness::offers_stale_reads, parameters::takes_position, posted_read},
    http::{caching::etag_headers, error::ApiError},
};
use axum::{
    Router,
    body::Bytes,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Redirect, Response},
    routing::get,
};
use cretoai_client::{FORM, api::Problem};
use cretoai_control::report::{
    BackfillStatus, Conversion, NodeReport, PruningWaitStatus, StorageStatus,
};
use cretoai_entry::EntryDetails;
use std::{borrow::Cow, collections::BTreeMap, sync::Arc};
use utoipa::{
    IntoResponses, OpenApi, PartialSchema, ToSchema,
    openapi::{
        Content, Header, OpenApi as OpenApiDocument, Ref, RefOr, Response as ApiResponse,
        ResponseBuilder,
        path::{ParameterBuilder, ParameterIn},
        request_body::RequestBodyBuilder,
        schema::{ArrayBuilder, KnownFormat, ObjectBuilder, Schema, SchemaFormat, Type},
        security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme},
    },
};
use utoipa_axum::router::OpenApiRouter;
use utoipa_swagger_ui::Config;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "CretoAI node",
        description = "Submits payloads to the ledger and looks them up. 200 means that a payload \
            executed. Errors are problem documents (RFC 9457).",
        license(name = "Apache-2.0", identifier = "Apache-2.0"),
    ),
    // Relative to the document, so that a path prefix is kept.
    servers((url = ".")),
    tags(
        (name = "payloads", description = "Bytes that execute at most once"),
        (name = "records", description = "The chain in order"),
        (name = "entries", description = "Events from log shippers, and searching them"),
        (name = "evidence", description = "Proofs that a validator broke a rule"),
        (name = "status", description = "The status that one server reports"),
    ),
    components(schemas(Problem, StorageStatus, Conversion, BackfillStatus, PruningWaitStatus)),
)]
struct Document;

/// The schema of a body of raw bytes.
pub(crate) struct Binary;

impl PartialSchema for Binary {
    fn schema() -> RefOr<Schema> {
        let format = SchemaFormat::KnownFormat(KnownFormat::Binary);
        ObjectBuilder::new().schema_type(Type::String).format(Some(format)).into()
    }
}

impl ToSchema for Binary {}

/// Documents an error status of a route, whose body is a problem document. Each status has one
/// description for all routes.
pub(crate) struct ErrorResponse<const STATUS: u16>;

impl<const STATUS: u16> IntoResponses for ErrorResponse<STATUS> {
    fn responses() -> BTreeMap<String, RefOr<ApiResponse>> {
        let retry_after = Some(("Retry-After", u64::schema()));
        let outcome = Some(("X-Creto-Outcome", String::schema()));
        let (description, header) = match STATUS {
            400 => ("A header, a parameter or the body is wrong", None),
            401 => ("The request has no valid token", None),
            403 => ("The token does not allow this", None),
            404 => ("The server does not have it, or not yet", retry_after),
            408 => ("The body arrived too slowly", None),
            409 => (
                "The position is of another chain. After a restore, `resume` is where to go on",
                None,
            ),
            410 => (
                "The payload was ordered too late and will never execute, or the records have expired",
                outcome,
            ),
            413 => ("The body is too large", None),
            414 => ("The URL is too long", None),
            415 => ("The body has another content type", None),
            429 => (
                "Too many payloads are pending, or this caller sends too many requests",
                retry_after,
            ),
            431 => ("The request line and the headers are too long", None),
            503 => (
                "The server is not ready, behind, overloaded or stopping, or a write is undecided",
                retry_after,
            ),
            507 => ("The server's disk has too little free space", None),
            _ => ("The server failed", None),
        };

        let problem = Content::new(Some(Ref::from_schema_name("Problem")));
        let response =
            ResponseBuilder::new().description(description).content(Problem::CONTENT_TYPE, problem);
        let response = match header {
            Some((name, schema)) => response.header(name, Header::new(schema)),
            None => response,
        };
        BTreeMap::from([(STATUS.to_string(), response.build().into())])
    }
}

/// The failures of an OTLP request. The *intake* (the handlers for log shippers) responds in OTLP's
/// own format, but a request that never reaches it gets a problem document.
pub(crate) struct OtlpFailure;

impl IntoResponses for OtlpFailure {
    fn responses() -> BTreeMap<String, RefOr<ApiResponse>> {
        let response = ResponseBuilder::new()
            .description("A google.rpc.Status in the encoding of the request")
            .content("application/x-protobuf", Content::new(Some(Binary::schema())))
            .content("application/json", Content::new(Some(ObjectBuilder::new())))
            .content(Problem::CONTENT_TYPE, Content::new(Some(Ref::from_schema_name("Problem"))))
            .build();
        [400, 401, 403, 404, 413, 415, 503]
            .map(|status| (status.to_string(), response.clone().into()))
            .into()
    }
}

/// The properties of a server that change its OpenAPI document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Description {
    /// The document's title.
    pub title: &'static str,
    /// Whether requests need a bearer token.
    pub tokens: bool,
    /// Whether callers are rate-limited.
    pub rates: bool,
}

/// Adds these error responses to every operation that does not declare their status itself.
fn add_to_all_operations(
    document: &mut OpenApiDocument,
    responses: &BTreeMap<String, RefOr<ApiResponse>>,
) {
    for path in document.paths.paths.values_mut() {
        for operation in [&mut path.get, &mut path.post].into_iter().flatten() {
            for (status, response) in responses.clone() {
                operation.responses.responses.entry(status).or_insert(response);
            }
        }
    }
}

/// Adds the fields that only nodes report to `NodeStatus`, the name that generated clients use.
fn describe_node(document: &mut OpenApiDocument) {
    let schemas = &mut document.components.get_or_insert_default().schemas;
    if let Some(RefOr::T(Schema::Object(status))) = schemas.get_mut("NodeStatus")
        && let RefOr::T(Schema::AllOf(report)) = NodeReport::schema()
    {
        for part in report.items {
            if let RefOr::T(Schema::Object(fields)) = part {
                status.properties.extend(fields.properties);
            }
        }

        let catching_up = ObjectBuilder::new().schema_type(Type::Boolean).description(Some(
            "Whether the server may lack the newest records, and therefore serves only stale reads.",
        ));
        status.properties.insert("catchingUp".to_owned(), catching_up.into());

        let stale_since = ObjectBuilder::new().schema_type(Type::Integer).description(Some(
            "While the server is catching up, the time after which it may lack records.",
        ));
        status.properties.insert("staleSinceMs".to_owned(), stale_since.into());
    }
}

/// Adds the members that responses have beside those of the Rust types `EntryView` and `EntryPage`.
fn describe_entry(document: &mut OpenApiDocument) {
    let schemas = &mut document.components.get_or_insert_default().schemas;
    if let Some(RefOr::T(Schema::Object(entry))) = schemas.get_mut("EntryView")
        && let RefOr::T(Schema::Object(details)) = EntryDetails::schema()
    {
        entry.properties.extend(details.properties);
        let values = ArrayBuilder::new().items(ObjectBuilder::new().schema_type(Type::String));
        let columns = ObjectBuilder::new()
            .schema_type(Type::Object)
            .additional_properties(Some(Schema::Array(values.build())))
            .description(Some(
                "For each requested `column`, its first 32 values, cut to 512 bytes.",
            ));
        entry.properties.insert("columns".to_owned(), columns.into());
    }

    if let Some(RefOr::T(Schema::Object(page))) = schemas.get_mut("EntryPage") {
        let count = ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(1)).description(Some(
            "The events that may match but are left out, because a profile exceeded its budget.",
        ));
        page.properties.insert("unevaluated".to_owned(), count.into());
    }
}

/// Copies the members for warnings and advice from the schema of `Counts` to the other responses
/// that have them, but whose Rust types lack them.
fn describe_notices(document: &mut OpenApiDocument) {
    let schemas = &mut document.components.get_or_insert_default().schemas;
    let RefOr::T(Schema::Object(counts)) = cretoai_entry::Counts::schema() else { return };
    for (name, members) in [
        ("EntryPage", &["warningCodes", "advice", "adviceCodes"][..]),
        ("SourceList", &["warningCodes"]),
    ] {
        if let Some(RefOr::T(Schema::Object(response))) = schemas.get_mut(name) {
            let copied =
                counts.properties.iter().filter(|(member, _)| members.contains(&member.as_str()));
            response.properties.extend(copied.map(|(name, schema)| (name.clone(), schema.clone())));
        }
    }
}

/// Adds the parameter, the header and the members that tie a reader's position to its chain. A
/// middleware checks them, so no handler declares them.
fn describe_positions(document: &mut OpenApiDocument) {
    let chain_id =
        || ObjectBuilder::new().schema_type(Type::String).pattern(Some("^[0-9a-f]{64}$"));
    let parameter = ParameterBuilder::new().name("chain").parameter_in(ParameterIn::Query);
    let parameter = parameter.schema(Some(chain_id())).description(Some(
        "The `X-Creto-Chain` of the response that the position is from. With it, a position that \
         would skip events after a restore is refused.",
    ));
    let parameter = parameter.build();

    let paths = document.paths.paths.iter_mut().filter(|(path, _)| takes_position(path));
    for operation in paths.filter_map(|(_, path)| path.get.as_mut()) {
        operation.parameters.get_or_insert_default().push(RefOr::T(parameter.clone()));
        let responses = &mut operation.responses.responses;
        responses.extend(ErrorResponse::<409>::responses());
        if let Some(RefOr::T(success)) = responses.get_mut("200") {
            success.headers.insert("X-Creto-Chain".to_owned(), RefOr::T(Header::new(chain_id())));
        }
    }

    let schemas = &mut document.components.get_or_insert_default().schemas;
    for name in ["Counts", "EntryPage", "RecordPage"] {
        if let Some(RefOr::T(Schema::Object(page))) = schemas.get_mut(name) {
            let member = chain_id().description(Some("The chain of `next`. Send them together."));
            page.properties.insert("chain".to_owned(), member.into());
        }
    }

    let from = ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(1));
    let resume = ObjectBuilder::new()
        .description(Some(
            "The chain and the first sequence with which a reader goes on after a restore.",
        ))
        .property("chain", String::schema())
        .required("chain")
        .property("from", from)
        .required("from");
    schemas.insert("ResumePoint".to_owned(), resume.into());
    if let Some(RefOr::T(Schema::Object(problem))) = schemas.get_mut("Problem") {
        problem.properties.insert("resume".to_owned(), Ref::from_schema_name("ResumePoint").into());
    }
}

/// Adds the parameter and the header of a stale read, which a layer handles.
fn describe_stale_reads(document: &mut OpenApiDocument) {
    let parameter = ParameterBuilder::new()
        .name("stale")
        .parameter_in(ParameterIn::Query)
        .schema(Some(bool::schema()))
        .description(Some(
            "Accepts a result from a server that may be behind, instead of 503 `not_current`.",
        ))
        .build();
    let time = ObjectBuilder::new().schema_type(Type::String).description(Some(
        "Marks a stale read. What was written or hidden after this RFC 3339 time may be missing.",
    ));
    let header = Header::new(time);

    let paths = document.paths.paths.iter_mut().filter(|(path, _)| offers_stale_reads(path));
    for operation in paths.filter_map(|(_, path)| path.get.as_mut()) {
        operation.parameters.get_or_insert_default().push(RefOr::T(parameter.clone()));
        if let Some(RefOr::T(success)) = operation.responses.responses.get_mut("200") {
            success.headers.insert("X-Creto-Stale-Since".to_owned(), RefOr::T(header.clone()));
        }
    }
}

/// Adds the members with which the error of a write says how to repeat it.
fn describe_retries(document: &mut OpenApiDocument) {
    let schemas = &mut document.components.get_or_insert_default().schemas;
    let Some(RefOr::T(Schema::Object(problem))) = schemas.get_mut("Problem") else { return };

    let key = ObjectBuilder::new()
        .schema_type(Type::String)
        .description(Some("The `Idempotency-Key` with which a retry of the write adds no copy."));
    let valid_until = ObjectBuilder::new()
        .schema_type(Type::Integer)
        .description(Some("The `Valid-Until` of that retry."));
    let results = ArrayBuilder::new()
        .items(Ref::from_schema_name("BatchAnswer"))
        .description(Some("The result for each payload of a batch that has not executed whole."));

    problem.properties.insert("idempotencyKey".to_owned(), key.into());
    problem.properties.insert("validUntil".to_owned(), valid_until.into());
    problem.properties.insert("answers".to_owned(), results.into());
}

/// Adds the POST of each read that also takes its parameters in a form. It is derived from the GET.
fn describe_posted_reads(document: &mut OpenApiDocument) {
    for route in posted_read::ROUTES {
        let Some(path) = document.paths.paths.get_mut(route) else { continue };
        let Some(mut operation) = path.get.clone() else { continue };

        // Query parameters become fields of the form, and the others stay parameters.
        let mut form = ObjectBuilder::new();
        for parameter in operation.parameters.take().into_iter().flatten() {
            match parameter {
                RefOr::T(parameter) if parameter.parameter_in == ParameterIn::Query => {
                    let Some(mut schema) = parameter.schema else { continue };
                    if let RefOr::T(Schema::Object(value)) = &mut schema {
                        value.description = parameter.description;
                    }
                    form = form.property(parameter.name, schema);
                }
                other => operation.parameters.get_or_insert_default().push(other),
            }
        }

        let body = RequestBodyBuilder::new().content(FORM, Content::new(Some(form)));
        operation.request_body = Some(body.build().into());
        operation.operation_id = operation.operation_id.map(|id| format!("{id}_by_post"));
        operation.summary = Some("As the GET, with the parameters in the body.".to_owned());
        operation.description = Some(
            "Use it for a secret, because proxies log URLs. It is a read: it needs the same \
             rights as the GET, and has the same response. The body has at most 32 KiB."
                .to_owned(),
        );

        let body_errors = [
            ErrorResponse::<408>::responses(),
            ErrorResponse::<413>::responses(),
            ErrorResponse::<415>::responses(),
        ];
        operation.responses.responses.extend(body_errors.into_iter().flatten());
        path.post = Some(operation);
    }
}

/// Adds what a gateway's middleware returns, which no handler declares.
fn describe_gateway(document: &mut OpenApiDocument) {
    let components = document.components.get_or_insert_default();
    let problem = Content::new(Some(Ref::from_schema_name("Problem")));
    let forbidden = ResponseBuilder::new().content(Problem::CONTENT_TYPE, problem).description(
        "403 `forbidden_origin`: a gateway with CORS received a preflight request (OPTIONS, on any \
         path) from an origin that it does not allow",
    );
    components.responses.insert("ForbiddenOrigin".to_owned(), forbidden.build().into());
}

/// Completes the document, and renders it as indented JSON in the form of `docs/openapi.json`.
fn render(mut document: OpenApiDocument, description: Description) -> String {
    description.title.clone_into(&mut document.info.title);
    describe_node(&mut document);
    describe_entry(&mut document);
    describe_notices(&mut document);
    describe_positions(&mut document);
    describe_stale_reads(&mut document);
    describe_retries(&mut document);
    // This copies each GET, so it must follow the functions that add parameters to those.
    describe_posted_reads(&mut document);
    describe_gateway(&mut document);

    if description.tokens {
        let bearer = Http::new(HttpAuthScheme::Bearer);
        let components = document.components.get_or_insert_default();
        components.add_security_scheme("token", SecurityScheme::Http(bearer));
        document.security = Some(vec![SecurityRequirement::new("token", Vec::<String>::new())]);
        add_to_all_operations(&mut document, &ErrorResponse::<401>::responses());
        add_to_all_operations(&mut document, &ErrorResponse::<403>::responses());
        add_to_all_operations(&mut document, &ErrorResponse::<503>::responses());
    }
    if description.rates {
        add_to_all_operations(&mut document, &ErrorResponse::<429>::responses());
    }

    // The listener sends these. A valid query can be too long once it is percent-encoded.
    add_to_all_operations(&mut document, &ErrorResponse::<414>::responses());
    add_to_all_operations(&mut document, &ErrorResponse::<431>::responses());
    document.to_pretty_json().unwrap_or_default() + "\n"
}

/// Returns a router that serves `paths`, their document at `/openapi.json`, and Swagger UI at
/// `/docs`.
pub(crate) fn with_documents<S: Clone + Send + Sync + 'static>(
    paths: OpenApiRouter<S>,
    description: Description,
) -> Router<S> {
    let (router, document) =
        OpenApiRouter::with_openapi(Document::openapi()).merge(paths).split_for_parts();
    let text = Bytes::from(render(document, description));
    let tag = etag_headers(&text);

    // Without this setting the page would send the address of the document to a validator
    // elsewhere.
    let config = Arc::new(Config::from("../openapi.json").validator_url("none").use_base_layout());
    let page = move |path: String| {
        let config = Arc::clone(&config);
        async move { swagger(&path, config) }
    };
    let index = page.clone();

    router
        .route(
            "/openapi.json",
            get(async move || ([(header::CONTENT_TYPE, "application/json")], tag, text)),
        )
        // The redirect is relative, so that it keeps the path prefix of a reverse proxy.
        .route("/docs", get(async || Redirect::permanent("docs/")))
        .route("/docs/", get(move || index(String::new())))
        .route(
            "/docs/{*file}",
            get(move |axum::extract::Path(path): axum::extract::Path<String>| page(path)),
        )
}

/// Serves one of the embedded files of Swagger UI.
fn swagger(path: &str, config: Arc<Config<'static>>) -> Response {
    match utoipa_swagger_ui::serve(path, config) {
        Ok(Some(file)) => {
            let content_type = HeaderValue::from_str(&file.content_type);
            let content_type =
                content_type.unwrap_or(HeaderValue::from_static("application/octet-stream"));
            let tag = etag_headers(&file.bytes);
            // The largest file has 1.5 MB. Readers that do not read must not hold a copy each.
            let content = match file.bytes {
                Cow::Borrowed(bytes) => Bytes::from_static(bytes),
                Cow::Owned(bytes) => bytes.into(),
            };
            ([(header::CONTENT_TYPE, content_type)], tag, content).into_response()
        }
        Ok(None) => ApiError::new(StatusCode::NOT_FOUND, "no_such_path", "there is no such page")
            .field("path")
            .fix("open /docs/")
            .into_response(),
        Err(error) => ApiError::internal(format!("Swagger UI: {error}")).into_response(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use futures::FutureExt;
    use http_body_util::BodyExt;

    #[test]
    fn all_readers_of_a_large_file_share_its_bytes() {
        let read = || {
            let config = Arc::new(Config::from("/openapi.json"));
            let body = swagger("swagger-ui-bundle.js", config).into_body();
            body.collect().now_or_never().unwrap().unwrap().to_bytes()
        };
        let one = read();
        let other = read();
        assert!(one.len() > 1 << 20);
        assert_eq!(one.as_ptr(), other.as_ptr());
    }
}
