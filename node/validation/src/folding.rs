//! The charge for looking up the other cases of characters when a Unicode expression with the flag `i` is parsed. A class
//! of a few bytes can have a million, and leaves no trace of that time in its automaton.

use regex_syntax::ast::{self, Ast, ClassSetItem, Flag, Visitor, parse::Parser};
use std::convert::Infallible;

/// A class whose size the syntax does not show counts as all of Unicode.
const ALL_CHARACTERS: usize = 0x11_0000;

/// The charge for the time of finding the other cases of one character.
const BYTES_PER_CHARACTER: usize = 4;

/// The charge in bytes, which is 0 if the expression never ignores case. `None` if it is invalid, or neither begins with
/// Unicode on (`has_unicode`) nor turns it on.
#[must_use]
pub fn case_folding_bytes(text: &str, has_unicode: bool) -> Option<usize> {
    let tree = Parser::new().parse(text).ok()?;
    let Ok(count) = ast::visit(&tree, FoldedCharacters { has_unicode, ..FoldedCharacters::default() });
    Some(count? * BYTES_PER_CHARACTER)
}

#[derive(Default)]
struct FoldedCharacters {
    has_unicode: bool,
    ignores_case: bool,
    count: usize,
}

impl Visitor for FoldedCharacters {
    type Output = Option<usize>;
    type Err = Infallible;

    fn finish(self) -> Result<Option<usize>, Infallible> {
        Ok(self.has_unicode.then_some(if self.ignores_case { self.count } else { 0 }))
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<(), Infallible> {
        let flags = match node {
            Ast::Flags(set) => Some(&set.flags),
            Ast::Group(group) => group.flags(),
            _ => None,
        };
        let is_on = |flag| flags.is_some_and(|flags| flags.flag_state(flag) == Some(true));
        self.has_unicode |= is_on(Flag::Unicode);
        self.ignores_case |= is_on(Flag::CaseInsensitive);
        self.count += if matches!(node, Ast::ClassUnicode(_)) { ALL_CHARACTERS } else { 0 };
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        self.count += match item {
            ClassSetItem::Empty(_) | ClassSetItem::Literal(_) | ClassSetItem::Union(_) => 0,
            ClassSetItem::Range(range) => (range.end.c as usize).saturating_sub(range.start.c as usize) + 1,
            ClassSetItem::Ascii(_) | ClassSetItem::Unicode(_) | ClassSetItem::Perl(_) | ClassSetItem::Bracketed(_) => {
                ALL_CHARACTERS
            }
        };
        Ok(())
    }
}
