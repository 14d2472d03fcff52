//! Reads the records and log entries of the first layout (commit 8528e00). It has the same version byte as today's, but
//! consumers lack certificates, limits lack `spent_until`, members lack public keys, and join tokens are hashes. All
//! other values are decoded as today's types. Nothing writes this layout.

use super::{
    CONFIG, CodecError, content,
    form::{EntryForm, PayloadForm},
};
use machine::{
    Command, Entry, Name, Proposal, Record, Wall,
    command::Initialize,
    consumer::ConsumerSpec,
    member::{MemberSpec, MemberStanding, NodeId},
    resource::Change,
    settings::Settings,
    token::TokenSpec,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Stands in for a member's public key. It is not DER, so no certificate matches it.
pub(crate) const UNKNOWN_KEY: &[u8] = b"unknown";

// The positions of the variants whose layout has changed.
const RECORD_CONSUMER: u32 = 1;
const RECORD_MEMBER: u32 = 5;
const RECORD_JOIN_TOKEN: u32 = 6;
const RECORD_LIMIT: u32 = 10;
const PAYLOAD_PROPOSALS: u32 = 1;
const COMMAND_INITIALIZE: u32 = 0;
const COMMAND_APPLY_RESOURCES: u32 = 1;
const COMMAND_CREATE_JOIN_TOKEN: u32 = 9;
const COMMAND_ADMIT_MEMBER: u32 = 10;
const CHANGE_PUT_CONSUMER: u32 = 2;

/// A cluster's first command in the first layout.
#[derive(Debug, Deserialize)]
pub struct FirstLayoutInitialize {
    cluster: [u8; 16],
    feature_level: u32,
    settings: Settings,
    authority_sha256: [u8; 32],
    authority_pem: String,
    member: MemberSpec,
    operator: Name,
    operator_certificate_sha256: [u8; 32],
    operator_not_after: Wall,
    join_token_hash: [u8; 32],
    join_token_not_after: Wall,
}

impl FirstLayoutInitialize {
    /// Today's command, for a first member with this public key.
    #[must_use]
    pub fn with_key(self, public_key: Vec<u8>) -> Initialize {
        Initialize {
            cluster: self.cluster,
            feature_level: self.feature_level,
            settings: self.settings,
            authority_sha256: self.authority_sha256,
            authority_pem: self.authority_pem,
            member: self.member,
            public_key,
            operator: self.operator,
            operator_certificate_sha256: self.operator_certificate_sha256,
            operator_not_after: self.operator_not_after,
            join_token: token(self.join_token_hash, self.join_token_not_after),
        }
    }
}

/// Decodes a record of the state. A member gets [`UNKNOWN_KEY`].
pub(crate) fn record(bytes: &[u8]) -> Result<Record, CodecError> {
    let mut input = Undecoded(content(bytes)?);
    let record = if input.is_variant(RECORD_CONSUMER)? {
        let (name, spec): (Name, _) = (input.take()?, input.consumer()?);
        let enabled_and_revision: (bool, u64) = input.take()?;
        Record::Consumer(assemble((name, spec, enabled_and_revision))?)
    } else if input.is_variant(RECORD_MEMBER)? {
        let before: (NodeId, MemberSpec, MemberStanding) = input.take()?;
        let joined_and_revision: (Wall, u64) = input.take()?;
        Record::Member(assemble((before, UNKNOWN_KEY, joined_and_revision))?)
    } else if input.is_variant(RECORD_JOIN_TOKEN)? {
        let (hash, not_after, used_by): (_, _, Option<NodeId>) = input.take()?;
        Record::JoinToken(assemble((token(hash, not_after), used_by))?)
    } else if input.is_variant(RECORD_LIMIT)? {
        let before: (machine::limit::Rule, u64, machine::Tick) = input.take()?;
        Record::Limit(assemble((before, Wall(0)))?)
    } else {
        input.take()?
    };
    input.end(record)
}

/// Decodes a log entry. A member that it admits gets [`UNKNOWN_KEY`].
pub(crate) fn entry(bytes: &[u8]) -> Result<EntryForm, CodecError> {
    let mut input = Undecoded(content(bytes)?);
    let id = input.take()?;
    let payload = if input.is_variant(PAYLOAD_PROPOSALS)? {
        let (at, terms) = input.take()?;
        let proposals = input
            .list(|input| Ok(Proposal { request: input.take()?, actor: input.take()?, command: input.command()? }))?;
        PayloadForm::Proposals(Arc::new(Entry { at, terms, proposals, acquires: input.take()? }))
    } else {
        input.take()?
    };
    input.end(EntryForm { id, payload })
}

/// A join token whose hash takes the place of its public key. Admissions in the log still find it. No node can join
/// with it, because the private key for a hash is unknown: these tokens were sent in the clear to any node.
const fn token(hash: [u8; 32], not_after: Wall) -> TokenSpec {
    TokenSpec { public_key: hash, reply_key: [0; 32], learner: false, not_after }
}

/// Builds a value from its stored fields, in order. Fields that are not stored get their defaults.
fn assemble<T: DeserializeOwned>(fields: impl Serialize) -> Result<T, CodecError> {
    super::decode_plain(&super::encode_plain(&fields)?)
}

/// The rest of a record's content.
struct Undecoded<'a>(&'a [u8]);

impl Undecoded<'_> {
    fn command(&mut self) -> Result<Command, CodecError> {
        Ok(if self.is_variant(COMMAND_INITIALIZE)? {
            Command::Initialize(Box::new(self.take::<FirstLayoutInitialize>()?.with_key(UNKNOWN_KEY.to_vec())))
        } else if self.is_variant(COMMAND_APPLY_RESOURCES)? {
            Command::ApplyResources { validated_against: self.take()?, changes: self.list(Self::change)? }
        } else if self.is_variant(COMMAND_CREATE_JOIN_TOKEN)? {
            Command::CreateJoinToken(token(self.take()?, self.take()?))
        } else if self.is_variant(COMMAND_ADMIT_MEMBER)? {
            let (token, spec, learner) = self.take()?;
            Command::AdmitMember { token, spec, public_key: UNKNOWN_KEY.to_vec(), learner }
        } else {
            self.take()?
        })
    }

    fn change(&mut self) -> Result<Change, CodecError> {
        if self.is_variant(CHANGE_PUT_CONSUMER)? {
            return Ok(Change::PutConsumer { name: self.take()?, spec: self.consumer()? });
        }
        self.take()
    }

    fn consumer(&mut self) -> Result<ConsumerSpec, CodecError> {
        let (roles, attributes): (BTreeSet<Name>, BTreeMap<Name, String>) = self.take()?;
        Ok(ConsumerSpec { roles, attributes, certificates: BTreeSet::new() })
    }

    /// Each item consumes at least one byte, so the record's size bounds the list whatever length it claims.
    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Result<T, CodecError>) -> Result<Vec<T>, CodecError> {
        (0..self.take::<u64>()?).map(|_| item(self)).collect()
    }

    /// Whether the enum that comes next is of this variant. If so, its fields come next.
    fn is_variant(&mut self, position: u32) -> Result<bool, CodecError> {
        let mut ahead = Self(self.0);
        let matches = ahead.take::<u32>()? == position;
        if matches {
            *self = ahead;
        }
        Ok(matches)
    }

    fn take<T: DeserializeOwned>(&mut self) -> Result<T, CodecError> {
        let (value, read) = bincode::serde::decode_from_slice(self.0, CONFIG)
            .map_err(|error| CodecError::Content(error.to_string()))?;
        self.0 = self.0.get(read..).unwrap_or_default();
        Ok(value)
    }

    fn end<T>(self, value: T) -> Result<T, CodecError> {
        super::decode_plain(self.0).map(|()| value)
    }
}
