//! HTML templates. Every value put into a template is escaped unless it is [`Html`] itself, so a name that a client
//! chose cannot become markup. Templates have no named variables: `{name}` is output literally.

/// Markup that is safe to send.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Html(String);

/// A value that can be put into a template.
pub(crate) trait Show: Sync {
    /// Appends the value, escaped.
    fn show(&self, to: &mut String);
}

/// Fills a template: each `{}` takes one value, in order. Attributes must be quoted.
macro_rules! html {
    ($template:literal $(, $value:expr)* $(,)?) => {
        $crate::html::Html::fill($template, &[$(&$value as &dyn $crate::html::Show),*])
    };
}
pub(crate) use html;

impl Html {
    /// See [`html!`].
    pub(crate) fn fill(template: &'static str, values: &[&dyn Show]) -> Self {
        debug_assert_eq!(template.matches("{}").count(), values.len(), "{template}");
        let mut text = String::with_capacity(template.len() + 16 * values.len());
        let mut values = values.iter();
        for (place, piece) in template.split("{}").enumerate() {
            if place > 0
                && let Some(value) = values.next()
            {
                value.show(&mut text);
            }
            text.push_str(piece);
        }
        Self(text)
    }

    /// Appends a value.
    pub(crate) fn push(&mut self, more: &dyn Show) {
        more.show(&mut self.0);
    }

    /// Whether the markup is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn into_string(self) -> String {
        self.0
    }
}

impl FromIterator<Html> for Html {
    fn from_iter<T: IntoIterator<Item = Html>>(pieces: T) -> Self {
        Self(pieces.into_iter().map(|piece| piece.0).collect())
    }
}

impl Show for Html {
    fn show(&self, to: &mut String) {
        to.push_str(&self.0);
    }
}

impl Show for str {
    fn show(&self, to: &mut String) {
        for letter in self.chars() {
            match letter {
                '&' => to.push_str("&amp;"),
                '<' => to.push_str("&lt;"),
                '>' => to.push_str("&gt;"),
                '"' => to.push_str("&quot;"),
                '\'' => to.push_str("&#39;"),
                letter => to.push(letter),
            }
        }
    }
}

impl Show for String {
    fn show(&self, to: &mut String) {
        self.as_str().show(to);
    }
}

impl<T: Show + ?Sized> Show for &T {
    fn show(&self, to: &mut String) {
        (**self).show(to);
    }
}

impl<T: Show> Show for Option<T> {
    fn show(&self, to: &mut String) {
        if let Some(value) = self {
            value.show(to);
        }
    }
}

/// Integers are shown with their digits in groups of three.
impl Show for u64 {
    fn show(&self, to: &mut String) {
        let digits = self.to_string();
        for (place, digit) in digits.chars().enumerate() {
            if place > 0 && (digits.len() - place).is_multiple_of(3) {
                to.push('\u{202f}');
            }
            to.push(digit);
        }
    }
}

impl Show for usize {
    fn show(&self, to: &mut String) {
        u64::try_from(*self).unwrap_or(u64::MAX).show(to);
    }
}

#[cfg(test)]
mod tests {

    #[test]
    fn values_are_escaped_and_markup_is_not() {
        let inner = html!("<b>{}</b>", "<script>&'\"");
        let outer = html!("<p title=\"{}\">{}{}</p>", "\"", inner, 1_234_567_u64);
        assert_eq!(
            outer.into_string(),
            "<p title=\"&quot;\"><b>&lt;script&gt;&amp;&#39;&quot;</b>1\u{202f}234\u{202f}567</p>"
        );
    }

    #[test]
    fn a_template_within_a_value_is_text() {
        assert_eq!(html!("{}-{}", "{}", "x").into_string(), "{}-x");
    }
}
