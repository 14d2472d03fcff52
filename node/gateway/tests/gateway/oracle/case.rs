//! A case as plain data: routes and steps. Steps refer to names, so every shorter case is valid too.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Declares an enum with the list of its variants, from which cases are drawn and reach is judged.
macro_rules! choices {
    ($(#[$doc:meta])* $name:ident: $($variant:ident),+) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum $name { $($variant),+ }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant),+];
        }
    };
}

choices!(
    /// How a request reaches the gateway. The last four ask for a decision.
    Via: Http1, Http2, WebSocket1, WebSocket2, Grpc, ForwardAuth, AuthRequest, ExtAuthz, Verify
);
choices!(
    /// A method of `authenticate`. `Pair` is a key, and a token in `X-App`.
    Login: Key, KeyInQuery, Token, TokenInHeader, TokenInCookie, TokenInQuery, Pair
);
choices!(
    /// Where a request has a credential.
    Spot: ApiKey, Bearer, App, Query, Cookie, Subprotocol
);
choices!(
    /// `Ann` and `Bob` are subjects. `Stray` is a token for another service than the MCP server.
    Proof: AcmeKey, BoltKey, CoraKey, WrongKey, Ann, Bob, AcmeToken, CoraToken, Stray, WrongToken
);
choices!(
    /// A consumer. `Cora` belongs to the team `shop`.
    Who: Acme, Bolt, Cora
);
choices!(
    /// A route's `match`.
    When: Tenant, Version, Https, Beta, Pro
);
choices!(
    /// A template for a route's policy.
    Permits: Off, Callers, Anyone, Readers, Gets, Acme, NotPath, Https
);
choices!(
    /// A route's destination.
    Goal: Upstream, Split, Respond, Redirect, Usage, Decide
);
choices!(
    /// An option of a route or of its upstream. `files.rs` has its text.
    Opt: TenantQuota, CallerQuota, ClusterQuota, OnePlace, CostInHeader, CostInBody, SetUser, DefaultUser, CopyKey,
    RemoveSpelledKey, Public, AlwaysPublic, SetVary, Mask, MaskUnlessRole, MaskUnlessPermitted, Reveal, MaskVary, Cache,
    SharedCache, Compress, Mirror, Service, ForwardKey, ForwardToken, Http2Upstream, KeyHeader, Schema, Api, Firewall,
    OddPaths, EncodedPaths, Rewrite, Finish, AcceptShop, KeepId, Cors, Errors, Override, RetryOn, Sticky, CookiePaths, ServiceErrors,
    ModelCut, ToolScopes, Harmless, ExactPaths, Elsewhere,
    ShopForwards, Unnamed, Named, SecretRule
);
choices!(
    /// A name that the resources mention.
    Mention: Tenant, Cost, User, Consumer, Tool, Version, Path, Amount, ToolName, Framing, Body
);
choices!(
    /// Another way to write a name or a message. `spelling.rs` says to which names it applies.
    Twist: Capitals, Underscore, Dot, RivalFirst, RivalLast, Connection, Trailer, Escaped, Brackets, Semicolon,
    EncodedSlash, DoubleSlash, WithSecret, Utf7, Gzip, FormType, Chunks, Quotes, SplitCookies, Backslash, EscapedTwice,
    SlashTwice, FinalSlash, NoType, Listing
);
choices!(
    /// The body of a `POST`.
    Content: Plain, NoId, Empty, Search, OtherTool, Task, Listen, List
);
choices!(
    /// How the upstream responds.
    Habit: Length, Chunks, LateBody, Gzip, Empty, EmptyChunks, Fails, BreaksOff
);
choices!(
    /// Where a request is held.
    Pause: Service, Body, Tokens, SecondAttempt
);
choices!(
    /// A change of access. It concerns the step's consumer or its route.
    Edit: Unrelated, RevokeKey, Disable, DropRoles, ChangePlan, Recreate, OnlyAcme, Block, MoveLogin, KeepFirstLogin, AddMask, AddService,
    DropFinish, DropShop, AddSecretRule, PauseKey
);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RequestCase {
    /// Whether the client is a trusted proxy.
    pub is_trusted: bool,
    pub has_traces: bool,
    /// Whether routes take limits from `defaults`, and header rules from their upstreams.
    #[serde(default)]
    pub inherits: bool,
    pub routes: Vec<RouteSketch>,
    pub steps: Vec<RequestStep>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RouteSketch {
    pub name: String,
    pub host: Option<String>,
    pub path: String,
    pub method: Option<String>,
    pub when: Option<When>,
    pub logins: Vec<Login>,
    pub is_anonymous: bool,
    pub permits: Permits,
    pub goal: Goal,
    pub is_mcp: bool,
    /// Whether it is the group of the tool `search`.
    pub is_group: bool,
    pub options: BTreeSet<Opt>,
    /// The mask that a group gets from its base route, and whether a policy lifts it there. The model sets it.
    #[serde(skip)]
    pub base_mask: Option<(Opt, bool)>,
}

/// What a client means to ask.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Intent {
    pub via: Via,
    pub method: String,
    pub host: String,
    pub path: String,
    pub proofs: BTreeMap<Spot, Proof>,
    pub tenant: Option<String>,
    pub version: Option<String>,
    pub says_https: bool,
    /// Whether `Origin` is the request's own.
    pub origin: Option<bool>,
    pub content: Content,
    pub cost: u64,
    /// Whether the firewall and the authorization service dislike it.
    pub is_unwanted: bool,
    pub forges: bool,
    /// Whether the client sends only `POST`, and names another method in a header.
    #[serde(default)]
    pub overrides: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RequestStep {
    pub intent: Intent,
    pub twists: Vec<(Mention, Twist)>,
    pub habit: Habit,
    /// Whether the upstream says that its response varies on the caller.
    pub is_personal: bool,
    /// Whether the client leaves once the upstream has the request.
    pub leaves: bool,
    pub pause: Option<Pause>,
    /// Made during the pause, or else after the response.
    pub edit: Option<(Edit, Who, String)>,
}

impl Via {
    pub fn is_decision(self) -> bool {
        self >= Self::ForwardAuth
    }

    pub const fn is_http2(self) -> bool {
        matches!(self, Self::Http2 | Self::WebSocket2 | Self::Grpc)
    }
}

impl Proof {
    pub fn scopes(self) -> &'static [&'static str] {
        if matches!(self, Self::AcmeKey | Self::CoraKey | Self::Ann | Self::AcmeToken) { &["write"] } else { &[] }
    }

    pub fn is_key(self) -> bool {
        self <= Self::WrongKey
    }

    pub const fn consumer(self) -> Option<Who> {
        match self {
            Self::AcmeKey | Self::AcmeToken => Some(Who::Acme),
            Self::BoltKey => Some(Who::Bolt),
            Self::CoraKey | Self::CoraToken => Some(Who::Cora),
            _ => None,
        }
    }

    /// The roles that a token lists.
    pub const fn roles(self) -> &'static [&'static str] {
        match self {
            Self::Ann => &["reader", "beta"],
            Self::CoraToken | Self::Stray => &["reader"],
            _ => &[],
        }
    }
}

impl Who {
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

impl RouteSketch {
    pub fn has(&self, option: Opt) -> bool {
        self.options.contains(&option)
    }

    pub fn has_any(&self, options: &[Opt]) -> bool {
        options.iter().any(|option| self.has(*option))
    }

    /// Whether the route accepts the callers of the team `shop`.
    pub fn accepts_shop(&self) -> bool {
        self.has_any(&[Opt::AcceptShop, Opt::ShopForwards])
    }

    pub const fn is_open(&self) -> bool {
        self.logins.is_empty() && !self.is_anonymous
    }

    pub const fn needs_caller(&self) -> bool {
        !self.logins.is_empty() && !self.is_anonymous
    }

    pub const fn forwards(&self) -> bool {
        matches!(self.goal, Goal::Upstream | Goal::Split)
    }

    /// The servers that get the route's requests or their copies, as places in the rig's list of targets.
    pub fn servers(&self) -> BTreeSet<usize> {
        let is_mirrored = self.goal == Goal::Split || self.has(Opt::Mirror);
        let used = [!self.has(Opt::Elsewhere), self.has(Opt::RetryOn), self.has(Opt::Elsewhere), is_mirrored];
        (0..used.len()).filter(|at| self.forwards() && used[*at]).collect()
    }

    /// A preset knows none of the drawn paths, so it forwards only one that its route lists.
    pub fn lacks_operation(&self) -> bool {
        self.has(Opt::ModelCut) && self.path.ends_with('}')
    }

    pub fn reads_body(&self) -> bool {
        self.is_mcp || self.has_any(&[Opt::Schema, Opt::Api, Opt::Firewall, Opt::CostInBody, Opt::ModelCut])
    }

    pub fn mask(&self) -> Option<Opt> {
        [Opt::Mask, Opt::MaskUnlessRole, Opt::MaskUnlessPermitted].into_iter().find(|mask| self.has(*mask))
    }
}

impl Intent {
    /// A decision is about a WebSocket if it offers a subprotocol, or has a foreign `Origin` on a `GET`.
    pub fn is_websocket(&self) -> bool {
        let looks_so = self.proofs.contains_key(&Spot::Subprotocol) || self.origin == Some(false);
        matches!(self.via, Via::WebSocket1 | Via::WebSocket2)
            || (self.via.is_decision() && self.method == "GET" && looks_so)
    }

    pub fn is_overridden(&self) -> bool {
        self.overrides && self.method != "POST" && self.via <= Via::Http2
    }

    /// The method of the request line.
    pub fn sent_method(&self) -> &str {
        if self.is_overridden() { "POST" } else { &self.method }
    }

    /// The cost that an application names in `/verify`.
    pub fn named_cost(&self) -> Option<u64> {
        (self.via == Via::Verify && self.cost > 1).then_some(self.cost)
    }

    pub fn has_body(&self) -> bool {
        self.method == "POST" && self.content != Content::Empty && !self.via.is_decision()
    }
}
