//! The Terraform provider: this program, run under the name `terraform-provider-quorate`. This file lists the resource
//! types and dispatches Terraform's calls. The plugin protocol is in the `terraform` crate. Each resource type has its
//! own file. All kinds from resource files share one implementation, so a new kind only needs a line in `KINDS`.

mod document;
mod foreign_keys;
mod key;
mod limit_override;
mod operator;
mod secret;
mod set;
mod settings;

use crate::client::{AdminClient, WriteSettings, fence};
use crate::context::Context;
use crate::exit::Failure;
use crate::render::{Format, Printer};
use crate::renewal;
use crate::session::Session;
use document::{KINDS, ResourceType};
use futures::StreamExt;
use serde_json::Value as Json;
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use terraform::value::{get, is_known, text, texts, unknown, with};
use terraform::{Attribute, AttributeSource, ProviderDiagnostic, ProviderRequest, ProviderResponse, Schemas, Value};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// The program name that Terraform looks for.
const PROGRAM: &str = "terraform-provider-quorate";
/// Timeout for one change. Long because the cluster may be electing a leader.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long to retry deleting a resource that is still referenced. Terraform deletes a resource concurrently with
/// updating the resources that referenced it.
const REFERENCED_TIMEOUT: Duration = Duration::from_secs(15);
/// Pause between delete attempts.
const REFERENCED_PAUSE: Duration = Duration::from_millis(200);
/// Maximum concurrent calls: more than Terraform's default parallelism.
const QUESTIONS_MAX: usize = 32;
/// Private state that marks an imported resource. The cluster does not report every attribute that a configuration
/// sets.
const IMPORTED: &[u8] = b"imported";
/// The attributes that the cluster does not report. An imported resource adopts them from the configuration.
const UNREPORTED: [&str; 2] = ["lasts", "certificate_request_pem"];

const PROVIDER: &[Attribute] = &[
    Attribute {
        name: "context",
        kind: "\"string\"",
        description: "A context file or context name, as for `quoratectl --context`. Defaults to $QUORATE_CONTEXT.",
        value_source: AttributeSource::OptionalInConfiguration,
        is_sensitive: false,
    },
    Attribute {
        name: "endpoints",
        kind: "[\"list\",\"string\"]",
        description: "Nodes (HOST:PORT) to use instead of the context's endpoints.",
        value_source: AttributeSource::OptionalInConfiguration,
        is_sensitive: false,
    },
];

/// Whether Terraform started this program as a provider. Terraform's other child processes get the same environment, so
/// the program name is checked too.
pub fn is_started_by_terraform() -> bool {
    let name = std::env::args_os().next();
    let name = name.as_deref().and_then(|name| Path::new(name).file_name()?.to_str());
    terraform::is_started_by_terraform() && name.is_some_and(|name| name.starts_with(PROGRAM))
}

/// Serves Terraform until it is done.
pub fn run() -> ExitCode {
    let printer = Printer::new(Format::Table);
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            printer.failure(&Failure::local(format!("the program cannot start: {error}")));
            return ExitCode::FAILURE;
        }
    };
    let (ask, questions) = mpsc::channel(QUESTIONS_MAX);
    let provider = Provider::default();
    let served = runtime.block_on(async {
        let answering = ReceiverStream::new(questions).for_each_concurrent(
            QUESTIONS_MAX,
            async |question: terraform::ProviderCall| {
                let (ask, answer) = question.split();
                provider.planned_keys.begin_call(matches!(ask, ProviderRequest::Read { .. }));
                let response = provider.answer(ask).await;
                provider.planned_keys.end_call();
                answer(response);
            },
        );
        tokio::select! {
            served = terraform::serve(schemas(), ask) => served,
            () = answering => Ok(()),
        }
    });
    match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            printer.failure(&Failure::local(error.to_string()));
            ExitCode::FAILURE
        }
    }
}

fn schemas() -> Schemas {
    let documents = KINDS.iter().map(|kind| (kind.kind, (kind.description, kind.attributes)));
    let others = [
        ("resources", (set::DESCRIPTION, set::ATTRIBUTES)),
        ("key", (key::DESCRIPTION, key::ATTRIBUTES)),
        ("limit_override", (limit_override::DESCRIPTION, limit_override::ATTRIBUTES)),
        ("operator", (operator::DESCRIPTION, operator::ATTRIBUTES)),
        ("secret", (secret::DESCRIPTION, secret::ATTRIBUTES)),
        ("settings", (settings::DESCRIPTION, settings::ATTRIBUTES)),
    ];
    let resources = documents.chain(others).map(|(name, schema)| (format!("quorate_{name}"), schema));
    Schemas { provider: PROVIDER, resources: resources.collect() }
}

/// The provider's state during one Terraform run.
#[derive(Default)]
struct Provider {
    session: OnceCell<Session>,
    /// The resources planned so far in this run, by section and name. They are validated together with later resources
    /// that reference them.
    planned: RefCell<BTreeMap<(&'static str, String), Json>>,
    /// Secrets that this run will set first.
    planned_secrets: RefCell<BTreeSet<String>>,
    planned_keys: foreign_keys::KeyPlans,
}

impl Provider {
    async fn answer(&self, ask: ProviderRequest) -> ProviderResponse {
        match ask {
            ProviderRequest::Configure { config } => match self.configure(&config).await {
                Ok(()) => ProviderResponse::state(Value::Nil),
                Err(failure) => refused(Value::Nil, Vec::new(), failure),
            },
            ProviderRequest::Read { kind, state, private } => {
                let read = self.read(&kind, &state, &private).await;
                read.unwrap_or_else(|failure| refused(state, private, failure))
            }
            ProviderRequest::Plan { kind, prior, proposed, private } => {
                let planned = self.plan(&kind, &prior, proposed, &private).await;
                planned.unwrap_or_else(|failure| refused(prior, private, failure))
            }
            ProviderRequest::Apply { kind, prior, planned, private } => {
                let change = async {
                    match planned {
                        Value::Nil => self.delete(&kind, &prior).await,
                        planned => self.apply(&kind, &prior, planned).await,
                    }
                };
                match fence::checked(Box::pin(change)).await {
                    (Ok(done), None) => done,
                    (Ok(done), Some(pending)) => unconfirmed(done, prior, private, pending),
                    (Err(failure), _) => refused(prior, private, failure),
                }
            }
            ProviderRequest::Import { kind, id } => {
                let imported = self.import(&kind, &id).await;
                imported.unwrap_or_else(|failure| refused(Value::Nil, Vec::new(), failure))
            }
        }
    }

    /// Loads the context and renews the certificate if it is due. Otherwise the cluster is not contacted until a
    /// resource needs it.
    async fn configure(&self, config: &Value) -> Result<(), Failure> {
        if !is_known(config) {
            return Err(Failure::usage(
                "the provider's configuration depends on values that are known only after apply",
                "name a context that already exists",
            ));
        }
        let chosen = match text(config, "context") {
            "" => std::env::var("QUORATE_CONTEXT").ok(),
            chosen => Some(chosen.to_owned()),
        };
        let context = Context::load(chosen.as_deref())?;
        let client = AdminClient::new(&context, texts(config, "endpoints"), Some(TIMEOUT), WriteSettings::default())?;
        let session = Session { client, context, printer: Printer::new(Format::Table), yes: true };
        renewal::renew_if_due(&session).await;
        // Terraform configures a provider only once.
        let _ = self.session.set(session);
        Ok(())
    }

    fn session(&self) -> Result<&Session, Failure> {
        let session = self.session.get().ok_or_else(|| Failure::local("the provider is not configured"))?;
        session.client.restart();
        Ok(session)
    }

    async fn read(&self, kind: &str, state: &Value, private: &[u8]) -> Result<ProviderResponse, Failure> {
        let session = self.session()?;
        match ResourceType::of(kind)? {
            ResourceType::Document(kind) => document::read(session, kind, state, private).await,
            ResourceType::Set => set::read(session, state).await,
            ResourceType::Key => key::read(session, state, private).await,
            ResourceType::LimitOverride => limit_override::read(session, state).await,
            ResourceType::Operator => operator::read(session, state, private).await,
            ResourceType::Secret => secret::read(session, state, private).await,
            ResourceType::Settings => settings::read(session, state).await,
        }
    }

    async fn plan(
        &self,
        kind: &str,
        prior: &Value,
        proposed: Value,
        private: &[u8],
    ) -> Result<ProviderResponse, Failure> {
        if proposed.is_nil() {
            let deleted = match ResourceType::of(kind)? {
                ResourceType::Document(kind) => vec![kind.resource(prior)],
                ResourceType::Set => set::names(&set::held(prior)),
                ResourceType::Key => {
                    self.planned_keys.revoke(text(prior, "id"));
                    Vec::new()
                }
                _ => Vec::new(),
            };
            self.plan_deletion(deleted.clone()).await?;
            for consumer in deleted.iter().filter(|resource| resource.kind == "consumer") {
                self.planned_keys.check_deletion(self.session()?, &consumer.name).await?;
            }
            return Ok(ProviderResponse::state(Value::Nil).keep(private));
        }
        match ResourceType::of(kind)? {
            ResourceType::Document(kind) => self.plan_document(kind, prior, proposed, private).await,
            ResourceType::Set => set::plan(self.session()?, prior, proposed).await,
            ResourceType::Key => {
                let planned = plan_update(key::ATTRIBUTES, &key::UPDATED_IN_PLACE, prior, proposed, private);
                if !planned.replace.is_empty() {
                    self.planned_keys.revoke(text(prior, "id"));
                }
                Ok(planned)
            }
            ResourceType::LimitOverride => limit_override::plan(prior, proposed),
            ResourceType::Operator => {
                Ok(plan_update(operator::ATTRIBUTES, &operator::UPDATED_IN_PLACE, prior, proposed, private))
            }
            ResourceType::Secret => {
                if prior.is_nil() {
                    self.planned_secrets.borrow_mut().insert(text(&proposed, "name").to_owned());
                }
                Ok(secret::plan(prior, proposed, private))
            }
            ResourceType::Settings => Ok(settings::plan(proposed)),
        }
    }

    async fn apply(&self, kind: &str, prior: &Value, planned: Value) -> Result<ProviderResponse, Failure> {
        let session = self.session()?;
        if prior.is_nil() {
            self.check_absent(kind, &planned).await?;
        }
        match ResourceType::of(kind)? {
            ResourceType::Document(kind) => document::apply(session, kind, planned).await,
            ResourceType::Set => set::apply(session, prior, planned).await,
            ResourceType::Operator if !prior.is_nil() && operator::is_updated(prior, &planned) => {
                operator::update(session, prior, planned).await
            }
            // Any other update in place only records another spelling, or configured attributes of an imported resource that
            // the cluster does not report.
            ResourceType::Operator if !prior.is_nil() => Ok(ProviderResponse::state(planned)),
            ResourceType::Key if !prior.is_nil() => key::update(session, prior, planned).await,
            ResourceType::Key => key::create(session, planned).await,
            ResourceType::LimitOverride => limit_override::set(session, planned).await,
            ResourceType::Operator => operator::create(session, planned).await,
            ResourceType::Secret => secret::set(session, planned).await,
            ResourceType::Settings => settings::put(session, planned).await,
        }
    }

    /// Rejects the creation of what exists, which `destroy` would then delete. A plan cannot check this, because the same
    /// run may delete the object first.
    async fn check_absent(&self, kind: &str, planned: &Value) -> Result<(), Failure> {
        let id = match ResourceType::of(kind)? {
            ResourceType::Document(kind) => kind.resource(planned).name,
            ResourceType::Secret => text(planned, "name").to_owned(),
            ResourceType::LimitOverride => format!("{}/{}", text(planned, "limit"), text(planned, "subject")),
            // A set checks each of its resources, the cluster rejects an operator's name, and `destroy` keeps settings.
            ResourceType::Set | ResourceType::Key | ResourceType::Operator | ResourceType::Settings => return Ok(()),
        };
        if self.read(kind, planned, b"").await?.state.is_nil() {
            return Ok(());
        }
        let hint = format!("choose another name, or adopt it with `terraform import {kind}.NAME {id}`");
        Err(Failure::new(crate::exit::Exit::Refused, "already_exists", format!("the {kind} {id} already exists"), hint))
    }

    async fn delete(&self, kind: &str, prior: &Value) -> Result<ProviderResponse, Failure> {
        let session = self.session()?;
        let begun = std::time::Instant::now();
        let mut response = ProviderResponse::state(Value::Nil);
        loop {
            let deleted = match ResourceType::of(kind)? {
                ResourceType::Document(kind) => document::delete(session, kind, prior).await,
                ResourceType::Set => set::delete(session, prior).await,
                ResourceType::Key => key::revoke(session, prior).await.map(|notices| {
                    let place = |message| proto::admin::Place { message, ..Default::default() };
                    response.remarks.extend(notices.into_iter().map(|notice| remark(&place(notice))));
                }),
                ResourceType::LimitOverride => limit_override::remove(session, prior).await,
                ResourceType::Operator => operator::revoke(session, prior).await,
                ResourceType::Secret => secret::delete(session, prior).await,
                // Settings cannot be deleted: they exist as long as the cluster does.
                ResourceType::Settings => Ok(()),
            };
            match deleted {
                Err(failure) if failure.kind == "not_found" => return Ok(response),
                Err(failure) if failure.kind == "referenced" && begun.elapsed() < REFERENCED_TIMEOUT => {
                    tokio::time::sleep(REFERENCED_PAUSE).await;
                }
                deleted => return deleted.map(|()| response),
            }
        }
    }

    async fn import(&self, kind: &str, id: &str) -> Result<ProviderResponse, Failure> {
        let session = self.session()?;
        match ResourceType::of(kind)? {
            ResourceType::Document(kind) => document::import(session, kind, id).await,
            ResourceType::Set => set::import(session).await,
            ResourceType::Key => key::import(session, id).await,
            ResourceType::LimitOverride => limit_override::import(session, id).await,
            ResourceType::Operator => operator::import(session, id).await,
            ResourceType::Secret => secret::import(session, id).await,
            ResourceType::Settings => settings::import(session).await,
        }
    }
}

/// Plans a resource that any change replaces, except one of the attributes `in_place`.
fn plan_update(
    attributes: &[Attribute],
    in_place: &[&str],
    prior: &Value,
    proposed: Value,
    private: &[u8],
) -> ProviderResponse {
    let updated = in_place.iter().fold(prior.clone(), |state, name| with(state, name, get(&proposed, name).clone()));
    plan(attributes, &updated, proposed, private)
}

/// Plans an immutable resource: any change replaces it.
fn plan(attributes: &[Attribute], prior: &Value, proposed: Value, private: &[u8]) -> ProviderResponse {
    let told = |attribute: &&Attribute| attribute.value_source != AttributeSource::Provider;
    let differs = |attribute: &&Attribute| {
        let before = get(prior, attribute.name);
        let is_adopted = private == IMPORTED && before.is_nil() && UNREPORTED.contains(&attribute.name);
        !is_adopted && !is_same(before, get(&proposed, attribute.name))
    };
    let replace: Vec<_> = match prior {
        Value::Nil => Vec::new(),
        _ => attributes.iter().filter(told).filter(differs).map(|attribute| attribute.name).collect(),
    };
    let is_new = prior.is_nil() || !replace.is_empty();
    let made = attributes.iter().filter(|attribute| is_new && attribute.value_source == AttributeSource::Provider);
    let state = made.fold(proposed.clone(), |state, attribute| with(state, attribute.name, unknown()));
    ProviderResponse { replace, ..ProviderResponse::state(state).keep(private) }
}

/// Sets an attribute to the cluster's value, unless the state has the same value in another spelling.
fn told(state: Value, name: &str, value: Value) -> Value {
    if is_same(&value, get(&state, name)) { state } else { with(state, name, value) }
}

/// Whether two values mean the same to the cluster. Null equals an empty value, and lists are compared as sets.
fn is_same(one: &Value, other: &Value) -> bool {
    let is_empty =
        |value: &Value| value.is_nil() || value.as_str() == Some("") || value.as_array().is_some_and(Vec::is_empty);
    match (one.as_array(), other.as_array()) {
        (Some(one), Some(other)) => {
            one.iter().all(|item| other.contains(item)) && other.iter().all(|item| one.contains(item))
        }
        _ => one == other || (is_empty(one) && is_empty(other)),
    }
}

fn refused(state: Value, private: Vec<u8>, failure: Failure) -> ProviderResponse {
    let failure = failure.redacted();
    let mut remarks: Vec<ProviderDiagnostic> =
        failure.places.iter().map(|place| ProviderDiagnostic { is_error: true, ..remark(place) }).collect();
    // The places of an invalid file say everything. Those of a rejected change lack its cause and remedy.
    if remarks.is_empty() || failure.kind != "invalid" {
        remarks.push(ProviderDiagnostic {
            is_error: true,
            summary: failure.message,
            detail: failure.hint,
            attribute: None,
        });
    }
    ProviderResponse { remarks, ..ProviderResponse::state(state).keep(private) }
}

/// Fails a change that is committed, but that a node has not confirmed. Terraform still stores the new state, which may
/// hold the only copy of a key. A deleted resource stays in the state until the next refresh.
fn unconfirmed(mut done: ProviderResponse, prior: Value, private: Vec<u8>, pending: Failure) -> ProviderResponse {
    if done.state.is_nil() {
        return refused(prior, private, pending);
    }
    let keep = "run `terraform untaint` for this resource, or the next apply replaces it";
    let pending = if prior.is_nil() { pending.with_hint(keep) } else { pending };
    done.remarks.extend(refused(Value::Nil, Vec::new(), pending).remarks);
    done
}

/// Converts a diagnostic about a resource into a Terraform warning.
fn remark(place: &proto::admin::Place) -> ProviderDiagnostic {
    let summary = match place.field.as_str() {
        "" => place.message.clone(),
        field => format!("{field}: {}", place.message),
    };
    ProviderDiagnostic { is_error: false, summary, detail: String::new(), attribute: None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use terraform::value::object;

    fn list(texts: &[&str]) -> Value {
        Value::Array(texts.iter().map(|text| Value::from(*text)).collect())
    }

    #[test]
    fn an_unconfirmed_change_fails_and_loses_no_state() {
        let key = object([("key", "qk_secret".into())]);
        for (prior, new) in [(Value::Nil, key.clone()), (key.clone(), Value::Nil)] {
            let response = unconfirmed(ProviderResponse::state(new), prior, Vec::new(), Failure::local("pending"));
            assert_eq!(response.state, key);
            assert!(response.remarks.iter().any(|remark| remark.is_error && remark.summary == "pending"));
        }
    }

    #[test]
    fn the_order_of_scopes_is_no_change() {
        let configured = object([("scopes", list(&["write", "read"]))]);
        assert_eq!(told(configured.clone(), "scopes", list(&["read", "write"])), configured);
        assert_eq!(told(configured, "scopes", list(&["read"])), object([("scopes", list(&["read"]))]));
    }

    #[test]
    fn an_imported_key_is_replaced_only_for_another_consumer() {
        let imported = object([("scopes", Value::Nil), ("lasts", Value::Nil)]);
        let replaced = |name: &str, value: Value| {
            let proposed = with(imported.clone(), name, value);
            plan_update(key::ATTRIBUTES, &key::UPDATED_IN_PLACE, &imported, proposed, IMPORTED).replace
        };
        assert_eq!(replaced("consumer", "other".into()), ["consumer"]);
        assert!(replaced("scopes", list(&["read"])).is_empty());
        assert!(replaced("lasts", "90d".into()).is_empty());
    }
}
