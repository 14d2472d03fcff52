//! Parses the `expression` of a route for Kong's expressions router.

use crate::{
    draft::TestDraft,
    matcher::{self, DEPTH_MAX, MatchDraft, PathTest},
    secret,
};

/// Maximum length of an expression.
const LENGTH_MAX: usize = 8 * 1024;

/// The alternatives of an expression. `None` if it has no equivalent.
pub fn parse(text: &str) -> Option<Vec<MatchDraft>> {
    let mut reader = ExpressionReader { rest: text };
    let alternatives = (text.len() <= LENGTH_MAX).then(|| reader.terms(0))??;
    reader.rest.trim().is_empty().then_some(alternatives)
}

struct ExpressionReader<'t> {
    rest: &'t str,
}

impl<'t> ExpressionReader<'t> {
    /// Terms that one kind of operator joins. A mix needs parentheses, so that no precedence is assumed.
    fn terms(&mut self, depth: usize) -> Option<Vec<MatchDraft>> {
        let mut all = self.term(depth)?;
        if self.rest.trim_start().starts_with("&&") {
            while self.take("&&") {
                all = matcher::both(&all, &self.term(depth)?)?;
            }
        } else {
            while self.take("||") {
                all = matcher::any(all, self.term(depth)?)?;
            }
        }
        Some(all)
    }

    fn term(&mut self, depth: usize) -> Option<Vec<MatchDraft>> {
        if depth < DEPTH_MAX && self.take("(") {
            let inner = self.terms(depth + 1)?;
            return self.take(")").then_some(inner);
        }
        let (mut open, mut is_lower) = (0, false);
        loop {
            if self.take("lower(") {
                is_lower = true;
            } else if !self.take("any(") {
                break;
            }
            open += 1;
        }
        let field = self.word();
        if !(0..open).all(|_| self.take(")")) {
            return None;
        }
        let operator = ["==", "^=", "=^", "~", "contains"].into_iter().find(|operator| self.take(operator))?;
        predicate(field, operator, self.string()?, is_lower).map(|one| vec![one])
    }

    fn take(&mut self, token: &str) -> bool {
        self.rest.trim_start().strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn word(&mut self) -> &'t str {
        let text = self.rest.trim_start();
        let end = text.find(|letter: char| !letter.is_ascii_alphanumeric() && !"._".contains(letter));
        let (word, rest) = text.split_at(end.unwrap_or(text.len()));
        self.rest = rest;
        word
    }

    fn string(&mut self) -> Option<String> {
        if self.take("r#\"") {
            let (text, rest) = self.rest.split_once("\"#")?;
            self.rest = rest;
            return Some(text.to_owned());
        }
        let (mut letters, mut text) = (self.rest.trim_start().strip_prefix('"')?.chars(), String::new());
        loop {
            match letters.next()? {
                '"' => break,
                '\\' => text.push(letters.next().filter(|letter| "\\\"".contains(*letter))?),
                letter => text.push(letter),
            }
        }
        self.rest = letters.as_str();
        Some(text)
    }
}

fn predicate(field: &str, operator: &str, value: String, is_lower: bool) -> Option<MatchDraft> {
    let name = field.strip_prefix("http.headers.").or_else(|| field.strip_prefix("http.queries."));
    if name.is_some_and(|name| secret::is_compared(name, &value)) {
        return Some(MatchDraft::secret());
    }
    // A value with capitals never equals one in lower case.
    if is_lower && operator != "~" && value.chars().any(char::is_uppercase) {
        return None;
    }
    let test = || {
        let flags = if is_lower { "(?i)" } else { "" };
        let plain = regex::escape(&value);
        match operator {
            "==" if is_lower => Some(TestDraft::any_case(vec![value.clone()])),
            "==" => Some(TestDraft::OneOf(vec![value.clone()])),
            "^=" => TestDraft::regex(format!("{flags}{plain}.*")),
            "=^" => TestDraft::regex(format!("{flags}.*{plain}")),
            "contains" => TestDraft::search(&plain, is_lower),
            _ => TestDraft::search(&value, is_lower),
        }
    };
    if let Some(name) = field.strip_prefix("http.headers.") {
        return Some(MatchDraft::header(&name.replace('_', "-"), test()?));
    }
    if let Some(name) = field.strip_prefix("http.queries.") {
        return Some(MatchDraft::query(name, test()?));
    }
    let mut one = MatchDraft::default();
    match (field, operator) {
        ("http.host", "==") => one.hosts.push(value),
        ("http.host", "=^") if value.starts_with('.') => one.hosts.push(format!("*{value}")),
        _ if is_lower => return None,
        ("net.protocol", "==") => return MatchDraft::scheme(&value),
        ("http.method", "==") => one.methods.push(value),
        ("http.path", "==") => one.paths.push(PathTest::Exact(value)),
        ("http.path", "^=") => one.paths.push(PathTest::Prefix(value)),
        // Without the anchor, the expression may match anywhere in the path.
        ("http.path", "~") if value.starts_with('^') => one.paths.push(PathTest::Regex(value)),
        _ => return None,
    }
    Some(one)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_expressions_with_an_exact_equivalent_are_parsed() {
        for (text, alternatives) in [
            (r#"http.path ^= "/a" && (http.method == "GET" || http.method == "PUT")"#, Some(1)),
            (r##"http.path ~ r#"^/a/\d+"# || any(lower(http.headers.x_a)) == "b""##, Some(2)),
            (r#"http.path == "/a" && http.method == "GET" || http.method == "PUT""#, None),
            (r#"http.path ^= "/a" && http.path =^ ".json""#, None),
            (r#"!(http.path ^= "/a")"#, None),
            (r#"http.headers.a != "b""#, None),
            ("net.src.ip in 10.0.0.0/8", None),
        ] {
            assert_eq!(parse(text).map(|all| all.len()), alternatives, "{text}");
        }
        assert_eq!(parse(&"(".repeat(LENGTH_MAX)), None);
    }
}
