//! The frame around every page: the cluster, the node and the operator, the cluster's state, and the navigation.

use crate::{
    html::{Html, html},
    pages::{PAGES, PageContent, STATE, Visit},
    parts::notice,
};

/// A page for a signed-in operator. `path` selects the current entry in the navigation.
pub(crate) fn inside(
    visit: &Visit,
    path: &str,
    title: &str,
    (kind, state): (&'static str, String),
    shown: &PageContent,
) -> Html {
    let mut group = "";
    let mut pages = Html::default();
    for page in PAGES.iter().filter(|page| visit.may_open(page.path)) {
        if page.group != group {
            group = page.group;
            pages.push(&html!("<li class=\"group\">{}</li>", group));
        }
        let current = if page.path == path { html!(" aria-current=\"page\"") } else { Html::default() };
        pages.push(&html!("<li><a href=\"{}\"{}>{}</a></li>", page.path, current, page.title));
    }
    let body = html!(
        "<a class=\"skip\" href=\"#main\">Skip to content</a>\
         <header class=\"top\"><a class=\"brand\" href=\"/\"><img src=\"/icon.svg\" alt=\"\" width=\"22\" height=\"22\">Quorate</a>\
         <span class=\"where\"><strong>{}</strong> <span>on <b>{}</b></span></span>\
         <a id=\"state\" data-live class=\"state {}\" href=\"/\" aria-label=\"{}: {}\">{}</a>\
         <form class=\"who\" method=\"post\" action=\"/sign-out\"><span><b>{}</b> {}{}</span><button>Sign out</button></form>\
         <button class=\"menu\" popovertarget=\"menu\">Menu</button></header>\
         <nav id=\"menu\" popover aria-label=\"Pages\"><ul>{}</ul></nav>\
         <main id=\"main\" tabindex=\"-1\"><div id=\"lost\" role=\"alert\" hidden></div><h1>{}</h1>{}\
         <div id=\"paused\" role=\"status\" hidden>Updates are paused where you have the focus or a selection.</div></main>",
        visit.here.cluster,
        visit.here.name,
        kind,
        if visit.team().is_some() { "Team" } else { "Cluster" },
        state,
        state,
        visit.operator.name,
        visit.operator.role,
        visit.team().map(|team| format!(" of {team}")),
        pages,
        title,
        shown.content
    );
    let refresh = if visit.is_form || !shown.is_refreshed { STATE } else { "" };
    document(&format!("{title} · {}", visit.here.cluster), "inside", refresh, &body)
}

/// A page for a visitor who is not signed in.
pub(crate) fn outside(content: &Html) -> Html {
    document("Quorate", "outside", "", &html!("<main>{}<p><a href=\"/\">Go to the console</a></p></main>", content))
}

/// The sign-in page, which exchanges a code for a session. The script reads the code from the URL and submits it.
/// Without scripts, the operator pastes it.
pub(crate) fn sign_in(node: &str, said: &str) -> Html {
    let said = if said.is_empty() { Html::default() } else { notice("warn", said, &"") };
    let body = html!(
        "<main><img src=\"/icon.svg\" alt=\"\" width=\"40\" height=\"40\"><h1>Quorate</h1><p class=\"lead\">The console of {}</p>{}\
         <p>Run this where you administer the cluster, and open the address that it prints:</p>\
         <pre class=\"command\">quoratectl console</pre>\
         <form method=\"post\" action=\"/sign-in\" id=\"sign-in\"><label>Or paste the code, the part after <code>#</code>\
         <input name=\"code\" autocomplete=\"off\" spellcheck=\"false\" required></label><button class=\"primary\">Sign in</button></form></main>",
        node,
        said
    );
    document("Sign in · Quorate", "outside", "", &body)
}

/// The HTML document. `refresh` is the page that the script polls for updates, or empty for the page itself.
fn document(title: &str, kind: &'static str, refresh: &'static str, body: &Html) -> Html {
    html!(
        "<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\"><title>{}</title>\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"><meta name=\"color-scheme\" content=\"light dark\">\
         <link rel=\"icon\" href=\"/icon.svg\"><link rel=\"stylesheet\" href=\"/console.css\">\
         <script src=\"/console.js\" defer></script></head><body class=\"{}\" data-refresh=\"{}\">{}</body></html>",
        title,
        kind,
        refresh,
        body
    )
}
