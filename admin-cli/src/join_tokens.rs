//! `quoratectl cluster join-token`: tokens that let nodes join the cluster.

use crate::command_line::{JoinTokenVerb, NewJoinToken};
use crate::duration;
use crate::exit::Failure;
use crate::moment;
use crate::render::{Block, CommandOutput};
use crate::session::Session;
use crate::written::Written;
use proto::admin::cluster_client::ClusterClient;
use proto::admin::{CreateJoinTokenReply, CreateJoinTokenRequest, ListJoinTokensRequest, RevokeJoinTokenRequest};
use serde::Serialize;

/// Creates a token, or lists or revokes existing ones.
pub async fn run(session: &Session, verb: Option<JoinTokenVerb>, new: &NewJoinToken) -> Result<CommandOutput, Failure> {
    match verb {
        None => make(session, new).await,
        Some(JoinTokenVerb::List) => list(session).await,
        Some(JoinTokenVerb::Revoke { id }) => revoke(session, &id).await,
    }
}

/// Asks the cluster to create a join token.
pub async fn create(session: &Session, new: &NewJoinToken) -> Result<CreateJoinTokenReply, Failure> {
    session
        .client
        .write("a token that was created but not shown is harmless; create another", async |channel, write| {
            let request = CreateJoinTokenRequest {
                write: Some(write),
                ttl_ms: duration::millis(new.expires),
                learner: new.learner || new.nodes.is_some(),
                nodes: new.nodes.unwrap_or(0),
            };
            ClusterClient::new(channel).create_join_token(request).await
        })
        .await
}

async fn make(session: &Session, new: &NewJoinToken) -> Result<CommandOutput, Failure> {
    #[derive(Serialize)]
    struct Data {
        token: String,
        id: String,
        expires_at: Option<String>,
        #[serde(flatten)]
        written: Written,
    }
    let reply = create(session, new).await?;
    let written = Written::from_answer(reply.result)?;
    let until = moment::text_or(reply.expires_at_ms, "it is used");
    let good_for = match new.nodes {
        Some(nodes) => format!(
            "Up to {nodes} nodes at a time can be members with this token, until {until}. They never vote, and each\n\
             leaves the cluster when it stops. The token is not shown again. To revoke it:\n\n  \
             quoratectl cluster join-token revoke {}",
            reply.id
        ),
        None => format!(
            "One node can join with it{}, until {until}. It is not shown again.",
            if new.learner { ", as a learner" } else { "" },
        ),
    };
    // Standard output has only the token, so that a script can capture it.
    let people = vec![Block::Text(reply.token.clone())];
    let notices = written.notices();
    let data = Data { token: reply.token, id: reply.id, expires_at: moment::text(reply.expires_at_ms), written };
    Ok(CommandOutput::new(data, people).with_notices([good_for]).with_notices(notices))
}

async fn list(session: &Session) -> Result<CommandOutput, Failure> {
    #[derive(Serialize)]
    struct Data {
        id: String,
        learner: bool,
        nodes_max: Option<u32>,
        members: Vec<u64>,
        expires_at: Option<String>,
    }
    let call = async |channel| ClusterClient::new(channel).list_join_tokens(ListJoinTokensRequest {}).await;
    let tokens = session.client.read(call).await?.tokens;
    let data: Vec<Data> = tokens
        .into_iter()
        .map(|token| Data {
            id: token.id,
            learner: token.learner,
            nodes_max: Some(token.nodes_max).filter(|most| *most > 0),
            members: token.members,
            expires_at: moment::text(token.expires_at_ms),
        })
        .collect();
    let rows = data.iter().map(|token| {
        let good_for = match token.nodes_max {
            Some(most) => format!("{most} nodes at a time"),
            None if token.learner => "a learner".to_owned(),
            None => "a node".to_owned(),
        };
        let members: Vec<String> = token.members.iter().map(u64::to_string).collect();
        vec![token.id.clone(), good_for, members.join(", "), token.expires_at.clone().unwrap_or_default()]
    });
    let rows = rows.collect();
    let columns = vec!["ID", "FOR", "MEMBERS", "EXPIRES"];
    Ok(CommandOutput::new(data, vec![Block::Table(columns, rows, "no join tokens")]))
}

async fn revoke(session: &Session, id: &str) -> Result<CommandOutput, Failure> {
    let result = session
        .client
        .write("quoratectl cluster join-token list", async |channel, write| {
            let request = RevokeJoinTokenRequest { write: Some(write), id: id.to_owned() };
            ClusterClient::new(channel).revoke_join_token(request).await
        })
        .await?;
    Ok(Written::from(result).answer("No further node can join with it. Joined nodes stay: quoratectl members list"))
}
