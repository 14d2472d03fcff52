//! Converts a regular expression for origins into the patterns of `cors.origins`. The expression is taken to describe a
//! whole origin, and a single unescaped dot to be a dot, so the patterns allow no site that its author did not mean.

use regex_syntax::hir::{Class, Hir, HirKind, Look, Repetition};
use resources::document::OriginPattern;

/// Maximum length of an expression, and maximum origins that it may stand for.
const EXPRESSION_BYTES_MAX: usize = 512;
const ORIGINS_MAX: usize = 64;
/// A class of up to this many characters is written out.
const CLASS_MAX: usize = 10;

/// Marks for the wildcards in an expanded text: any port, any label of a host, and any text with dots.
const PORT: &str = "\u{1}";
const LABEL: &str = "\u{2}";
const TEXT: &str = "\u{3}";

/// The patterns for an expression. `None` if it has no equivalent.
pub fn origins(expression: &str) -> Option<Vec<String>> {
    if expression.len() > EXPRESSION_BYTES_MAX {
        return None;
    }
    expanded(&regex_syntax::parse(expression).ok()?)?.iter().map(|text| pattern(text)).collect()
}

fn pattern(text: &str) -> Option<String> {
    let text = text.trim_start_matches('^').trim_end_matches('$');
    if text == TEXT {
        return Some("*".to_owned());
    }
    let (scheme, authority) = text.split_once("://")?;
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, PORT | TEXT)) => (host, ":*"),
        _ => (authority, ""),
    };
    let host = match host.split_once('.') {
        Some((first, domain)) => format!("{}.{domain}", first.replace(LABEL, "*").replace(TEXT, "*")),
        None => host.to_owned(),
    };
    let origin = format!("{scheme}://{host}{port}");
    OriginPattern::new(&origin).ok().filter(|_| !origin.contains(char::is_control)).map(|_| origin)
}

/// Every text that a part of the expression matches, in lower case. The parser bounds the depth.
fn expanded(part: &Hir) -> Option<Vec<String>> {
    let one = |text: &str| vec![text.to_owned()];
    let mut texts = match part.kind() {
        HirKind::Empty => one(""),
        HirKind::Look(Look::Start) => one("^"),
        HirKind::Look(Look::End) => one("$"),
        HirKind::Look(_) => return None,
        HirKind::Literal(literal) => {
            let text = str::from_utf8(&literal.0).ok()?;
            one(Some(text).filter(|text| !text.contains('*') && !text.contains(char::is_control))?)
        }
        HirKind::Class(class) if has_all(class, "./a0") => one("."),
        HirKind::Class(class) => {
            let letters = ('+'..='z').filter(|letter| has(class, *letter)).map(String::from);
            Some(letters.collect::<Vec<_>>()).filter(|letters| letters.len() <= CLASS_MAX)?
        }
        HirKind::Capture(group) => expanded(&group.sub)?,
        HirKind::Repetition(repetition) => repeated(repetition)?,
        HirKind::Alternation(options) => options.iter().map(expanded).collect::<Option<Vec<_>>>()?.concat(),
        HirKind::Concat(parts) => parts.iter().try_fold(one(""), |starts, part| {
            let ends = expanded(part).filter(|ends| ends.len() * starts.len() <= ORIGINS_MAX)?;
            Some(starts.iter().flat_map(|start| ends.iter().map(move |end| format!("{start}{end}"))).collect())
        })?,
    };
    texts.iter_mut().for_each(|text| text.make_ascii_lowercase());
    texts.sort();
    texts.dedup();
    (texts.len() <= ORIGINS_MAX).then_some(texts)
}

fn repeated(Repetition { min, max, sub, .. }: &Repetition) -> Option<Vec<String>> {
    const DIGITS: &str = "0123456789";
    let mark = match sub.kind() {
        _ if *min > 1 => return None,
        _ if *max == Some(1) => return Some([expanded(sub)?, Vec::from_iter((*min == 0).then(String::new))].concat()),
        HirKind::Class(class)
            if max.is_none() && has_all(class, DIGITS) && has_all(class, "abcdefghijklmnopqrstuvwxyz-") =>
        {
            if has(class, '.') { TEXT } else { LABEL }
        }
        HirKind::Class(class) if max.is_none_or(|digits| digits >= 5) && has_all(class, DIGITS) => PORT,
        // `([a-z0-9-]+\.)*` stands for subdomains at any depth.
        _ if max.is_none() && expanded(sub)? == [format!("{LABEL}.")] => {
            return Some([format!("{TEXT}.")].into_iter().chain((*min == 0).then(String::new)).collect());
        }
        _ => return None,
    };
    Some(vec![mark.to_owned()])
}

fn has_all(class: &Class, letters: &str) -> bool {
    letters.chars().all(|letter| has(class, letter))
}

fn has(class: &Class, letter: char) -> bool {
    match class {
        Class::Unicode(class) => class.iter().any(|range| (range.start()..=range.end()).contains(&letter)),
        Class::Bytes(class) => {
            class.iter().any(|range| (char::from(range.start())..=char::from(range.end())).contains(&letter))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::origins;

    #[test]
    fn expressions_become_patterns() {
        for (expression, patterns) in [
            (
                r"^https?://localhost(:\d+)?$",
                "http://localhost http://localhost:* https://localhost https://localhost:*",
            ),
            (r"https://.*\.shop\.test", "https://*.shop.test"),
            (r"^https://([a-z0-9-]+\.)*shop.test$", "https://*.shop.test https://shop.test"),
            (r"https://pr-[a-z0-9-]+--shop\.pages\.test", "https://pr-*--shop.pages.test"),
            (
                r"http://(a|b)\.test:300[01]",
                "http://a.test:3000 http://a.test:3001 http://b.test:3000 http://b.test:3001",
            ),
            (".*", "*"),
        ] {
            let mut found = origins(expression).unwrap_or_else(|| panic!("{expression}"));
            found.sort();
            assert_eq!(found.join(" "), patterns);
        }
    }

    #[test]
    fn an_expression_that_a_pattern_would_widen_has_no_equivalent() {
        for expression in [
            r"https://pr-\d+\.shop\.test",
            r"https://[a-f]+\.shop\.test",
            r"https://app\..*\.test",
            r"http://localhost:3\d+",
            r"http://localhost:\d{4}",
            r"https://\*\.shop\.test",
            r"https://(?!evil).*\.shop\.test",
        ] {
            assert_eq!(origins(expression), None, "{expression}");
        }
    }
}
