//! The language of the golden scripts: one command a line, `[@actor] object.verb [word]… [option=value]…`.
//!
//! Actors are `@name` for an operator (default `@root`), `@node2` and `@bootstrap`. Every command accepts `request=N`
//! (by default each gets a unique request id), `issued=-25h` and, if it takes a precondition, `if=REVISION`. Instants
//! and durations are `90s`, `5m`, `2h`, `7d`. Instants in commands are relative to the script's current time, and
//! printed instants to its start. Plain words stand for hashes and key ids.
//!
//! `bucket.acquire NODE [PROCESS] [?WANT]… [!REPORT]… request=N` is a node's request for allowances. They last 10 s,
//! and the cluster counts them as outstanding for 1 s longer. A want is `LIMIT/SUBJECT[*COST][,…]:WAITING[+AHEAD]`. A
//! report is `LIMIT/SUBJECT:ALLOWANCE:SPENT[:close]`, `LIMIT/SUBJECT:ALLOWANCE:KEPT:keep` for calls in flight, or
//! `LIMIT/SUBJECT:none` from a node that holds no share of the bucket. Limits are
//! `+limit/NAME=rate:TOKENS/PERIOD:BURST` and `+limit/NAME=quota:AMOUNT/WINDOW`. A suspension is
//! `+suspension/NAME=DURATION[+shadow][+notify][+max:N],` followed by such a rule. The subject of its buckets is a letter
//! for the kind of caller, then the caller: `cacme` for the consumer acme. `plans.rs` has the words for plans.

use crate::scripts::{plans, show};
use machine::{
    Actor, Applied, Command, Effects, Entry, Name, Outcome, Proposal, RequestId, State,
    allowance::{Acquire, BucketId, Part, Refill, Want},
    authority::Phase,
    bucket::{AllowanceUse, BucketReport, Terms},
    command::{Initialize, Precondition},
    consumer::ConsumerSpec,
    invariant,
    key::{ImportedKey, KeyId, SecretHash},
    limit::{Quota, Rate, Rule, Window},
    member::{MemberSpec, MemberStanding, NodeId},
    operator::Role,
    resource::{Change, Kind},
    revocation::Revoked,
    settings::Settings,
    split_return::SplitEvidence,
    time::{At, Tick, Wall},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    sync::Arc,
};

/// The instant at which every script begins.
pub(crate) const START: u64 = 1_700_000_000_000;

/// How long allowances last.
const TERMS: Terms = Terms { ttl_us: 10_000_000, margin_us: 1_000_000 };

pub(super) type Result<T> = std::result::Result<T, String>;

/// A state, its log index and its time.
#[derive(Default)]
pub(crate) struct World {
    state: State,
    index: u64,
    elapsed_ms: u64,
    requests: u128,
    acquires: u64,
    output: String,
}

/// The words and options of a line.
struct Line<'a> {
    words: Vec<&'a str>,
    options: BTreeMap<&'a str, &'a str>,
}

impl World {
    pub(crate) fn take_output(&mut self) -> String {
        std::mem::take(&mut self.output)
    }

    /// Runs one line.
    pub(crate) fn run(&mut self, text: &str) -> Result<()> {
        let (actor, text) = match text.strip_prefix('@') {
            Some(rest) => {
                let (actor, text) = rest.split_once(' ').ok_or("an actor alone does nothing")?;
                (Some(actor), text)
            }
            None => (None, text),
        };
        let mut line = Line { words: Vec::new(), options: BTreeMap::new() };
        let (verb, rest) = text.split_once(' ').unwrap_or((text, ""));
        for word in rest.split_whitespace() {
            match word.split_once('=') {
                Some((option, value)) if !word.starts_with(['+', '-']) => {
                    line.options.insert(option, value);
                }
                _ => line.words.push(word),
            }
        }
        match verb {
            "advance" => {
                self.elapsed_ms += duration(line.word(0)?)?;
                self.enter(Vec::new(), Vec::new()).map(drop)
            }
            "back" => {
                self.elapsed_ms = self.elapsed_ms.saturating_sub(duration(line.word(0)?)?);
                Ok(())
            }
            "bucket.acquire" => self.acquire(&line),
            "limit.report" => plans::report(&self.state, &line.words, &mut self.output),
            "show" => show::show(&self.state, line.word(0)?, &mut self.output),
            _ => self.propose(actor, verb, &line),
        }
    }

    fn propose(&mut self, actor: Option<&str>, verb: &str, line: &Line<'_>) -> Result<()> {
        let command = self.command(verb, line)?;
        let actor = match actor {
            Some(actor) => actor_of(actor)?,
            None if matches!(command, Command::Initialize(_)) => Actor::Bootstrap,
            None => Actor::Operator(name("root")?),
        };
        let request = self.request(line)?;
        let before = self.state.registry.revision;
        for applied in self.enter(vec![Proposal { request, actor, command }], Vec::new())?.applied {
            let Applied { outcome, index } = applied;
            let was_before = if index == self.index { String::new() } else { format!(" (by entry {index})") };
            let text = match outcome {
                Outcome::Done { revision } if index == self.index && revision == before => "unchanged".to_owned(),
                Outcome::Done { revision } => format!("revision {revision}"),
                Outcome::Admitted { revision, id } => format!("revision {revision}: node {id}"),
                Outcome::Refused(refusal) => format!("refused: {refusal}"),
            };
            writeln!(self.output, "{text}{was_before}").unwrap();
        }
        Ok(())
    }

    /// Applies an entry, and checks the conditions that must hold after every entry.
    fn enter(&mut self, proposals: Vec<Proposal>, acquires: Vec<Acquire>) -> Result<Effects> {
        self.index += 1;
        let at = At { tick: Tick(self.elapsed_ms * 1000), wall: Wall(START + self.elapsed_ms) };
        let before = self.state.clone();
        let entry = Entry { at, terms: TERMS, proposals, acquires };
        let effects = self.state.apply_entry(self.index, &entry);
        invariant::check(&self.state)?;
        let read = State::from_records(self.state.records()).map_err(|invalid| invalid.to_string())?;
        if read != self.state {
            return Err("the state is not what its records say".to_owned());
        }
        let mut records: BTreeMap<_, _> = before.records().collect();
        for (key, record) in self.state.changes_since(&before) {
            match record {
                Some(record) => records.insert(key, record),
                None => records.remove(&key),
            };
        }
        if !records.into_iter().eq(self.state.records()) {
            return Err("the differences do not make the state".to_owned());
        }
        Ok(effects)
    }

    /// Applies an entry with one node's acquire request, and prints the reply.
    fn acquire(&mut self, line: &Line<'_>) -> Result<()> {
        self.acquires += 1;
        let node: NodeId = parse(line.word(0)?)?;
        let mut acquire = Acquire {
            node,
            incarnation: node,
            request: line.number("request", self.acquires)?,
            reports: Vec::new(),
            wants: Vec::new(),
        };
        for word in line.words.iter().skip(1) {
            match word.split_at(1) {
                ("?", text) => acquire.wants.push(want(text)?),
                ("!", text) => acquire.reports.push(report(text)?),
                _ => acquire.incarnation = parse(word)?,
            }
        }
        let Effects { answers, recalls, .. } = self.enter(Vec::new(), vec![acquire])?;
        let before = self.output.len();
        for answer in answers {
            for share in answer.shares {
                let (number, id, level, burst) =
                    (share.share, show::bucket_id(&share.bucket), share.level, share.burst);
                let refill = match share.refill {
                    Refill::Rate { tokens, period_us } => format!("{tokens} each {} ms", period_us / 1_000),
                    Refill::Never { ttl_us } | Refill::Reported { ttl_us } => {
                        format!("none, for {} ms", ttl_us / 1_000)
                    }
                };
                writeln!(self.output, "share {number}: {level} of {burst} of {id}, refill {refill}").unwrap();
            }
            for grant in answer.grants {
                let (number, id, amount) = (grant.allowance, show::bucket_id(&grant.bucket), grant.amount);
                writeln!(self.output, "allowance {number}: {amount} of {id} for {} ms", grant.ttl_us / 1_000).unwrap();
            }
            for denied in answer.denied {
                let id = show::bucket_id(&denied.bucket);
                writeln!(self.output, "denied: {id}, ask again in {} ms", denied.due_us / 1_000).unwrap();
            }
        }
        for recall in recalls {
            let (number, id, node) = (recall.share, show::bucket_id(&recall.bucket), recall.node);
            writeln!(self.output, "recalls share {number} of {id} from node {node}").unwrap();
        }
        if self.output.len() == before {
            writeln!(self.output, "nothing").unwrap();
        }
        Ok(())
    }

    fn request(&mut self, line: &Line<'_>) -> Result<RequestId> {
        self.requests += 1;
        let random = match line.options.get("request") {
            Some(number) => 1_000_000 + parse::<u128>(number)?,
            None => self.requests,
        };
        let now = START + self.elapsed_ms;
        let issued = match line.options.get("issued") {
            Some(issued) => match issued.strip_prefix('-') {
                Some(ago) => now.saturating_sub(duration(ago)?),
                None => now + duration(issued)?,
            },
            // A retry must have the same id as the first attempt.
            None if line.options.contains_key("request") => START,
            None => now,
        };
        Ok(RequestId { issued: Wall(issued), random })
    }

    fn instant(&self, line: &Line<'_>, option: &str) -> Result<Option<Wall>> {
        match line.options.get(option) {
            Some(text) => Ok(Some(Wall(START + self.elapsed_ms + duration(text)?))),
            None => Ok(None),
        }
    }

    fn command(&self, verb: &str, line: &Line<'_>) -> Result<Command> {
        let year = Wall(START + self.elapsed_ms + 365 * 24 * 60 * 60 * 1000);
        Ok(match verb {
            "cluster.initialize" => Command::Initialize(Box::new(Initialize {
                cluster: [0xc1; 16],
                feature_level: line.number("level", 1)?,
                settings: settings(line)?,
                authority_sha256: bytes("ca0")?,
                authority_pem: "the certificate of ca0".to_owned(),
                member: spec(line, "n1")?,
                public_key: Vec::new(),
                operator: name("root")?,
                operator_certificate_sha256: bytes("root")?,
                operator_not_after: self.instant(line, "expires")?.unwrap_or(year),
                join_token: machine::token::TokenSpec {
                    public_key: bytes("t0")?,
                    reply_key: [0; 32],
                    learner: false,
                    not_after: Wall(START + 60 * 60 * 1000),
                },
            })),
            "resources.apply" => Command::ApplyResources {
                validated_against: line.number("against", self.state.registry.resources_revision)?,
                changes: line.words.iter().map(|word| change(word)).collect::<Result<_>>()?,
            },
            "limit.override" | "limit.grant" | "limit.reset" => plans::adjust(verb, &line.words, &line.options)?,
            "consumer.enable" | "consumer.disable" => Command::SetConsumerEnabled {
                name: name(line.word(0)?)?,
                enabled: verb == "consumer.enable",
                precondition: line.precondition()?,
            },
            "key.create" => Command::CreateKey {
                id: key_id(line.word(0)?)?,
                consumer: name(line.option("consumer")?)?,
                label: line.options.get("label").map(|&label| label.to_owned()),
                scopes: scopes(line.options.get("scopes").unwrap_or(&"")),
                hash: SecretHash(bytes(line.options.get("secret").unwrap_or(&"first"))?),
                not_after: self.instant(line, "expires")?,
            },
            "key.password" => Command::CreatePassword {
                id: key_id(line.word(0)?)?,
                consumer: name(line.option("consumer")?)?,
                user: line.option("user")?.to_owned(),
                scopes: BTreeSet::new(),
                hash: SecretHash(bytes(line.options.get("secret").unwrap_or(&"first"))?),
                not_after: self.instant(line, "expires")?,
            },
            "key.rotate" => Command::RotateKey {
                id: key_id(line.word(0)?)?,
                hash: SecretHash(bytes(line.option("secret")?)?),
                overlap_ms: duration(line.option("overlap")?)?,
                not_after: self.instant(line, "expires")?,
                precondition: line.precondition()?,
            },
            "key.revoke" => Command::RevokeKey { id: key_id(line.word(0)?)?, precondition: line.precondition()? },
            "key.import" => Command::ImportKeys(line.words.iter().map(|word| imported(word)).collect::<Result<_>>()?),
            "operator.create" => Command::CreateOperator {
                name: name(line.word(0)?)?,
                role: role(line.option("role")?)?,
                certificate_sha256: bytes(line.options.get("certificate").unwrap_or(&line.word(0)?))?,
                not_after: self.instant(line, "expires")?.unwrap_or(year),
            },
            "operator.log_in" => Command::LogInOperator {
                name: name(line.word(0)?)?,
                role: role(line.option("role")?)?,
                certificate_sha256: bytes(line.option("certificate")?)?,
                not_after: self.instant(line, "expires")?.unwrap_or(year),
            },
            "operator.revoke" => Command::RevokeOperator { name: name(line.word(0)?)? },
            "operator.renew" => Command::RenewOperator {
                name: name(line.word(0)?)?,
                used: bytes(line.option("used")?)?,
                certificate_sha256: bytes(line.option("certificate")?)?,
                not_after: self.instant(line, "expires")?.unwrap_or(year),
            },
            "join_token.create" => {
                let spec = machine::token::TokenSpec {
                    public_key: bytes(line.word(0)?)?,
                    reply_key: [0; 32],
                    learner: line.words.contains(&"learner"),
                    not_after: self.instant(line, "expires")?.unwrap_or(year),
                };
                match line.options.get("nodes") {
                    Some(nodes_max) => Command::CreatePoolToken { spec, nodes_max: parse(nodes_max)? },
                    None => Command::CreateJoinToken(spec),
                }
            }
            "join_token.revoke" => Command::RevokeJoinToken { token: bytes(line.word(0)?)? },
            "member.admit" => Command::AdmitMember {
                token: bytes(line.word(0)?)?,
                spec: spec(line, line.word(1)?)?,
                public_key: line.word(1)?.as_bytes().to_vec(),
                learner: line.words.contains(&"learner"),
            },
            "member.update" => Command::UpdateMember { id: parse(line.word(0)?)?, spec: spec(line, line.word(1)?)? },
            "member.set_standing" => {
                Command::SetStanding { id: parse(line.word(0)?)?, standing: standing(line.word(1)?)? }
            }
            "member.forget" => Command::ForgetMember { id: parse(line.word(0)?)? },
            "settings.put" => Command::PutSettings { settings: settings(line)?, precondition: line.precondition()? },
            "cluster.finalize_upgrade" => Command::RaiseFeatureLevel { level: parse(line.word(0)?)? },
            "authority.add" => Command::AddAuthority {
                sha256: bytes(line.word(0)?)?,
                certificate_pem: "x".repeat(line.number("bytes", 10)?),
            },
            "authority.set_phase" => {
                Command::SetAuthorityPhase { sha256: bytes(line.word(0)?)?, phase: phase(line.word(1)?)? }
            }
            "authority.remove" => Command::RemoveAuthority { sha256: bytes(line.word(0)?)? },
            "issuer.keys" => Command::PutKeySet {
                issuer: name(line.word(0)?)?,
                source: line.options.get("source").unwrap_or(&"https://id.example").to_string().into(),
                keys: match line.options.get("bytes") {
                    Some(length) => vec![b'x'; parse(length)?].into(),
                    None => line.word(1)?.as_bytes().into(),
                },
            },
            "token.revoke" | "certificate.revoke" => Command::Revoke {
                what: revoked(verb, line)?,
                issued_before: self.instant(line, "before")?,
                ends: self.instant(line, "ends")?,
            },
            "secret.set" => Command::SetSecret {
                name: name(line.word(0)?)?,
                key: [0; 16],
                sealed: line.word(1)?.as_bytes().into(),
                precondition: line.precondition()?,
            },
            "secret.delete" => Command::DeleteSecret {
                name: name(line.word(0)?)?,
                validated_against: line.number("against", self.state.registry.resources_revision)?,
                precondition: line.precondition()?,
            },
            "cache.purge" => {
                Command::PurgeCache { route: name(line.word(0)?)?, path: line.word(1).ok().map(Into::into) }
            }
            "note.put" => Command::PutNote {
                name: name(line.word(0)?)?,
                bytes: match line.word(1)?.strip_prefix("long:") {
                    Some(length) => vec![b'x'; parse(length)?].into(),
                    None => line.word(1)?.as_bytes().into(),
                },
                precondition: line.precondition()?,
            },
            "split.return" => {
                let route = name(line.word(0)?)?;
                let document = self.state.registry.document(Kind::Route, &route);
                Command::ReturnSplit {
                    revision: line.number("revision", document.map_or(0, |document| document.revision))?,
                    evidence: SplitEvidence { upstream: name(line.word(1)?)?, requests: 100, failed: 20, late: 0 },
                    route,
                }
            }
            "suspension.lift" => Command::LiftSuspension { id: parse(line.word(0)?)? },
            "notice.forget" => Command::ForgetNotices(vec![parse(line.word(0)?)?]),
            "consumer.erase" => {
                Command::EraseConsumer { name: name(line.word(0)?)?, precondition: line.precondition()? }
            }
            "canary.issue" => Command::IssueCanary { id: key_id(line.word(0)?)?, hash: SecretHash(bytes("first")?) },
            "canary.revoke" => Command::RevokeCanary { id: key_id(line.word(0)?)? },
            "nothing" => Command::Nothing,
            "tenancy.end" => Command::EndTenancy { node: parse(line.word(0)?)?, number: parse(line.word(1)?)? },
            _ => return Err("no such command".to_owned()),
        })
    }
}

impl<'a> Line<'a> {
    fn word(&self, place: usize) -> Result<&'a str> {
        self.words.get(place).copied().ok_or_else(|| format!("word {} is missing", place + 1))
    }

    fn option(&self, option: &str) -> Result<&'a str> {
        self.options.get(option).copied().ok_or_else(|| format!("{option}= is missing"))
    }

    fn number<T: std::str::FromStr>(&self, option: &str, otherwise: T) -> Result<T> {
        self.options.get(option).map_or(Ok(otherwise), |number| parse(number))
    }

    fn precondition(&self) -> Result<Precondition> {
        match self.options.get("if") {
            Some(revision) => Ok(Precondition::Revision(parse(revision)?)),
            None => Ok(Precondition::Any),
        }
    }
}

pub(super) fn parse<T: std::str::FromStr>(text: &str) -> Result<T> {
    text.parse().map_err(|_| format!("{text} is not a number"))
}

pub(super) fn name(text: &str) -> Result<Name> {
    Name::new(text).map_err(|_| format!("{text} is not a name"))
}

fn scopes(text: &str) -> BTreeSet<machine::key::KeyScope> {
    text.split_terminator(',').map(|scope| machine::key::KeyScope::new(scope).unwrap()).collect()
}

/// Pads a text with zeros to stand in for a hash.
fn bytes(text: &str) -> Result<[u8; 32]> {
    let mut bytes = [0; 32];
    bytes.get_mut(..text.len()).ok_or("too long for a hash")?.copy_from_slice(text.as_bytes());
    Ok(bytes)
}

/// Pads a word of a-z and 2-7 with `a` to stand in for a key id.
fn key_id(text: &str) -> Result<KeyId> {
    format!("{text:a<16}").parse().map_err(|_| format!("{text} does not make a key id"))
}

pub(super) fn duration(text: &str) -> Result<u64> {
    let (number, unit) = text.split_at(text.len() - 1);
    let unit_ms = match unit {
        "s" => 1000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return Err(format!("{text} is not a duration")),
    };
    Ok(parse::<u64>(number)? * unit_ms)
}

fn actor_of(text: &str) -> Result<Actor> {
    match text.strip_prefix("node") {
        Some(id) => Ok(Actor::Node(parse(id)?)),
        None if text == "bootstrap" => Ok(Actor::Bootstrap),
        None => Ok(Actor::Operator(name(text)?)),
    }
}

fn role(text: &str) -> Result<Role> {
    let roles = Role::ALL;
    roles.into_iter().find(|role| role.as_str() == text).ok_or_else(|| format!("{text} is not a role"))
}

fn standing(text: &str) -> Result<MemberStanding> {
    match text {
        "eligible" => Ok(MemberStanding::Eligible),
        "learner" => Ok(MemberStanding::Learner),
        "leaving" => Ok(MemberStanding::Leaving),
        _ => Err(format!("{text} is not a standing")),
    }
}

fn phase(text: &str) -> Result<Phase> {
    match text {
        "incoming" => Ok(Phase::Incoming),
        "active" => Ok(Phase::Active),
        "retiring" => Ok(Phase::Retiring),
        _ => Err(format!("{text} is not a phase")),
    }
}

/// `token.revoke ISSUER [subject=S] [id=J]`, `certificate.revoke HASH`
fn revoked(verb: &str, line: &Line<'_>) -> Result<Revoked> {
    let what = line.word(0)?;
    // `bytes:N` stands for a text of that length.
    let text = |text: &str| -> Result<Arc<str>> {
        Ok(match text.strip_prefix("bytes:") {
            Some(length) => "x".repeat(parse(length)?).into(),
            None => text.into(),
        })
    };
    Ok(match (verb, line.options.get("subject"), line.options.get("id")) {
        ("certificate.revoke", ..) => Revoked::Certificate(bytes(what)?),
        (_, Some(subject), _) => Revoked::Subject { issuer: what.into(), subject: text(subject)? },
        (_, None, Some(id)) => Revoked::Token { issuer: what.into(), id: text(id)? },
        (_, None, None) => Revoked::Issuer { issuer: what.into() },
    })
}

fn settings(line: &Line<'_>) -> Result<Settings> {
    let default = Settings::default();
    Ok(Settings {
        voters: line.number("voters", default.voters)?,
        learner_expiry_ms: line.number("learner_expiry_ms", default.learner_expiry_ms)?,
        audit_entries_max: line.number("audit", default.audit_entries_max)?,
    })
}

fn spec(line: &Line<'_>, text: &str) -> Result<MemberSpec> {
    Ok(MemberSpec {
        name: name(text)?,
        address: line.options.get("address").map_or_else(|| format!("{text}:7400"), |&address| address.to_owned()),
        gateway_address: format!("{text}:8080"),
        gateway_tls_address: String::new(),
        ops_address: format!("{text}:9400"),
        zone: line.options.get("zone").map(|&zone| zone.to_owned()),
        version: line.options.get("version").unwrap_or(&"0.1.0").to_string(),
        feature_level_max: line.number("supports", 1)?,
    })
}

/// `job:acme:hash`
fn imported(word: &str) -> Result<ImportedKey> {
    let [id, consumer, hash] = word.split(':').collect::<Vec<_>>()[..] else {
        return Err(format!("{word} is not id:consumer:hash"));
    };
    let (id, consumer, hash) = (key_id(id)?, name(consumer)?, SecretHash(bytes(hash)?));
    Ok(ImportedKey { id, consumer, label: None, scopes: BTreeSet::new(), hash, not_after: None })
}

/// `+route/orders=text`, `-route/orders`, `+consumer/acme=reader,env:prod`, `-consumer/acme`
fn change(word: &str) -> Result<Change> {
    let (sign, rest) = word.split_at(1);
    let (path, value) = rest.split_once('=').unwrap_or((rest, ""));
    let (kind, subject) = path.split_once('/').ok_or_else(|| format!("{word} has no kind"))?;
    let name = name(subject)?;
    if kind == "consumer" {
        return match sign {
            "-" => Ok(Change::DeleteConsumer { name }),
            _ => Ok(Change::PutConsumer { name, spec: consumer(value)? }),
        };
    }
    if kind == "limit" {
        return match sign {
            "-" => Ok(Change::DeleteDocument { kind: Kind::Limit, name }),
            _ if value.contains(',') => plans::planned_limit(name, value),
            _ => Ok(Change::PutLimit { name, bytes: value.as_bytes().into(), rule: rule(value)? }),
        };
    }
    if kind == "suspension" && sign == "+" {
        let (lasts, limit) = value.split_once(',').ok_or_else(|| format!("{word} does not say how long it lasts"))?;
        let (lasts, words) = lasts.split_once('+').unwrap_or((lasts, ""));
        let (bytes, rule, lasts_ms) = (value.as_bytes().into(), rule(limit)?, duration(lasts)?);
        if words.is_empty() {
            return Ok(Change::PutSuspension { name, bytes, rule, lasts_ms });
        }
        let options = machine::suspension::SuspensionOptions {
            is_shadow: words.contains("shadow"),
            notifies: words.contains("notify"),
            suspended_max: words.split_once("max:").map(|(_, most)| parse(most)).transpose()?,
        };
        return Ok(Change::PutSuspensionWithOptions { name, bytes, rule, lasts_ms, options });
    }
    let kind = Kind::ALL.into_iter().find(|one| one.as_str() == kind).ok_or_else(|| format!("{kind} is not a kind"))?;
    // `bytes:N` stands for a document of that length.
    let bytes = match value.strip_prefix("bytes:") {
        Some(length) => vec![b'x'; parse(length)?],
        None => value.as_bytes().to_vec(),
    };
    match sign {
        "-" => Ok(Change::DeleteDocument { kind, name }),
        _ => Ok(Change::PutDocument { kind, name, bytes: bytes.into() }),
    }
}

pub(super) fn rule(text: &str) -> Result<Rule> {
    let mut parts = text.split([':', '/']);
    let mut next = || parts.next().ok_or_else(|| format!("{text} is not a rule"));
    match (next()?, next()?, next()?) {
        ("rate", tokens, period) => {
            let burst = parse(next()?)?;
            Ok(Rule::Rate(Rate { tokens: parse(tokens)?, period_us: duration(period)? * 1_000, burst }))
        }
        ("quota", amount, window) => {
            let window = match window {
                "minute" => Window::Minute,
                "hour" => Window::Hour,
                "day" => Window::Day,
                "week" => Window::Week,
                "month" => Window::Month,
                _ => return Err(format!("{window} is not a window")),
            };
            Ok(Rule::Quota(Quota { amount: parse(amount)?, window }))
        }
        _ => Err(format!("{text} is not a rule")),
    }
}

pub(super) fn bucket_id(text: &str) -> Result<BucketId> {
    let (limit, subject) = text.split_once('/').ok_or_else(|| format!("{text} is not a bucket"))?;
    Ok(BucketId { limit: name(limit)?, subject: subject.as_bytes().into() })
}

fn want(text: &str) -> Result<Want> {
    let (parts, requests) = text.split_once(':').ok_or_else(|| format!("{text} is not a want"))?;
    let part = |text: &str| {
        let (bucket, cost) = text.split_once('*').unwrap_or((text, "1"));
        Ok(Part { bucket: bucket_id(bucket)?, cost: parse(cost)? })
    };
    let (waiting, ahead) = requests.split_once('+').unwrap_or((requests, "0"));
    let parts = parts.split(',').map(part).collect::<Result<_>>()?;
    Ok(Want { parts, waiting: parse(waiting)?, ahead: parse(ahead)? })
}

fn report(text: &str) -> Result<(BucketId, BucketReport)> {
    let parts: Vec<&str> = text.split(':').collect();
    let close = match parts.get(3) {
        None | Some(&"keep") => false,
        Some(&"close") => true,
        Some(_) if parts.get(1) == Some(&"plan") => false,
        Some(other) => return Err(format!("{other} is not close")),
    };
    match parts.as_slice() {
        [bucket, "plan", plan, issued] => Ok((bucket_id(bucket)?, plans::token_plan(plan, issued)?)),
        [bucket, "none"] => Ok((bucket_id(bucket)?, BucketReport::NoShare)),
        [bucket, allowance, kept, "keep"] => {
            Ok((bucket_id(bucket)?, BucketReport::Held { allowance: parse(allowance)?, kept: parse(kept)? }))
        }
        [bucket, allowance, spent, ..] => Ok((
            bucket_id(bucket)?,
            BucketReport::from(AllowanceUse { allowance: parse(allowance)?, spent: parse(spent)?, is_closed: close }),
        )),
        _ => Err(format!("{text} is not a report")),
    }
}

fn consumer(text: &str) -> Result<ConsumerSpec> {
    let mut spec = ConsumerSpec::default();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        match part.split_once(':') {
            Some((attribute, value)) => drop(spec.attributes.insert(name(attribute)?, value.to_owned())),
            None => drop(spec.roles.insert(name(part)?)),
        }
    }
    Ok(spec)
}
