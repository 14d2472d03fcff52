//! Tests of admin writes that are repeated or that race, through the services of one running node.

use super::{Kind, Port, name, request, token, until};
use machine::{Actor, Command, Outcome, RequestId, command::Precondition, operator::Role, token::token_id};
use proto::admin::{
    ApplyRequest, DeleteResourceRequest, ImportKey, ImportKeysRequest, ListSecretsRequest, MemberRequest,
    ResealSecretsRequest, ResourceFile, RevokeJoinTokenRequest, SetSecretRequest, WriteOptions,
    cluster_client::ClusterClient, keys_client::KeysClient, members_client::MembersClient,
    resources_client::ResourcesClient, secrets_client::SecretsClient,
};
use raft::Fence;
use tonic::Code;

const ADMIN: Kind = Kind::Operator(Role::Admin);

fn options(request: RequestId, if_revision: Option<u64>) -> WriteOptions {
    WriteOptions {
        request_random: request.random.to_be_bytes().to_vec(),
        request_issued_ms: request.issued.0,
        if_revision,
        no_wait: true,
        ..WriteOptions::default()
    }
}

/// A new request that applies the consumer `acme`.
fn apply_acme(if_revision: Option<u64>) -> ApplyRequest {
    let text = "consumers: {acme: {}}\n".to_owned();
    let files = vec![ResourceFile { name: "acme.yaml".to_owned(), text, attached: Vec::new() }];
    ApplyRequest { write: Some(options(request(), if_revision)), files, ..ApplyRequest::default() }
}

fn delete_acme(request: RequestId) -> DeleteResourceRequest {
    DeleteResourceRequest {
        write: Some(options(request, None)),
        kind: "consumer".to_owned(),
        name: "acme".to_owned(),
        owner: String::new(),
        delete_credit: false,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_apply_or_delete_gets_the_outcome_of_its_first_attempt() {
    let port = Port::open().await;
    let mut client = ResourcesClient::new(port.channel(ADMIN).await);
    let revision = port.raft.read().await.unwrap().registry.revision;
    let apply = apply_acme(Some(revision));
    let first = client.apply(apply.clone()).await.unwrap().into_inner().result.unwrap();
    let retry = client.apply(apply).await.unwrap().into_inner().result.unwrap();
    assert_eq!(retry.revision, first.revision);
    assert_eq!(client.apply(apply_acme(Some(revision))).await.unwrap_err().code(), Code::Aborted, "a new request");

    let delete = delete_acme(request());
    let first = client.delete(delete.clone()).await.unwrap().into_inner();
    assert_eq!(client.delete(delete).await.unwrap().into_inner().revision, first.revision);
    assert_eq!(client.delete(delete_acme(request())).await.unwrap_err().code(), Code::NotFound, "a new request");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_delete_finds_an_attempt_that_was_planned_twice() {
    let port = Port::open().await;
    let mut client = ResourcesClient::new(port.channel(ADMIN).await);
    client.apply(apply_acme(None)).await.unwrap();
    // The first plan of this request conflicts, so the deletion is applied under a derived request id.
    let id = request();
    let stale = Command::ApplyResources { validated_against: u64::MAX, changes: Vec::new() };
    let written = port.raft.propose(id, Actor::Operator(name("admin")), stale, Fence::None).await.unwrap();
    assert!(matches!(written.outcome, Outcome::Refused(_)), "{written:?}");
    let first = client.delete(delete_acme(id)).await.unwrap().into_inner();
    assert_eq!(client.delete(delete_acme(id)).await.unwrap().into_inner().revision, first.revision);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_member_change_gets_the_outcome_of_its_first_attempt() {
    let port = Port::open().await;
    let mut client = MembersClient::new(port.channel(ADMIN).await);
    let id = port.ids[&Kind::Voter];
    let change = |if_revision| MemberRequest {
        write: Some(options(request(), if_revision)),
        member: id.to_string(),
        force: false,
    };
    let revision = port.raft.read().await.unwrap().registry.members[&id].revision;
    let demote = change(Some(revision));
    let first = client.demote(demote.clone()).await.unwrap().into_inner();
    assert_eq!(client.demote(demote).await.unwrap().into_inner().revision, first.revision);
    assert_eq!(client.demote(change(Some(revision))).await.unwrap_err().code(), Code::Aborted, "a new request");

    let remove = change(None);
    let first = client.remove(remove.clone()).await.unwrap().into_inner();
    until("the removed node's end", async || (!port.raft.view().registry.members.contains_key(&id)).then_some(()))
        .await;
    assert_eq!(client.remove(remove).await.unwrap().into_inner().revision, first.revision);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_join_token_revocation_gets_the_outcome_of_its_first_attempt() {
    let port = Port::open().await;
    let mut client = ClusterClient::new(port.channel(ADMIN).await);
    port.write(Command::CreateJoinToken(token([99; 32]))).await;
    let revoke = RevokeJoinTokenRequest { write: Some(options(request(), None)), id: token_id(&[99; 32]) };
    let first = client.revoke_join_token(revoke.clone()).await.unwrap().into_inner();
    assert_eq!(client.revoke_join_token(revoke).await.unwrap().into_inner().revision, first.revision);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_races_a_reseal_does_not_bring_the_old_key_back() {
    let port = Port::open().await;
    let mut client = SecretsClient::new(port.channel(ADMIN).await);
    let write = || Some(options(request(), None));
    let set = |secret: &str| SetSecretRequest { write: write(), name: secret.to_owned(), value: b"s3cr3t".to_vec() };
    client.set(set("orders")).await.unwrap();
    let old = port.raft.read().await.unwrap().registry.secrets[&name("orders")].clone();
    client.reseal(ResealSecretsRequest { write: write() }).await.unwrap();
    let new_key = port.raft.read().await.unwrap().registry.secrets[&name("orders")].key;
    assert_ne!(new_key, old.key);

    // This write was sealed before the reseal and is committed after it.
    let (key, sealed, precondition) = (old.key, old.sealed.clone(), Precondition::Any);
    port.write(Command::SetSecret { name: name("orders"), key, sealed, precondition }).await;
    client.set(set("billing")).await.unwrap();
    assert_eq!(port.raft.read().await.unwrap().registry.secrets[&name("billing")].key, new_key);
    let listed = client.list(ListSecretsRequest {}).await.unwrap().into_inner().secrets;
    assert_eq!(listed.iter().map(|secret| secret.name.as_str()).collect::<Vec<_>>(), ["billing", "orders"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn importing_a_key_again_with_another_expiry_gives_a_notice() {
    const EXPIRY_MS: u64 = 4_102_444_800_000;
    let port = Port::open().await;
    ResourcesClient::new(port.channel(ADMIN).await).apply(apply_acme(None)).await.unwrap();
    let mut client = KeysClient::new(port.channel(ADMIN).await);
    for (expires_at_ms, differs) in [(EXPIRY_MS, false), (EXPIRY_MS - 1, true), (0, true), (EXPIRY_MS, false)] {
        let (consumer, sha256) = ("acme".to_owned(), "ab".repeat(32));
        let keys = vec![ImportKey { consumer, sha256, expires_at_ms, ..ImportKey::default() }];
        let import = ImportKeysRequest { write: Some(options(request(), None)), keys, dry_run: false };
        let reply = client.import(import).await.unwrap().into_inner();
        let notices = reply.result.unwrap().notices;
        assert_eq!(notices.len(), usize::from(differs), "{expires_at_ms}: {notices:?}");
        assert!(notices.iter().all(|notice| notice.contains(reply.ids[0].as_str())), "{notices:?}");
    }
}
