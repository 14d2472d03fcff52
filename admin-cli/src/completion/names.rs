//! Lists the names that begin with a typed prefix. It only reads: it never prompts, logs in or renews a certificate.

use crate::client::{AdminClient, WriteSettings};
use crate::context::{self, Context};
use crate::exit::Failure;
use crate::render::one_line;
use crate::resources::{KindArg, resources};
use clap_complete::CompletionCandidate;
use proto::admin::{
    ListConsumersRequest, ListJoinTokensRequest, ListKeysRequest, ListMembersRequest, ListOperatorsRequest,
    ListResourcesRequest, ListSecretsRequest, ListSuspensionsRequest, cluster_client::ClusterClient,
    consumers_client::ConsumersClient, keys_client::KeysClient, members_client::MembersClient,
    operators_client::OperatorsClient, secrets_client::SecretsClient, suspensions_client::SuspensionsClient,
};
use std::sync::mpsc;
use std::time::Duration;
use tonic::{Response, Status, transport::Channel};

/// How long a Tab waits for the cluster.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long it waits in all, also for a context on a disk that hangs.
const TIMEOUT: Duration = Duration::from_millis(2_500);
/// If more names match, none is offered: the shell would insert what the first ones have in common.
const NAMES_MAX: u32 = 500;

/// The letters of names and of key ids, in the order of the cluster's lists, and their maximum lengths.
const NAME: (&str, usize) = ("+-.0123456789@ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz", 128);
const KEY_ID: (&str, usize) = ("abcdefghijklmnopqrstuvwxyz234567", 16);

/// What an argument names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameSource {
    Contexts,
    JoinTokens,
    Keys,
    /// The kinds of resources themselves.
    Kinds,
    Nodes,
    Operators,
    Resources(KindArg),
    Secrets,
    Suspensions,
}

/// The options in the unfinished line that choose the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TypedOptions {
    context: Option<String>,
    endpoints: Vec<String>,
}

/// A name, and the description that zsh and fish show beside it.
type DescribedName = (String, String);

/// The matching names. Empty after any failure.
pub(super) fn starting_with(source: NameSource, prefix: &str, options: &TypedOptions) -> Vec<CompletionCandidate> {
    let ((sender, receiver), typed, options) = (mpsc::sync_channel(1), prefix.to_owned(), options.clone());
    // The thread ends with the process, which exits as soon as the completions are printed.
    let _ = std::thread::Builder::new().spawn(move || sender.send(list(source, &typed, options).unwrap_or_default()));
    let mut names = receiver.recv_timeout(TIMEOUT).unwrap_or_default();
    names.retain(|(name, _)| name.starts_with(prefix) && is_plain(name));
    if names.len() > NAMES_MAX as usize {
        return Vec::new();
    }
    let candidate = |(name, about): DescribedName| {
        CompletionCandidate::new(name).help((!about.is_empty()).then(|| one_line(&about).into()))
    };
    names.into_iter().map(candidate).collect()
}

/// Whether no shell gives a name a meaning of its own. Every name of a resource is like that.
fn is_plain(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric()) && name.chars().all(|letter| NAME.0.contains(letter))
}

fn list(source: NameSource, prefix: &str, options: TypedOptions) -> Result<Vec<DescribedName>, Failure> {
    match source {
        NameSource::Contexts => return Ok(bare(context::known_names())),
        NameSource::Kinds => return Ok(bare(KindArg::ALL.map(|kind| kind.name().to_owned()))),
        _ => {}
    }
    let chosen = options.context.or_else(|| std::env::var("QUORATE_CONTEXT").ok());
    let context = Context::load(chosen.as_deref())?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::local(error.to_string()))?.block_on(async {
        let client = AdminClient::new(&context, options.endpoints, Some(CLUSTER_TIMEOUT), WriteSettings::default())?;
        client.read(async |channel| ask(channel, source, prefix).await.map(Response::new)).await
    })
}

/// A cluster may have millions of consumers and keys, so only the page that begins at the prefix is read.
async fn ask(channel: Channel, source: NameSource, prefix: &str) -> Result<Vec<DescribedName>, Status> {
    let limit = NAMES_MAX + 1;
    Ok(match source {
        NameSource::Contexts | NameSource::Kinds => Vec::new(),
        NameSource::Resources(KindArg::Consumer) => {
            let Some(after) = last_before(prefix, NAME) else { return Ok(Vec::new()) };
            let request = ListConsumersRequest { after, limit, ..ListConsumersRequest::default() };
            let mut client = ConsumersClient::new(channel).max_decoding_message_size(crate::client::ANSWER_BYTES_MAX);
            bare(client.list(request).await?.into_inner().consumers.into_iter().map(|one| one.name))
        }
        NameSource::Resources(kind) => {
            let reply =
                resources(channel).list(ListResourcesRequest { kind: kind.name().into(), effective: false }).await?;
            bare(reply.into_inner().resources.into_iter().map(|one| one.name))
        }
        NameSource::Keys => {
            let Some(after) = last_before(prefix, KEY_ID) else { return Ok(Vec::new()) };
            let reply = KeysClient::new(channel).list(ListKeysRequest { after, limit, ..Default::default() }).await?;
            let keys = reply.into_inner().keys.into_iter();
            keys.map(|key| (key.id, format!("{} key of {} {}", key.state, key.consumer, key.name))).collect()
        }
        NameSource::Nodes => {
            let reply = MembersClient::new(channel).list(ListMembersRequest {}).await?;
            reply.into_inner().members.into_iter().map(|one| (one.name, one.role)).collect()
        }
        NameSource::Operators => {
            let reply = OperatorsClient::new(channel).list(ListOperatorsRequest {}).await?;
            reply.into_inner().operators.into_iter().map(|one| (one.name, one.role)).collect()
        }
        NameSource::Secrets => {
            let reply = SecretsClient::new(channel).list(ListSecretsRequest {}).await?;
            bare(reply.into_inner().secrets.into_iter().map(|one| one.name))
        }
        NameSource::Suspensions => {
            let reply = SuspensionsClient::new(channel).list(ListSuspensionsRequest::default()).await?;
            reply.into_inner().suspensions.into_iter().map(|one| (one.id.to_string(), one.caller)).collect()
        }
        NameSource::JoinTokens => {
            let reply = ClusterClient::new(channel).list_join_tokens(ListJoinTokensRequest {}).await?;
            bare(reply.into_inner().tokens.into_iter().map(|one| one.id))
        }
    })
}

fn bare(names: impl IntoIterator<Item = String>) -> Vec<DescribedName> {
    names.into_iter().map(|name| (name, String::new())).collect()
}

/// The `after` of the page that begins with this prefix. `None` if no name can have it, as for a whole key, whose secret
/// must not be sent.
fn last_before(prefix: &str, (letters, length): (&str, usize)) -> Option<String> {
    if prefix.len() > length || !prefix.chars().all(|letter| letters.contains(letter)) {
        return None;
    }
    let mut before = prefix.trim_end_matches(letters.chars().next()?).to_owned();
    let Some(last) = before.pop() else { return Some(before) };
    // A name begins with a letter or a digit.
    let earlier = letters.chars().take_while(|letter| *letter != last);
    let Some(previous) = earlier.filter(|letter| !before.is_empty() || letter.is_ascii_alphanumeric()).last() else {
        return Some(before);
    };
    before.push(previous);
    before.extend(std::iter::repeat_n(letters.chars().last()?, length - before.len()));
    Some(before)
}

impl TypedOptions {
    /// The shell expands nothing in the words. This expands `~/`. With any other expansion, no context is found.
    pub(super) fn of(words: &[String]) -> Self {
        let values = |option: &str| -> Vec<String> {
            let joined = words.iter().filter_map(|word| word.strip_prefix(option)?.strip_prefix('='));
            let apart = words.iter().zip(words.iter().skip(1)).filter(|(word, _)| *word == option);
            joined.chain(apart.map(|(_, value)| value.as_str())).map(str::to_owned).collect()
        };
        let expanded = |path: String| match (path.strip_prefix("~/"), std::env::var("HOME")) {
            (Some(rest), Ok(home)) => format!("{home}/{rest}"),
            _ => path,
        };
        let endpoints = values("--endpoint").iter().flat_map(|list| list.split(',')).map(str::to_owned).collect();
        Self { context: values("--context").pop().map(expanded), endpoints }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_begins_just_before_the_prefix() {
        assert_eq!(last_before("c2", KEY_ID).unwrap(), "cz77777777777777");
        assert_eq!(last_before("ba", KEY_ID).unwrap(), "a777777777777777");
        assert_eq!(last_before("aa", KEY_ID).unwrap(), "");
        assert_eq!(last_before("qk_abc_secret", KEY_ID), None);
        for (prefix, start) in [("acme", "acmdzz"), ("a", "Zzz"), ("ba", "b_zz"), ("A", "9zz")] {
            let after = last_before(prefix, NAME).unwrap();
            assert!(after.starts_with(start) && after.as_str() < prefix && after.len() == NAME.1, "{after}");
        }
        assert_eq!(last_before("0", NAME).unwrap(), "");
    }

    #[test]
    fn a_name_that_a_shell_would_interpret_is_not_offered() {
        assert!(is_plain("ann+test@example.com"));
        assert!(!["", "-rf", "a b", "a$(b)", "a\nb", "a*", "a\u{1b}[2J"].into_iter().any(is_plain));
    }
}
