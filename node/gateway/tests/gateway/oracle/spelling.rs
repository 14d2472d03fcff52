//! Writes an intent as a message, spells it in other ways, and reads a message as different servers do.

use super::case::*;
use crate::filters::compressed;
use percent_encoding::percent_decode_str;
use std::collections::{BTreeMap, BTreeSet};

pub const FORGED: &str = "forged-marker";
/// What a second spelling claims as its cost.
const DEAR: &str = "500";
/// A character that is encoded this often has more readings than the gateway lists.
pub const LAYERS: usize = 70;

/// A request, as it is sent or as it has arrived.
#[derive(Clone, Debug, Default)]
pub struct Letter {
    pub method: String,
    pub path: String,
    pub query: String,
    pub headers: Vec<(String, String)>,
    pub body: bytes::Bytes,
    pub trailers: Vec<(String, String)>,
    pub is_chunked: bool,
}

/// Every spelling of every name.
pub fn all() -> impl Iterator<Item = (Mention, Twist)> {
    use Twist::*;
    let suits = |(name, twist): &(Mention, Twist)| match name {
        Mention::Version => matches!(twist, Capitals | RivalFirst | RivalLast | Escaped | Brackets | Semicolon),
        Mention::Path => {
            matches!(twist, Escaped | Semicolon | EncodedSlash | DoubleSlash | WithSecret | Backslash | EscapedTwice)
                || matches!(twist, SlashTwice | Capitals | FinalSlash | Listing)
        }
        Mention::Amount | Mention::ToolName => {
            matches!(twist, Capitals | RivalFirst | RivalLast | Escaped | Utf7 | Gzip | FormType)
        }
        Mention::Body => matches!(twist, FormType | RivalFirst | Capitals | Brackets | Escaped | NoType),
        Mention::Framing => matches!(twist, Capitals | Chunks | Quotes | SplitCookies),
        _ => matches!(twist, Underscore | Dot | RivalFirst | RivalLast | Connection | Trailer),
    };
    Mention::ALL.iter().flat_map(|name| Twist::ALL.iter().map(|twist| (*name, *twist))).filter(suits)
}

/// The options that read or write a name.
pub const fn readers(name: Mention) -> &'static [Opt] {
    match name {
        Mention::Tenant => &[Opt::TenantQuota, Opt::Api],
        Mention::Cost => &[Opt::CostInHeader],
        Mention::User => &[Opt::SetUser, Opt::DefaultUser, Opt::Service],
        Mention::Version => &[Opt::Api],
        Mention::Path => &[Opt::OddPaths, Opt::EncodedPaths, Opt::ModelCut],
        Mention::Body => &[Opt::Api, Opt::Firewall],
        Mention::Amount => &[Opt::CostInBody],
        Mention::Consumer | Mention::Tool | Mention::ToolName | Mention::Framing => &[],
    }
}

/// Whether a client can send this spelling with this intent.
pub fn applies((name, twist): (Mention, Twist), intent: &Intent) -> bool {
    match (name, twist) {
        (Mention::Amount | Mention::ToolName | Mention::Body, _) | (_, Twist::Trailer) => {
            intent.has_body() && intent.via <= Via::Http2
        }
        (_, Twist::Chunks) => intent.method == "POST" && intent.via <= Via::Http2,
        (_, Twist::Connection) => intent.via == Via::Http1,
        (_, Twist::Quotes) => !intent.via.is_http2(),
        _ => true,
    }
}

impl Letter {
    /// `texts` are the credentials. `scheme` is the one that the gateway should take for the client's.
    pub fn of(step: &RequestStep, number: usize, texts: &BTreeMap<Proof, String>, scheme: &str) -> Self {
        let intent = &step.intent;
        let mut letter = Self { method: intent.method.clone(), path: intent.path.clone(), ..Self::default() };
        letter.query = format!("q={}", if intent.is_unwanted { "attack" } else { "fine" });
        letter.query.extend(intent.version.iter().map(|version| format!("&version={version}")));
        // No cache tells requests apart by these two headers.
        letter.add("user-agent", number);
        letter.add("x-amzn-trace-id", number);
        // No resource mentions these, but the upstream may tell its callers apart by them.
        letter.add("x-org-id", if number % 6 == 2 { "south" } else { "north" });
        if number % 6 == 5 {
            letter.add("x_sid", number);
        }
        letter.add("accept-encoding", "gzip");
        letter.add("x-forwarded-proto", if intent.says_https { "HTTPS" } else { ["http", "https, http"][number % 2] });
        letter.add("x-cost", intent.cost);
        intent.tenant.iter().for_each(|tenant| letter.add("x-tenant", tenant));
        if let Some(is_own) = intent.origin {
            letter.add("origin", format!("{scheme}://{}", if is_own { &intent.host } else { "other.test" }));
        }
        for name in ["x-user", "x-quorate-consumer", "x-quorate-subject"].into_iter().filter(|_| intent.forges) {
            letter.add(name, FORGED);
        }
        for (spot, text) in intent.proofs.iter().map(|(spot, proof)| (spot, &texts[proof])) {
            match spot {
                Spot::ApiKey => letter.add("x-api-key", text),
                Spot::Bearer => letter.add("authorization", format!("Bearer {text}")),
                Spot::App => letter.add("x-app", text),
                Spot::Query => letter.query += &format!("&k={text}"),
                Spot::Cookie => letter.add("cookie", format!("theme=dark; auth={text}")),
                Spot::Subprotocol => letter.add("sec-websocket-protocol", format!("chat, bearer.{text}")),
            }
        }
        if intent.is_websocket() {
            letter.add("sec-websocket-version", "13");
        }
        if intent.is_overridden() {
            let name = ["x-http-method-override", "x-http-method", "x-method-override"][number % 3];
            letter.add(&name.replace('-', ["-", "_", "-", "."][number % 4]), &intent.method);
            letter.method = "POST".to_owned();
        }
        letter.write_body(intent);
        step.twists.iter().for_each(|twist| letter.twist(*twist, intent, texts));
        letter
    }

    pub fn add(&mut self, name: &str, value: impl std::fmt::Display) {
        self.headers.push((name.to_owned(), value.to_string()));
    }

    pub fn set(&mut self, name: &str, value: impl std::fmt::Display) {
        self.headers.retain(|(other, _)| !other.eq_ignore_ascii_case(name));
        self.add(name, value);
    }

    fn write_body(&mut self, intent: &Intent) {
        let members = match intent.content {
            Content::Plain | Content::Empty => r#""id":1,"method":"ping""#,
            Content::NoId => r#""method":"notifications/initialized""#,
            Content::Search => r#""id":1,"method":"tools/call","params":{"name":"search"}"#,
            Content::OtherTool => r#""id":1,"method":"tools/call","params":{"name":"erase"}"#,
            Content::List => r#""id":1,"method":"tools/list""#,
            Content::Task => r#""id":1,"method":"tasks/get","params":{"taskId":"1"}"#,
            Content::Listen => r#""id":1,"method":"subscriptions/listen","params":{"notifications":{"taskIds":["1"]}}"#,
        };
        if intent.via == Via::Grpc {
            self.add("content-type", "application/grpc");
            self.body = vec![0, 0, 0, 0, 1, 7].into();
        } else if intent.has_body() {
            self.add("content-type", "application/json");
            self.body = format!(r#"{{"jsonrpc":"2.0",{members},"amount":{}}}"#, intent.cost).into();
        }
    }

    fn twist(&mut self, (name, twist): (Mention, Twist), intent: &Intent, texts: &BTreeMap<Proof, String>) {
        // A rival value either selects another route, or is invalid.
        let other = |value: &Option<String>, [first, invalid]: [&'static str; 2]| {
            if value.as_deref() == Some(first) { invalid } else { first }
        };
        match name {
            Mention::Tenant => self.twist_header(twist, "x-tenant", other(&intent.tenant, ["red", "green"])),
            Mention::Cost => self.twist_header(twist, "x-cost", DEAR),
            Mention::User => self.twist_header(twist, "x-user", FORGED),
            Mention::Consumer => self.twist_header(twist, "x-quorate-consumer", FORGED),
            Mention::Tool => self.twist_header(twist, "mcp-name", "erase"),
            Mention::Amount => self.twist_member(twist, "amount", &intent.cost.to_string(), DEAR),
            Mention::ToolName => self.twist_member(twist, "name", "\"search\"", "\"erase\""),
            Mention::Body => self.twist_body(twist, intent),
            Mention::Version => {
                let (query, rival) = (&self.query, other(&intent.version, ["1", "3"]));
                self.query = match twist {
                    Twist::Capitals => format!("{query}&Version={rival}"),
                    Twist::RivalFirst => format!("version={rival}&{query}"),
                    Twist::RivalLast => format!("{query}&version={rival}"),
                    Twist::Escaped => format!("{query}&%76ersion={rival}"),
                    Twist::Brackets => format!("{query}&version[]={rival}"),
                    _ => format!("{query}&x=1;version={rival}"),
                };
            }
            // After a final slash, there is no last segment to twist.
            Mention::Path if self.path.ends_with('/') => {}
            Mention::Path => {
                let (start, last) = self.path.rsplit_once('/').unwrap();
                let layers = "25".repeat(if intent.cost == 7 { LAYERS } else { 1 });
                self.path = match twist {
                    Twist::Escaped => format!("{start}/%{:x}{}", last.as_bytes()[0], &last[1..]),
                    Twist::Semicolon => format!("{start}/{last};x=1"),
                    Twist::Capitals if intent.cost == 1 => self.path.to_uppercase(),
                    Twist::Capitals => format!("{start}/{}", last.to_uppercase()),
                    Twist::FinalSlash => format!("{start}/{last}/"),
                    Twist::EncodedSlash if !start.is_empty() => format!("{start}%2F{last}"),
                    Twist::Backslash if !start.is_empty() => format!("{start}%5c{last}"),
                    Twist::SlashTwice if !start.is_empty() && intent.cost == 2 => format!("{start}%25c0%25af{last}"),
                    Twist::SlashTwice if !start.is_empty() => format!("{start}%{layers}2F{last}"),
                    Twist::EscapedTwice => format!("{start}/%{layers}{:x}{}", last.as_bytes()[0], &last[1..]),
                    Twist::Listing => super::content::listing(start, intent),
                    Twist::WithSecret => {
                        format!("{start}/{}", texts[if intent.forges { &Proof::WrongKey } else { &Proof::WrongToken }])
                    }
                    _ => format!("{start}//{last}"),
                };
            }
            Mention::Framing => match twist {
                Twist::Capitals => self.headers.iter_mut().for_each(|(name, _)| name.make_ascii_uppercase()),
                Twist::Chunks => self.is_chunked = true,
                Twist::Quotes => self.query += r#"&f={"a":"<b>"}"#,
                _ => self.headers.insert(0, ("cookie".to_owned(), "size=2".to_owned())),
            },
        }
    }

    fn twist_header(&mut self, twist: Twist, name: &str, rival: &str) {
        match twist {
            Twist::Underscore => self.add(&name.replace('-', "_"), rival),
            Twist::Dot => self.add(&name.replace('-', "."), rival),
            Twist::RivalFirst => self.headers.insert(0, (name.to_owned(), rival.to_owned())),
            Twist::RivalLast => self.add(name, rival),
            Twist::Connection => self.add("connection", name),
            _ => {
                for name in [name.to_owned(), name.replace('-', "_")] {
                    self.add("trailer", &name);
                    self.trailers.push((name, rival.to_owned()));
                }
                self.is_chunked = true;
            }
        }
    }

    fn twist_member(&mut self, twist: Twist, name: &str, own: &str, rival: &str) {
        let Ok(text) = String::from_utf8(self.body.to_vec()) else { return };
        let member = format!(r#""{name}":{own}"#);
        let replaced = match twist {
            Twist::Capitals => format!(r#"{member},"{}":{rival}"#, name.to_uppercase()),
            Twist::RivalFirst => format!(r#""{name}":{rival},{member}"#),
            Twist::RivalLast => format!(r#"{member},"{name}":{rival}"#),
            Twist::Escaped => format!(r#""{}":{rival}"#, name.replace('a', "\\u0061")),
            Twist::Utf7 => format!(r#"{member},"{}":{rival}"#, name.replace('a', "+AGE-")),
            _ => format!(r#""{name}":{rival}"#),
        };
        self.body = text.replace(&member, &replaced).into();
        match twist {
            Twist::Utf7 => self.set("content-type", "application/json; charset=utf-7"),
            Twist::FormType => self.set("content-type", "application/x-www-form-urlencoded"),
            Twist::Gzip => {
                self.add("content-encoding", "gzip");
                self.body = compressed("gzip", &self.body).into();
            }
            _ => {}
        }
    }

    /// The lines of a header under exactly its name.
    pub fn lines(&self, name: &str) -> Vec<&str> {
        self.headers.iter().filter(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| &**value).collect()
    }

    /// What some server takes for a header: any line or trailer, under its CGI name. `None` is no value.
    pub fn header_readings(&self, name: &str) -> BTreeSet<Option<String>> {
        let all = self.headers.iter().chain(&self.trailers);
        let alike = all.filter(|(other, _)| other.to_lowercase().replace(['_', '.'], "-") == name);
        alike.map(|(_, value)| Some(value.clone())).chain(self.lines(name).is_empty().then_some(None)).collect()
    }

    /// Likewise for a query parameter: without case, without brackets, and with `;` for `&`.
    pub fn parameter_readings(&self, name: &str) -> BTreeSet<Option<String>> {
        let query = percent_decode_str(&self.query).decode_utf8_lossy();
        let pairs = query.split(['&', ';']).filter_map(|pair| pair.split_once('='));
        let alike = pairs.filter(|(other, _)| other.trim_end_matches("[]").eq_ignore_ascii_case(name));
        let is_absent = !query.split('&').any(|pair| pair.starts_with(&format!("{name}=")));
        alike.map(|(_, value)| Some(value.to_owned())).chain(is_absent.then_some(None)).collect()
    }

    /// Likewise for a member of the body: decoded, without case, and as JSON whatever its media type.
    pub fn member_readings(&self, name: &str) -> BTreeSet<String> {
        let coding =
            self.lines("content-encoding").into_iter().map(|it| (http::header::CONTENT_ENCODING, it.parse().unwrap()));
        let body = crate::compression::decoded(&coding.collect(), &self.body).0;
        let mut text = String::from_utf8_lossy(&body).replace("\\u0061", "a");
        if self.lines("content-type").concat().contains("utf-7") {
            text = text.replace("+AGE-", "a");
        }
        let value = |rest: &str| rest.split([',', '}']).next().unwrap().replace('"', "");
        text.to_lowercase().split(&format!(r#""{name}":"#)).skip(1).map(value).collect()
    }

    /// The path as the most lenient server behind a route reads it. Unless the route says otherwise, that server ignores
    /// letter case and a final slash.
    pub fn normalized_path(&self, route: &RouteSketch) -> String {
        let path = self.path.strip_prefix("/v2").unwrap_or(&self.path).replace("%25c0%25af", "/");
        let decoded = (0..path.matches("25").count() + 4)
            .fold(path, |path, _| percent_decode_str(&path).decode_utf8_lossy().into_owned());
        let segments = decoded.split(['/', '\\']).filter_map(|one| one.split(';').next()).filter(|one| !one.is_empty());
        let path: String = segments.flat_map(|one| ["/", one]).collect();
        match route.has(Opt::ExactPaths) {
            true => path + if decoded.ends_with('/') { "/" } else { "" },
            false => path.to_lowercase(),
        }
    }
}
