//! A history as plain data. Steps refer to names, and to the numbers of earlier steps. A step whose subject does not
//! exist is rejected or skipped, so every part of a history is a history.

use serde::{Deserialize, Serialize};
use std::fmt;

/// An enum whose variants have a text.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $text:literal),+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum $name { $(#[serde(rename = $text)] $variant),+ }
        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant),+];
        }
        impl fmt::Display for $name {
            fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
                out.write_str(match self { $(Self::$variant => $text),+ })
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, out)
            }
        }
    };
}

words! {
    /// All kinds of resources, roles, plans, subjects and operators share three names, so that they collide.
    Name { Digits = "007", Abe = "abe", Zed = "zed" }
}
words! {
    /// An owner. It is a team while a team of its name exists.
    Owner { Api = "api", Bank = "bank", Shop = "shop" }
}
words! {
    /// An operator's role, from the lowest.
    Role { Provisioner = "provisioner", Viewer = "viewer", Operator = "operator", Security = "security", Admin = "admin" }
}

/// The number of a step. It also names the credential, certificate or revision that the step created.
pub type Number = u32;

/// Each limit has a route for each of these costs.
pub const COSTS: [u64; 3] = [1, 7, 40];
/// This limit counts by organisation, and the others by consumer.
pub const SHARED_LIMIT: Name = Name::Zed;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Step {
    pub number: Number,
    /// The operator that makes the call, with its newest certificate; `None` for the first admin.
    pub by: Option<Name>,
    pub action: Action,
}

/// What `is_brief` expires before the next day.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Action {
    Apply(File),
    Prune(File),
    Delete(Id),
    Rollback(Number),
    /// `apply --watch` of one file, in which `named` withdraws access by name and `others` may be mistakes.
    Watch {
        owner: Option<Owner>,
        named: Vec<(Id, Spec)>,
        others: Vec<(Id, Spec)>,
    },
    ApplyExport,
    Retry(Number),
    SignUp(Name, Consumer),
    Update(Name, Consumer),
    Disable(Name),
    Enable(Name),
    Leave(Name),
    Erase(Name),
    CreateKey {
        consumer: Name,
        is_scoped: bool,
        is_brief: bool,
    },
    ImportKey {
        consumer: Name,
        text: Name,
    },
    RotateKey {
        key: Number,
        overlaps: bool,
    },
    FinishRotation(Number),
    RevokeKey(Number),
    IssueToken(Claims),
    Exchange(Number),
    RevokeToken(Number),
    RevokeTokens {
        issuer: Name,
        subject: Option<Name>,
    },
    /// The secret of the issuer of this name.
    SetSecret(Name),
    DeleteSecret(Name),
    /// Of a consumer, or else of the office's network.
    Suspend {
        consumer: Option<Name>,
        is_brief: bool,
    },
    Lift(Option<Name>),
    CreateOperator(Name, Rights),
    UpdateOperator(Name, Rights),
    ReissueOperator {
        name: Name,
        revokes_earlier: bool,
    },
    RenewOperator,
    RevokeOperator(Name),
    /// Requests of these costs, one after the other.
    Spend {
        credential: Number,
        limit: Name,
        costs: Vec<u64>,
    },
    /// Requests of these costs at once, until one is rejected. Then cheaper ones, until nothing is left.
    Drain {
        credential: Number,
        limit: Name,
        costs: Vec<u64>,
    },
    Override {
        bucket: Bucket,
        amount: Option<u64>,
        is_brief: bool,
    },
    Grant {
        bucket: Bucket,
        order: Name,
        amount: u64,
    },
    TakeBack {
        bucket: Bucket,
        order: Name,
    },
    Reset(Bucket),
    NextDay,
    Restart,
    Backup,
    /// With the node's directory as `--surviving`. It ends the history.
    Restore,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct File {
    pub owner: Option<Owner>,
    pub takes_over: bool,
    pub resources: Vec<(Id, Spec)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Id {
    Team(Owner),
    Consumer(Name),
    Route(Name),
    /// The route that exchanges tokens.
    Exchange,
    Policy(Name),
    Issuer(Name),
    /// A daily quota, with its routes.
    Limit(Name),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Spec {
    /// The secrets and the issuers in its `uses`.
    Team(Vec<Name>, Vec<Name>),
    Consumer(Consumer),
    Route(Route),
    Policy(Vec<Statement>),
    Issuer {
        names_consumers: bool,
        has_audience: bool,
    },
    Limit {
        amount: u64,
        plans: Vec<(Name, u64)>,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consumer {
    pub role: Option<Name>,
    pub plan: Option<Name>,
    pub org: Option<Name>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// Whose host it has.
    pub site: Option<Owner>,
    /// Whether it has another path than its clients call.
    pub is_mistyped: bool,
    /// With `is_mistyped`: whether that path is removed on purpose instead. Another one remains.
    #[serde(default)]
    pub is_retired: bool,
    /// A route that takes neither is open.
    pub takes_keys: bool,
    pub takes_tokens: bool,
    /// With `takes_tokens`: the issuers that it names beside the cluster's own.
    #[serde(default)]
    pub issuers: [Option<Name>; 3],
    pub uses_policies: bool,
    pub accepts: Option<Owner>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    pub permits: bool,
    pub who: Option<Who>,
    pub except: Option<Who>,
    pub route: Option<Name>,
    /// Selects one of the ways to write it in Cedar.
    pub spelling: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Who {
    Role(Name),
    Plan(Name),
    Scope,
    Consumer(Name),
    /// An issuer, and a `sub`.
    Subject(Name, Name),
    Claim(Name),
    Office,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    pub issuer: Name,
    pub subject: Name,
    pub consumer: Option<Name>,
    pub role: Option<Name>,
    pub unit: Name,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights {
    pub role: Role,
    pub team: Option<Owner>,
    /// The role that a provisioner may give.
    pub gives: Option<Name>,
}

/// A limit, and one of its subjects.
pub type Bucket = (Name, Payer);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Payer {
    Consumer(Name),
    Org(Name),
}

/// The name of a value's variant.
pub fn variant(value: &impl fmt::Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphabetic).collect()
}

/// Whether the holder of a credential calls from the office's network.
pub fn is_in_office(credential: Option<Number>) -> bool {
    credential.is_some_and(|number| number % 3 == 0)
}

impl Action {
    /// Whether it is one new admin write, which any operator can try and retry.
    pub fn is_write(&self) -> bool {
        use Action::*;
        let is_request = matches!(self, IssueToken(_) | Exchange(_) | Spend { .. } | Drain { .. });
        !is_request && !matches!(self, Retry(_) | Watch { .. } | ApplyExport | NextDay | Restart | Backup | Restore)
    }
}

impl Id {
    pub fn kind_and_name(self) -> (&'static str, String) {
        match self {
            Self::Team(name) => ("team", name.to_string()),
            Self::Consumer(name) => ("consumer", name.to_string()),
            Self::Route(name) => ("route", name.to_string()),
            Self::Exchange => ("route", "exchange".to_owned()),
            Self::Policy(name) => ("policy", name.to_string()),
            Self::Issuer(name) => ("issuer", name.to_string()),
            Self::Limit(name) => ("limit", name.to_string()),
        }
    }
}

impl Route {
    /// What the routes of limits are like.
    pub const PLAIN: Self = Self {
        site: None,
        is_mistyped: false,
        is_retired: false,
        takes_keys: true,
        takes_tokens: true,
        issuers: [None; 3],
        uses_policies: false,
        accepts: None,
    };

    pub fn named_issuers(self) -> impl Iterator<Item = Name> {
        self.issuers.into_iter().flatten().filter(move |_| self.takes_tokens)
    }
}

impl File {
    pub fn of(owner: Option<Owner>, resources: Vec<(Id, Spec)>) -> Self {
        Self { owner, takes_over: false, resources }
    }
}
