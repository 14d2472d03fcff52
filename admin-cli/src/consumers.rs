//! `quoratectl consumers`: the common resource subcommands, and those that change one consumer.

mod view;

pub use view::ConsumerView;

use crate::client;
use crate::command_line::{ConsumerPage, ConsumerUpdate, ConsumersVerb, LimitUsage, NewConsumer, ResourceVerb};
use crate::exit::Failure;
use crate::keys;
use crate::render::{Block, CommandOutput};
use crate::resources::{self, KindArg, resources};
use crate::session::Session;
use crate::written::Written;
use proto::admin::consumers_client::ConsumersClient;
use proto::admin::{
    ConsumerInfo, CreateConsumerRequest, EraseConsumerRequest, ErasureRemainder, LimitUsageRequest,
    ListConsumersRequest, ReleaseConsumerRequest, ResourceInfo, SetConsumerEnabledRequest, UpdateConsumerRequest,
};
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use tonic::transport::Channel;

/// Runs a `consumers` subcommand.
pub async fn run(session: &Session, verb: ConsumersVerb) -> Result<CommandOutput, Failure> {
    match verb {
        ConsumersVerb::Create(new) => create(session, new).await,
        ConsumersVerb::Update(changes) => update(session, changes).await,
        // Nodes of every release serve this call.
        ConsumersVerb::List(ConsumerPage { owner: None, after: None, limit: None, wanted, wide })
            if wanted.is_empty() =>
        {
            resources::list(session, KindArg::Consumer, wide).await
        }
        ConsumersVerb::List(page) => list(session, page).await,
        ConsumersVerb::Get { name } => resources::run(session, KindArg::Consumer, ResourceVerb::Get { name }).await,
        ConsumersVerb::Delete { name } => {
            resources::run(session, KindArg::Consumer, ResourceVerb::Delete { name }).await
        }
        ConsumersVerb::Erase { name } => {
            session.confirm(&format!("Erase consumer {name}, with its keys and attributes? This cannot be undone."))?;
            erase(session, name).await
        }
        ConsumersVerb::Release { name } => {
            session.confirm(&format!("Let tokens that name the deleted consumer {name} pass as subjects?"))?;
            let call = async |channel, write| {
                consumers(channel).release(ReleaseConsumerRequest { write: Some(write), name: name.clone() }).await
            };
            let result = session.client.write("quoratectl audit", call).await?;
            Ok(Written::from(result).answer(format!("The name {name} is released.")))
        }
        ConsumersVerb::Disable { name } => {
            session.confirm(&format!("Disable consumer {name} and reject all its keys?"))?;
            enable(session, name, false).await
        }
        ConsumersVerb::Enable { name } => enable(session, name, true).await,
    }
}

fn consumers(channel: Channel) -> ConsumersClient<Channel> {
    ConsumersClient::new(channel).max_decoding_message_size(client::ANSWER_BYTES_MAX)
}

async fn create(session: &Session, NewConsumer { name, roles, set }: NewConsumer) -> Result<CommandOutput, Failure> {
    let request = CreateConsumerRequest { write: None, name: name.clone(), roles, attributes: attributes(set)? };
    let call = async |channel, write| {
        consumers(channel).create(CreateConsumerRequest { write: Some(write), ..request.clone() }).await
    };
    let reply = session.client.write(&format!("quoratectl consumers get {name}"), call).await?;
    Ok(Written::from_answer(reply.result)?.answer(format!("Consumer {name} is created.")))
}

async fn update(session: &Session, changes: ConsumerUpdate) -> Result<CommandOutput, Failure> {
    let ConsumerUpdate { name, set, unset, add_roles, remove_roles } = changes;
    let set = attributes(set)?;
    let request = UpdateConsumerRequest { write: None, name: name.clone(), set, unset, add_roles, remove_roles };
    let call = async |channel, write| {
        consumers(channel).update(UpdateConsumerRequest { write: Some(write), ..request.clone() }).await
    };
    let reply = session.client.write(&format!("quoratectl consumers get {name}"), call).await?;
    Ok(Written::from_answer(reply.result)?.answer(format!("Consumer {name} is updated.")))
}

async fn erase(session: &Session, name: String) -> Result<CommandOutput, Failure> {
    #[derive(Serialize)]
    struct Data {
        name: String,
        remains: Vec<Value>,
        #[serde(flatten)]
        written: Written,
    }
    let call = async |channel, write| {
        let request = EraseConsumerRequest { write: Some(write), name: name.clone(), delete_credit: session.yes };
        consumers(channel).erase(request).await
    };
    let reply = session.client.write("repeat the command: erasing again is safe", call).await?;
    let written = Written::from_answer(reply.result)?;
    let remains = reply.remains.iter().map(|one| json!({ "place": one.place, "what": one.what, "until": one.until }));
    let remains = remains.collect();
    let rows = reply.remains.into_iter().map(|ErasureRemainder { place, what, until }| vec![place, what, until]);
    let people = vec![
        Block::Text(format!("Consumer {name} is erased.\n{}", written.sentence())),
        Block::Table(vec!["REMAINS IN", "WHAT", "UNTIL"], rows.collect(), ""),
    ];
    let notices = written.notices();
    Ok(CommandOutput::new(Data { name, remains, written }, people).with_notices(notices))
}

fn attributes(set: Vec<(String, String)>) -> Result<BTreeMap<String, String>, Failure> {
    let mut attributes = BTreeMap::new();
    for (name, value) in set {
        if attributes.insert(name.clone(), value).is_some() {
            return Err(Failure::usage(format!("--set names the attribute {name:?} twice"), "give it one value"));
        }
    }
    Ok(attributes)
}

/// Fetches pages until the list has `limit` consumers or ends.
async fn list(session: &Session, page: ConsumerPage) -> Result<CommandOutput, Failure> {
    let ConsumerPage { owner, after, limit, wanted, wide } = page;
    let is_wanted = |one: &ConsumerInfo| wanted.iter().all(|(name, value)| one.attributes.get(name) == Some(value));
    let most = limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    let mut request = ListConsumersRequest {
        owner: owner.unwrap_or_default(),
        after: after.unwrap_or_default(),
        // With a filter, any number of consumers may lie between two that match.
        limit: limit.filter(|_| wanted.is_empty()).unwrap_or(u32::MAX),
    };
    let mut found = Vec::new();
    loop {
        let page = session.client.read(async |channel| consumers(channel).list(request.clone()).await).await?;
        request.after = page.next;
        found.extend(page.consumers.into_iter().filter(is_wanted).map(as_resource));
        if request.after.is_empty() || found.len() >= most {
            break;
        }
        session.client.restart();
    }
    if found.len() > most {
        found.truncate(most);
        request.after = found.last().map(|last| last.name.clone()).unwrap_or_default();
    }
    let more = (!request.after.is_empty()).then(|| format!("note: continue with --after {}", request.after));
    Ok(resources::listed(session, KindArg::Consumer, found, wide)?.with_notices(more))
}

/// A consumer in the form that a list of any resources has.
fn as_resource(consumer: ConsumerInfo) -> ResourceInfo {
    let ConsumerInfo { name, roles, attributes, certificates, enabled, owner, keys, revision } = consumer;
    let lists = [("roles", roles), ("certificates", certificates)].into_iter().filter(|(_, list)| !list.is_empty());
    let mut spec: Map<String, Value> = lists.map(|(field, list)| (field.to_owned(), list.into())).collect();
    spec.extend(attributes.into_iter().map(|(name, value)| (name, value.into())));
    ResourceInfo {
        name,
        revision,
        json: Value::Object(spec).to_string(),
        enabled,
        keys,
        owner,
        ..ResourceInfo::default()
    }
}

/// Names a bucket for a provisioner, which may not read the limit's `per`. A single `--subject` is split at every
/// comma, and a key that the cluster issued is replaced by its id.
pub fn bucket(asked: LimitUsage) -> LimitUsageRequest {
    let mut subject = units::subject::WrittenSubject::typed(usize::MAX, asked.subject).parts;
    for part in subject.iter_mut().filter(|part| keys::is_id(keys::id_of(part))) {
        *part = keys::id_of(part).to_owned();
    }
    LimitUsageRequest { name: asked.name, subject, overflow: asked.overflow, rule_only: false }
}

async fn enable(session: &Session, name: String, enabled: bool) -> Result<CommandOutput, Failure> {
    let result = session
        .client
        .write(&format!("quoratectl consumers get {name}"), async |channel, write| {
            let request = SetConsumerEnabledRequest { write: Some(write), name: name.clone(), enabled };
            resources(channel).set_consumer_enabled(request).await
        })
        .await?;
    let what = if enabled { "enabled" } else { "disabled" };
    Ok(Written::from(result).answer(format!("Consumer {name} is {what}.")))
}
