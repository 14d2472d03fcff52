//! Measures the nesting depth of a policy's expressions from its text alone. Cedar's parser, and any code that walks
//! its output, recurses once per level, and a stack overflow aborts the process. The depth is therefore checked before
//! parsing.
//!
//! The result is an upper bound. Within each bracket, every operator that can take another as its operand counts as a
//! level, whether or not it does, and commas separate expressions. For a text that is not a policy the result is
//! arbitrary; the parser rejects such a text.
//!
//! The same tokens show how much of a text the parser copies ([`copied_bytes`]).

/// The maximum accepted depth. Hand-written policies stay below ten, except for long chains of `||`.
pub(super) const LEVELS_MAX: usize = 64;

/// An open bracket, or the statement itself.
#[derive(Clone, Copy, Debug, Default)]
struct NestingFrame {
    /// Operators since the last comma.
    operators: usize,
    /// Depth of the current operand: the contents of its brackets plus its accesses (`a.b.c`).
    operand: usize,
    /// The deepest operand since the last comma.
    within: usize,
    /// The greatest depth before the last comma.
    before: usize,
}

impl NestingFrame {
    const fn levels(self) -> usize {
        self.operators.saturating_add(self.within)
    }

    fn access(&mut self) {
        self.operand_is(self.operand.saturating_add(1));
    }

    /// Raises the operand's depth to at least `levels`.
    fn operand_is(&mut self, levels: usize) {
        self.operand = self.operand.max(levels);
        self.within = self.within.max(self.operand);
    }
}

/// The byte offset at which the text gets deeper than [`LEVELS_MAX`], if it does.
pub(super) fn too_deep(text: &str) -> Option<usize> {
    let mut outer: Vec<NestingFrame> = Vec::new();
    // Total levels of the frames in `outer`.
    let mut around = 0_usize;
    let mut frame = NestingFrame::default();
    let mut rest = text;
    while let Some((token, behind)) = next(rest) {
        let place = text.len() - rest.len();
        rest = behind;
        match token {
            CedarToken::Open => {
                // The bracket may open an index or an argument list: `a[b][c]`.
                frame.access();
                around = around.saturating_add(frame.operators).saturating_add(1);
                outer.push(std::mem::take(&mut frame));
            }
            CedarToken::Close => {
                let levels = frame.levels().max(frame.before).saturating_add(1);
                // An unmatched closing bracket is left for the parser to reject.
                frame = outer.pop().unwrap_or_default();
                around = around.saturating_sub(frame.operators.saturating_add(1));
                frame.operand_is(levels);
            }
            CedarToken::Operator => (frame.operators, frame.operand) = (frame.operators.saturating_add(1), 0),
            CedarToken::Access => frame.access(),
            CedarToken::Comparison => frame.operand = 0,
            CedarToken::Comma => {
                frame = NestingFrame { before: frame.levels().max(frame.before), ..NestingFrame::default() }
            }
            CedarToken::End => (outer, around, frame) = (Vec::new(), 0, NestingFrame::default()),
            CedarToken::Other => {}
        }
        if around.saturating_add(frame.levels()) > LEVELS_MAX {
            return Some(place);
        }
    }
    None
}

/// How much longer than twice its text a policy is once it is parsed. Cedar reads `x is T in y` as `x is T && x in y`, so
/// each `is` inside the `x` of another doubles the work. The result is 0 for a text without such nesting.
#[must_use]
pub fn copied_bytes(text: &str) -> usize {
    // `start` is the length at which the current operand began, and `outer` has those of the open brackets.
    let (mut length, mut start, mut outer, mut rest) = (0_usize, 0, Vec::new(), text);
    while let Some((token, behind)) = next(rest) {
        let word = rest.get(..rest.len() - behind.len()).unwrap_or_default();
        (length, rest) = (length.saturating_add(word.len()), behind);
        match (token, word) {
            // The parser is not given a text with so many brackets.
            (CedarToken::Open, _) if outer.len() > LEVELS_MAX => return 0,
            (CedarToken::Open, _) => outer.push(std::mem::replace(&mut start, length)),
            (CedarToken::Close, _) => start = outer.pop().unwrap_or(length),
            (_, "is") => {
                length = length.saturating_add(length - start);
                start = length;
            }
            (CedarToken::End, _) => (start, outer) = (length, Vec::new()),
            (_, "," | "&&" | "||" | "if" | "then" | "else") => start = length,
            _ => {}
        }
    }
    length.saturating_sub(2 * text.len())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CedarToken {
    Open,
    Close,
    /// An operator whose operand can be another such operator.
    Operator,
    /// `.`
    Access,
    /// Ends an operand without adding a level.
    Comparison,
    Comma,
    /// `;`
    End,
    /// Names, literals, comments, space.
    Other,
}

/// Splits a non-empty text into its first token and the rest.
fn next(text: &str) -> Option<(CedarToken, &str)> {
    let first = text.chars().next()?;
    let after = |bytes: usize| text.get(bytes..).unwrap_or_default();
    let single = |token| Some((token, after(first.len_utf8())));
    match first {
        '"' => Some((CedarToken::Other, after(string_bytes(text)))),
        '/' if text.starts_with("//") => {
            Some((CedarToken::Other, after(text.find(['\n', '\r']).unwrap_or(text.len()))))
        }
        '(' | '[' | '{' => single(CedarToken::Open),
        ')' | ']' | '}' => single(CedarToken::Close),
        ',' => single(CedarToken::Comma),
        ';' => single(CedarToken::End),
        '.' => single(CedarToken::Access),
        '&' if text.starts_with("&&") => Some((CedarToken::Operator, after(2))),
        '|' if text.starts_with("||") => Some((CedarToken::Operator, after(2))),
        '!' if !text.starts_with("!=") => single(CedarToken::Operator),
        '+' | '-' | '*' | '/' | '%' => single(CedarToken::Operator),
        '=' | '<' | '>' | '!' => single(CedarToken::Comparison),
        _ if is_of_a_word(first) => {
            let bytes = text.find(|other| !is_of_a_word(other)).unwrap_or(text.len());
            let token = match text.get(..bytes) {
                // Each clause of a statement is one more conjunct.
                Some("if" | "when" | "unless") => CedarToken::Operator,
                Some("then" | "else" | "in" | "has" | "like" | "is") => CedarToken::Comparison,
                _ => CedarToken::Other,
            };
            Some((token, after(bytes)))
        }
        _ => single(CedarToken::Other),
    }
}

fn is_of_a_word(letter: char) -> bool {
    letter == '_' || letter.is_alphanumeric()
}

/// The length of the string literal at the start of a text, or of the whole text if the literal is unterminated.
fn string_bytes(text: &str) -> usize {
    let mut is_escaped = false;
    for (place, letter) in text.char_indices().skip(1) {
        match letter {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => return place + 1,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(condition: &str) -> bool {
        too_deep(&format!("permit(principal, action, resource) when {{ {condition} }};")).is_none()
    }

    #[test]
    fn realistic_policies_are_within_the_depth_limit() {
        let names: Vec<String> = (0..5_000).map(|n| format!("Consumer::\"c{n}\"")).collect();
        assert!(of(&format!("[{}].contains(principal)", names.join(", "))));
        assert!(of(&vec!["principal.a.b == \"x\" && resource.c.d.e != \"y\""; 30].join(" || ")));
        assert!(of("\"((((((\\\"[[[[\" == context.path // {{{{{{{{\n"));
        let statement = "permit(principal in Role::\"r\", action, resource) unless { !(context.a || context.b) };\n";
        assert_eq!(too_deep(&statement.repeat(1_000)), None);
        assert_eq!(too_deep(""), None);
    }

    #[test]
    fn only_an_is_inside_another_counts_as_copied() {
        let nested = |after: &str| (0..30).fold("principal".to_owned(), |inner, _| format!("({inner}{after})"));
        assert!(copied_bytes(&nested(" is Consumer in Role::\"a\"")) > 1 << 30);
        assert_eq!(copied_bytes(&nested(" && principal is Consumer in Role::\"a\"")), 0);
        assert_eq!(copied_bytes(&"permit(principal is Consumer, action, resource is Route);".repeat(99)), 0);
    }

    #[test]
    fn nested_expressions_count_towards_the_depth_limit() {
        let deep = |open: &str, middle: &str, close: &str, times: usize| {
            of(&format!("{}{middle}{}", open.repeat(times), close.repeat(times)))
        };
        for (open, middle, close) in [
            ("(", "true", ")"),
            ("[", "1", "]"),
            ("{a: ", "1", "}"),
            ("f(", "1", ")"),
            ("if true then true else ", "true", ""),
            ("if ", "true", " then true else true"),
            ("!", "true", ""),
            ("-", "1", ""),
            ("true && ", "true", ""),
            ("", "true", " || true"),
            ("", "1", " + 1"),
            ("", "1", " * 1"),
            ("", "context", ".a"),
            ("", "context", "[\"a\"]"),
            ("", "context", ".f(1)"),
            ("", "true } when { true", ""),
        ] {
            assert!(deep(open, middle, close, 30), "{open}{middle}{close}");
        }
        for (open, middle, close) in [
            ("(", "true", ")"),
            ("[", "1", "]"),
            ("{a: ", "1", "}"),
            ("f(1, ", "1", ", 2)"),
            ("(true, [1, ", "true", "])"),
            ("if true then true else ", "true", ""),
            ("if ", "true", " then true else true"),
            ("!", "true", ""),
            ("- ", "1", ""),
            ("true && ", "true", ""),
            ("", "true", " || true"),
            ("", "1", " + 1"),
            ("", "context", ".a"),
            ("", "context", "[\"a\"]"),
            ("", "context", ".f(1)"),
            ("", "true", " } when { true"),
            ("(true && ", "true", ")"),
        ] {
            assert!(!deep(open, middle, close, LEVELS_MAX), "{open}{middle}{close}");
        }
        // Operators that follow a group add to the depth of the group's deepest element.
        let chain = " && true".repeat(30);
        assert!(of(&format!("[true{chain}, true].contains(true)")));
        assert!(!of(&format!("[[true{chain}, true].contains(true){chain}, true].contains(true){chain}")));
        let accesses = ".a".repeat(30);
        assert!(of(&format!("(context{accesses}){accesses}")));
        assert!(!of(&format!("((context{accesses}){accesses}){accesses}")));
        let text = format!("permit(principal, action, resource) when {{ {}", "(".repeat(5_000));
        assert_eq!(too_deep(&text), Some(text.find("((").unwrap() + LEVELS_MAX - 2));
    }
}
