//! The form of every page. Its fields have the text that was sent, and an error stands beside the field that it names,
//! or else above them all. `console.js` keeps the text while the operator is signed out.

use super::{Visit, change::request_random};
use crate::{
    api::ApiFailure,
    html::{Html, html},
    parts::{choice, hidden, input},
};

/// A form that is being put together.
pub(super) struct PageForm<'v> {
    visit: &'v Visit,
    hidden: Html,
    /// The visible fields, each with its name.
    fields: Vec<(&'static str, Html)>,
}

impl<'v> PageForm<'v> {
    pub(super) fn new(visit: &'v Visit) -> Self {
        Self { visit, hidden: Html::default(), fields: Vec::new() }
    }

    pub(super) fn text(self, label: &str, name: &'static str, hint: &str) -> Self {
        let control = input(label, name, self.visit.fields.get(name), hint);
        self.field(name, control)
    }

    /// A drop-down list. `options` are pairs of value and label.
    pub(super) fn choice(self, label: &str, name: &'static str, options: &[(&str, &str)]) -> Self {
        let control = choice(label, name, self.visit.fields.get(name), options);
        self.field(name, control)
    }

    /// A field whose value is not simply the one that was sent. Empty markup adds none.
    pub(super) fn field(mut self, name: &'static str, control: Html) -> Self {
        self.fields.extend((!control.is_empty()).then_some((name, control)));
        self
    }

    /// Adds a line below the last field.
    pub(super) fn help(mut self, text: &str) -> Self {
        if let Some((_, control)) = self.fields.last_mut() {
            control.push(&html!("<small>{}</small>", text));
        }
        self
    }

    pub(super) fn hidden(mut self, name: &str, value: &str) -> Self {
        self.hidden.push(&hidden(name, value));
        self
    }

    /// The page's search above what it has `found`. A failure keeps the form. A phone folds all fields but the first.
    pub(super) fn search(self, found: Result<Html, ApiFailure>) -> Result<Html, ApiFailure> {
        let render = |failure: Option<&ApiFailure>| {
            let set = self.fields.iter().skip(1).filter(|(name, _)| !self.visit.fields.get(name).is_empty()).count();
            html!(
                "<form class=\"filter find\" role=\"search\" method=\"get\" action=\"{}\">{}{}<details{}>\
                 <summary>More filters{}</summary><div class=\"filter\">{}</div></details><button>Search</button></form>",
                self.visit.path,
                self.start(failure),
                self.controls(failure).take(1).collect::<Html>(),
                failure.map(|_| " open"),
                (set > 0).then(|| html!(" <b>({} set)</b>", set)),
                self.controls(failure).skip(1).collect::<Html>()
            )
        };
        match found {
            Ok(found) => Ok(html!("{}{}", render(None), found)),
            Err(failure) => Err(failure.on_page(|failure| render(Some(failure)))),
        }
    }

    /// A form that changes nothing, with its fields side by side.
    pub(super) fn row(self, method: &'static str, action: &str, button: &str, failure: Option<&ApiFailure>) -> Html {
        html!(
            "<form class=\"filter\" method=\"{}\" action=\"{}\">{}{}<button>{}</button></form>",
            method,
            action,
            self.start(failure),
            self.controls(failure).collect::<Html>(),
            button
        )
    }

    /// A form that makes one write. `cancel` is the link that leaves it.
    pub(super) fn write(self, submit: &str, cancel: &Html, failure: Option<&ApiFailure>) -> Result<Html, ApiFailure> {
        let visit = self.visit;
        // If the outcome is unknown, the next submission must be a retry. After a rejection it must not be, because the
        // cluster would repeat the rejection.
        let form = match failure.filter(|failure| failure.status.is_server_error()) {
            Some(_) => self.hidden("request", visit.fields.get("request")).hidden("issued", visit.fields.get("issued")),
            None => self.hidden("request", &request_random()?).hidden("issued", &visit.here.now_ms.to_string()),
        };
        Ok(html!(
            "<section><form class=\"fields\" method=\"post\" action=\"{}\" autocomplete=\"off\">{}{}\
             <p class=\"actions\"><button class=\"primary\">{}</button>{}</p></form></section>",
            visit.path,
            form.start(failure),
            form.controls(failure).collect::<Html>(),
            submit,
            cancel
        ))
    }

    /// The hidden fields, and a failure that names no visible one.
    fn start(&self, failure: Option<&ApiFailure>) -> Html {
        let general = failure.filter(|failure| !self.fields.iter().any(|(name, _)| failure.is_about(name)));
        html!("{}{}", self.hidden, general.map(ApiFailure::to_html))
    }

    fn controls(&self, failure: Option<&ApiFailure>) -> impl Iterator<Item = Html> {
        self.fields.iter().map(move |(name, control)| {
            let own = failure.filter(|failure| failure.is_about(name));
            html!("<div class=\"field\">{}{}</div>", control, own.map(ApiFailure::to_html))
        })
    }
}
