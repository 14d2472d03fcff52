//! Parses router rules such as ``Host(`a`) && (PathPrefix(`/b`) || !Path(`/c`))``, with the matchers of Traefik 2 and 3.

use crate::{
    budget::ImportBudget,
    ordered::{PathMap, RequestSet, SearchExpression, TestedValue, TextSet},
    variables::has_upper_case_placeholder,
};

/// Maximum alternatives per rule, and exceptions per alternative.
const ALTERNATIVES_MAX: usize = 1_024;
/// Maximum nesting of parentheses and negations.
const DEPTH_MAX: usize = 16;
/// Maximum length of a rule.
const LENGTH_MAX: usize = 8 * 1024;
/// Ways to write "any text" at the start of a host expression. The first two match subdomains at any depth.
const ANY_LABEL: [&str; 8] =
    [".+", ".*", "[a-z]+", "[a-z0-9]+", "[a-z0-9-]+", "[^.]+", "[a-zA-Z0-9-]+", "[A-Za-z0-9-]+"];

/// A rule, which matches a request if one of its alternatives does.
#[derive(Debug, Default)]
pub struct RouterRule {
    pub alternatives: Vec<RuleAlternative>,
    /// The host expressions whose wildcard matches more than they did.
    pub wider_hosts: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct RuleAlternative {
    pub requests: RequestSet,
    /// What negations exclude from `requests`.
    pub except: Vec<RequestSet>,
}

/// Parses a rule.
///
/// # Errors
/// The reason why the rule has no equivalent.
pub fn read(text: &str, budget: &ImportBudget) -> Result<RouterRule, String> {
    if text.len() > LENGTH_MAX {
        return Err("the rule is too long: split the router".to_owned());
    }
    if text.contains("{{") {
        return Err("the rule has a template: fill it in, or import again with --env".to_owned());
    }
    let mut reader =
        TraefikRuleReader { rest: text.trim(), depth: 0, wider_hosts: Vec::new(), unknown_holds: None, budget };
    let alternatives = reader.either()?;
    if !reader.rest.is_empty() {
        // The rest is not quoted, because it may compare a header with a secret.
        return Err(format!("syntax error in the rule after byte {}", text.trim().len() - reader.rest.len()));
    }
    if alternatives.is_empty() {
        return Err("the rule matches no request".to_owned());
    }
    Ok(RouterRule { alternatives, wider_hosts: reader.wider_hosts })
}

/// A rule that matches at least the requests of one that [`read`] rejects.
pub fn widened(text: &str, budget: &ImportBudget) -> RouterRule {
    let mut reader =
        TraefikRuleReader { rest: text.trim(), depth: 0, wider_hosts: Vec::new(), unknown_holds: Some(true), budget };
    let read = (text.len() <= LENGTH_MAX).then(|| reader.either().ok()).flatten().filter(|_| reader.rest.is_empty());
    let all = || vec![RuleAlternative { requests: RequestSet::all(), except: Vec::new() }];
    RouterRule { alternatives: read.unwrap_or_else(all), wider_hosts: Vec::new() }
}

struct TraefikRuleReader<'a> {
    rest: &'a str,
    depth: usize,
    wider_hosts: Vec<String>,
    /// Whether a matcher without an equivalent counts as matching. Each negation reverses it. `None` makes it an error.
    unknown_holds: Option<bool>,
    budget: &'a ImportBudget,
}

type Alternatives = Result<Vec<RuleAlternative>, String>;

impl TraefikRuleReader<'_> {
    fn takes(&mut self, sign: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(sign) else { return false };
        self.rest = rest.trim_start();
        true
    }

    fn either(&mut self) -> Alternatives {
        let mut found = self.all()?;
        while self.takes("||") {
            for next in self.all()? {
                // ``Method(`GET`) || Method(`HEAD`)`` is one set of requests.
                let without_methods = |one: &RuleAlternative| {
                    let mut requests = one.requests.clone();
                    (!std::mem::take(&mut requests.methods).is_empty() && one.except.is_empty()).then_some(requests)
                };
                let own = without_methods(&next);
                match found.last_mut().filter(|last| own.is_some() && without_methods(last) == own) {
                    Some(last) => {
                        last.requests.methods.retain(|method| !next.requests.methods.contains(method));
                        last.requests.methods.extend(next.requests.methods);
                    }
                    None => found.push(next),
                }
            }
            found = bounded(found)?;
        }
        Ok(found)
    }

    fn all(&mut self) -> Alternatives {
        let mut found = self.one()?;
        while self.takes("&&") {
            let other = self.one()?;
            let budget = self.budget;
            let both = |one: &RuleAlternative, other: &RuleAlternative| {
                let cost = one.except.iter().chain(&other.except).map(RequestSet::cost).sum::<usize>();
                let requests = one.requests.and(&other.requests, budget).filter(|_| budget.spend(1, cost))?;
                Some(RuleAlternative { requests, except: [one.except.as_slice(), &other.except].concat() })
            };
            let pairs = found.iter().flat_map(|one| other.iter().map(move |other| (one, other)));
            let pairs = pairs.take_while(|_| budget.spend(1, 16)).filter_map(|(one, other)| both(one, other));
            found = bounded(pairs.take(ALTERNATIVES_MAX + 1).collect())?;
        }
        Ok(found)
    }

    fn one(&mut self) -> Alternatives {
        if self.takes("!") {
            self.depth += 1;
            let outer = self.unknown_holds;
            self.unknown_holds = outer.map(|holds| !holds);
            let inner = if self.depth > DEPTH_MAX { None } else { Some(self.one()?) };
            self.unknown_holds = outer;
            self.depth -= 1;
            let inner = inner.filter(|inner| inner.iter().all(|one| one.except.is_empty()));
            let except = inner.ok_or("a negation inside a negation is not supported: simplify the rule")?;
            let except = except.into_iter().map(|one| one.requests).collect();
            return Ok(vec![RuleAlternative { requests: RequestSet::all(), except }]);
        }
        if self.takes("(") {
            self.depth += 1;
            if self.depth > DEPTH_MAX {
                return Err("the rule is nested too deeply: simplify it".to_owned());
            }
            let found = self.either()?;
            self.depth -= 1;
            return if self.takes(")") { Ok(found) } else { Err("missing ')' in the rule".to_owned()) };
        }
        let end = self.rest.find(|letter: char| !letter.is_ascii_alphanumeric()).unwrap_or(self.rest.len());
        let (name, rest) = self.rest.split_at_checked(end).unwrap_or((self.rest, ""));
        self.rest = rest.trim_start();
        if name.is_empty() || !self.takes("(") {
            return Err("invalid rule: expected matchers such as Host(`example.com`) && PathPrefix(`/api`)".to_owned());
        }
        let mut arguments = Vec::new();
        while !self.takes(")") {
            arguments.push(self.argument()?);
            self.takes(",");
        }
        // A name such as `$filter` is an ordinary query parameter.
        let is_variable =
            |text: &String| text.starts_with("${") || text.contains("{{") || has_upper_case_placeholder(text);
        let found = if arguments.iter().any(is_variable) {
            Err("the rule has a variable: fill it in, or import again with --env".to_owned())
        } else {
            self.matcher(name, &arguments)
        };
        let assumed = self.unknown_holds.map(|holds| Vec::from_iter(holds.then(RequestSet::all)));
        let found = found.or_else(|reason| assumed.ok_or(reason))?;
        bounded(found.into_iter().map(|requests| RuleAlternative { requests, except: Vec::new() }).collect())
    }

    fn argument(&mut self) -> Result<String, String> {
        let quote = self.rest.chars().next().filter(|letter| matches!(letter, '`' | '"' | '\''));
        let inside = quote.and_then(|quote| self.rest.strip_prefix(quote)?.split_once(quote));
        let Some((argument, rest)) = inside else {
            return Err("unquoted or unterminated argument in the rule: enclose it in backticks".to_owned());
        };
        self.rest = rest.trim_start();
        // Go reads escapes between double quotes.
        Ok(if quote == Some('"') { argument.replace("\\\\", "\\") } else { argument.to_owned() })
    }

    /// The requests of one matcher, which takes those of any of the sets.
    fn matcher(&mut self, name: &str, arguments: &[String]) -> Result<Vec<RequestSet>, String> {
        let with_host = |host: String| {
            let mut requests = RequestSet::all();
            requests.host = host;
            requests
        };
        let name = name.to_ascii_lowercase();
        let is_expression = name.ends_with("regexp");
        let test = |subject, value: Option<&str>| {
            let values = match value {
                Some(text) if is_expression => SearchExpression::new(text, false).and_then(|one| one.texts()),
                Some(text) => Some(TextSet::literal(text.as_bytes())),
                None => Some(TextSet::any()),
            };
            RequestSet::testing(subject, Some(values.ok_or_else(unreadable)?), value.unwrap_or_default())
        };
        match (name.as_str(), arguments) {
            ("host" | "hostheader", _) => {
                self.wider_hosts.extend(arguments.iter().filter(|host| host.starts_with("*.")).cloned());
                let host =
                    |host: &String| if host == "*" { "" } else { host.trim_end_matches('.') }.to_ascii_lowercase();
                Ok(arguments.iter().map(host).map(with_host).collect())
            }
            ("hostregexp", _) => arguments.iter().map(|text| self.host(text).map(with_host)).collect(),
            ("method", [_, ..]) => {
                let mut requests = RequestSet::all();
                requests.methods = arguments.iter().map(|method| method.to_ascii_uppercase()).collect();
                Ok(vec![requests])
            }
            ("path" | "pathprefix" | "pathregexp", _) => {
                let paths = arguments.iter().map(|text| paths(&name, text, self.budget)).collect::<Option<Vec<_>>>();
                Ok(paths.ok_or_else(unreadable)?.into_iter().flatten().map(RequestSet::of).collect())
            }
            ("header" | "headers" | "headerregexp" | "headersregexp", [key, value]) => {
                Ok(vec![test(TestedValue::Header(key.to_ascii_lowercase()), Some(value))?])
            }
            // Traefik 2 writes `a=b`, and all arguments must match.
            ("query", [first, ..]) if first.contains('=') && !arguments.concat().contains('{') => {
                let mut all = Some(RequestSet::all());
                for (key, value) in arguments.iter().map(|pair| pair.split_once('=').unwrap_or((pair, ""))) {
                    let one = test(TestedValue::Query(key.to_owned()), Some(value).filter(|value| !value.is_empty()))?;
                    all = all.and_then(|all| all.and(&one, self.budget));
                }
                Ok(all.into_iter().collect())
            }
            ("query", [key]) if !key.contains('=') => Ok(vec![test(TestedValue::Query(key.clone()), Some(""))?]),
            ("queryregexp", [key]) => Ok(vec![test(TestedValue::Query(key.clone()), Some("^$"))?]),
            ("query" | "queryregexp", [key, value]) if !key.contains('=') => {
                Ok(vec![test(TestedValue::Query(key.clone()), Some(value))?])
            }
            _ => Err(format!("this use of the matcher `{name}` is not supported: write `match` or a policy")),
        }
    }

    /// Translates a host expression in the syntax of Traefik 2 or 3.
    fn host(&mut self, text: &str) -> Result<String, String> {
        let inner = text.trim_start_matches("(?i)");
        let (label, domain) = match inner.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
            Some((variable, domain)) => (Some(variable.split_once(':').map_or("[^.]+", |(_, label)| label)), domain),
            None => {
                let inner = inner.trim_start_matches('^').trim_end_matches('$');
                let found = ANY_LABEL.iter().find_map(|label| Some((Some(*label), inner.strip_prefix(label)?)));
                found.unwrap_or((None, inner))
            }
        };
        let domain = domain.replace("\\.", ".").to_ascii_lowercase();
        let is_plain = domain.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-'));
        let takes_all = matches!(label, Some(".+" | ".*"));
        match label {
            Some(_) if takes_all && domain.is_empty() => Ok(domain),
            Some(_) if is_plain && domain.starts_with('.') => {
                self.wider_hosts.extend((!takes_all).then(|| text.to_owned()));
                Ok(format!("*{domain}"))
            }
            None if is_plain && !domain.is_empty() && inner.starts_with('^') && inner.ends_with('$') => Ok(domain),
            _ => Err(format!(
                "host expression {text} cannot be converted: use exact names or a leading wildcard (*.example.com)"
            )),
        }
    }
}

fn bounded(found: Vec<RuleAlternative>) -> Alternatives {
    let fits = found.len() <= ALTERNATIVES_MAX && found.iter().all(|one| one.except.len() <= ALTERNATIVES_MAX);
    if fits { Ok(found) } else { Err("the rule has too many alternatives: split the router".to_owned()) }
}

fn unreadable() -> String {
    "a regular expression is invalid, or has a feature that routes lack: write `match`".to_owned()
}

fn paths(matcher: &str, text: &str, budget: &ImportBudget) -> Option<Vec<PathMap>> {
    let expression = match matcher {
        "pathregexp" => text.to_owned(),
        _ if text.contains('{') => format!("^{}{}", with_parameters(text), if matcher == "path" { "$" } else { "" }),
        _ if !text.starts_with('/') => return Some(Vec::new()),
        "path" => return Some(vec![PathMap::exact(text.as_bytes())]),
        _ => return Some(vec![PathMap::prefix(text.as_bytes())]),
    };
    SearchExpression::new(&expression, false)?.paths(budget)
}

/// The expression for a path of Traefik 2, such as `/products/{id:[0-9]+}`.
fn with_parameters(path: &str) -> String {
    let (mut expression, mut parameter, mut depth) = (String::new(), String::new(), 0_usize);
    for letter in path.chars() {
        depth += usize::from(letter == '{');
        match (letter, depth) {
            (_, 0) => expression.push_str(&regex_syntax::escape(&letter.to_string())),
            ('}', 1) => {
                expression.extend(["(?:", parameter.split_once(':').map_or("[^/]+", |(_, own)| own), ")"]);
                parameter.clear();
            }
            _ => parameter.push(letter),
        }
        depth = depth.saturating_sub(usize::from(letter == '}'));
    }
    // An unclosed parameter stays invalid.
    expression + if depth > 0 { "(" } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn show(rule: &str) -> String {
        let set = |one: &RequestSet| {
            let conditions = one.conditions().field().map(|field| field.to_string().replace('"', ""));
            let words = [one.methods.join(","), one.host.clone(), one.path.pattern(), conditions.unwrap_or_default()];
            words.into_iter().filter(|word| !word.is_empty() && word != "/{*rest}").collect::<Vec<_>>().join(" ")
        };
        let one = |one: &RuleAlternative| {
            std::iter::once(&one.requests).chain(&one.except).map(set).collect::<Vec<_>>().join(" but not ")
        };
        match read(rule, &ImportBudget::default()) {
            Ok(found) => found.alternatives.iter().map(one).collect::<Vec<_>>().join(" | "),
            Err(reason) => reason,
        }
    }

    #[test]
    fn rules_are_alternatives_of_request_sets() {
        for (rule, expected) in [
            ("Host(`a`, `b`) && PathPrefix(`/x`)", "a /x{*rest} | b /x{*rest}"),
            ("Host(`a`) || Host(`b`) && Path(`/x`)", "a | b /x"),
            ("(Method(`get`) || Method(`PUT`)) && PathPrefix(`/x`) && Path(`/x/y`)", "GET,PUT /x/y"),
            ("HostRegexp(`{sub:[a-z]+}.a.example`)", "*.a.example"),
            ("HostRegexp(`^.+\\.a\\.example$`)", "*.a.example"),
            ("Path(`/p/{id:[0-9]{2}}`)", "/p/{*rest} {params:{rest:{regex:[0-9]{2}}}}"),
            ("Header(`X-A`, `b`) && Query(`c=d`)", "{headers:{x-a:b},query:{c:d}}"),
            ("Host(`a`) && !(Path(`/x`) || Path(`/y`))", "a but not /x but not /y"),
        ] {
            assert_eq!(show(rule), expected, "{rule}");
        }
    }

    #[test]
    fn unsupported_rules_are_rejected_with_a_reason() {
        for (rule, says) in [
            ("ClientIP(`10.0.0.0/8`)", "`clientip` is not supported"),
            ("Header(`X-Api-Key`, `b`)", "looks like a secret"),
            ("Header(`X-Forwarded-Proto`, `https`)", "cannot test"),
            ("!(Host(`a`) && !Path(`/a`))", "negation"),
            ("Host(`a`) && Host(`b`)", "matches no request"),
            ("Host(a)", "backticks"),
            ("Host(`a`", "backticks"),
            ("(Host(`a`)", "missing ')'"),
            ("", "invalid rule"),
            ("Host(`a`) xyz", "after byte 10"),
        ] {
            assert!(show(rule).contains(says), "{rule}: {}", show(rule));
        }
        assert!(show(&"(".repeat(1000)).contains("too deeply"));
        assert!(show(&"!".repeat(1000)).contains("negation"));
    }

    proptest! {
        #[test]
        fn arbitrary_rules_never_panic(words in prop::collection::vec(prop::sample::select(vec![
            "Host", "Path", "(", ")", "`", "a", "/", "&&", "||", "!", ",", " ", "HostRegexp", "^", "{", "}",
        ]), 0..24)) {
            drop(read(&words.concat(), &ImportBudget::default()));
        }
    }
}
