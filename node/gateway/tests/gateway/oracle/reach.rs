//! What a run has met, and what a long one must.

use super::{case::*, model::Permitted, rig::Seen, spelling};
use std::{collections::BTreeSet, fmt::Debug};

#[derive(Default)]
pub struct Reach {
    met: BTreeSet<String>,
    pub requests: usize,
    pub admitted: usize,
}

impl Reach {
    pub fn note(&mut self, what: impl Debug) {
        self.met.insert(format!("{what:?}"));
    }

    pub fn note_step(&mut self, step: &RequestStep, seen: &Seen, admitted: Option<&Permitted<'_>>) {
        self.requests += 1;
        self.note(seen.logged["reason"].as_str().unwrap_or_default());
        if let Some(Permitted { route, caller }) = admitted {
            self.admitted += 1;
            route.options.iter().for_each(|option| self.note(("admitted", option, step.intent.via)));
            route.options.iter().filter(|_| route.is_group).for_each(|option| self.note(("tool", option)));
            caller.iter().for_each(|caller| self.note(("login", caller.login, step.intent.via)));
        }
        if let Ok(Permitted { route, .. }) = seen.state.decide(&step.intent) {
            for twist in &step.twists {
                route.options.iter().for_each(|option| self.note((twist, option)));
                self.note((twist, route.is_group));
            }
        }
        if let (Some(pause), Some((edit, ..)), Some(_)) = (step.pause, &step.edit, &seen.released_into) {
            self.note((pause, edit));
        }
    }

    pub fn missing(&self) -> Vec<String> {
        let mut due = Self::default();
        for via in Via::ALL {
            for option in Opt::ALL.iter().filter(|option| option.decides() || !via.is_decision()) {
                let reads_body = matches!(option, Opt::Schema | Opt::Api | Opt::Firewall | Opt::CostInBody);
                if (*via == Via::Grpc && reads_body)
                    || (*via > Via::Http2 && matches!(option, Opt::ModelCut | Opt::ToolScopes))
                {
                    continue;
                }
                due.note(("admitted", option, via));
                let is_guard =
                    matches!(option, Opt::TenantQuota | Opt::CallerQuota | Opt::Service | Opt::Api | Opt::Firewall);
                if is_guard || (*option == Opt::Schema && *via <= Via::Http2) {
                    due.note(("rejected", option, via));
                }
            }
            let logins = Login::ALL
                .iter()
                .filter(|it| !(via.is_decision() && matches!(it, Login::KeyInQuery | Login::TokenInQuery)));
            logins.for_each(|login| due.note(("login", login, via)));
            [401, 403, 404, 405].iter().for_each(|status| due.note(("rejected", status, via)));
        }
        Opt::ALL
            .iter()
            .filter(|it| {
                !matches!(it, Opt::MaskVary | Opt::Rewrite | Opt::CookiePaths | Opt::ServiceErrors | Opt::ModelCut)
            })
            .for_each(|it| due.note(("tool", it)));
        for twist in spelling::all() {
            spelling::readers(twist.0).iter().for_each(|option| due.note((twist, option)));
            [false, true].iter().for_each(|is_tool_call| due.note((twist, is_tool_call)));
            [false, true]
                .iter()
                .filter(|_| twist.0 == Mention::Path)
                .for_each(|is_decision| due.note(("passes", twist.1, is_decision)));
        }
        Pause::ALL.iter().for_each(|pause| Edit::ALL.iter().for_each(|edit| due.note((pause, edit))));
        due.met.difference(&self.met).cloned().collect()
    }

    pub fn unseen_reasons(&self) -> Vec<&'static str> {
        reasons::Reason::ALL
            .iter()
            .map(|it| it.code())
            .filter(|code| !self.met.contains(&format!("{code:?}")))
            .collect()
    }
}
