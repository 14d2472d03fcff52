//! Which rules do not look at which values: false alarms of one application are no reason to switch the firewall off.

use crate::{
    texts::Texts,
    variable::{Item, RuleTarget},
};

/// Some rules.
#[derive(Clone, Debug)]
pub(crate) enum Selector {
    All,
    /// The first and the last.
    Ids(Vec<(u32, u32)>),
    Tag(String),
}

impl Selector {
    /// Reads `942100` or `942100-942199`, or several.
    pub(crate) fn ids(text: &str) -> Result<Self, String> {
        let read = |part: &str| {
            let (from, to) = part.split_once('-').unwrap_or((part, part));
            match (from.trim().parse(), to.trim().parse()) {
                (Ok(from), Ok(to)) if from <= to => Ok((from, to)),
                _ => Err(format!("`{part}` is no id of a rule")),
            }
        };
        let ids: Vec<_> = text.split([' ', ',']).filter(|part| !part.is_empty()).map(read).collect::<Result<_, _>>()?;
        if ids.is_empty() { Err("there is no id of a rule".to_owned()) } else { Ok(Self::Ids(ids)) }
    }

    pub(crate) fn tag(tag: &str) -> Self {
        Self::Tag(tag.to_owned())
    }

    pub(crate) fn covers(&self, id: u32, tags: &[String]) -> bool {
        match self {
            Self::All => true,
            Self::Ids(ids) => ids.iter().any(|(from, to)| (*from..=*to).contains(&id)),
            Self::Tag(tag) => tags.contains(tag),
        }
    }
}

/// Rules that are left out: altogether, or for some values.
#[derive(Clone, Debug)]
pub struct RuleExclusion {
    pub(crate) rules: Vec<Selector>,
    /// None for all values.
    pub(crate) targets: Vec<RuleTarget>,
}

impl RuleExclusion {
    /// Leaves out the rules with these ids (`942100`, `942100-942199`) or tags (`attack-sqli`): for the values of these variables
    /// (`ARGS:comment`, `REQUEST_COOKIES:/^_ga/`), or altogether if none are named. Without ids and tags it means all rules.
    ///
    /// # Errors
    /// If there is neither a rule nor a variable, or one of them cannot be read: what is wrong, for people.
    pub fn new<'t>(
        ids: impl IntoIterator<Item = &'t str>,
        tags: impl IntoIterator<Item = &'t str>,
        targets: impl IntoIterator<Item = &'t str>,
    ) -> Result<Self, String> {
        let mut rules: Vec<Selector> = ids.into_iter().map(Selector::ids).collect::<Result<_, _>>()?;
        rules.extend(tags.into_iter().map(Selector::tag));
        let targets: Vec<RuleTarget> = targets.into_iter().map(RuleTarget::read).collect::<Result<_, _>>()?;
        if targets.iter().any(|target| target.counts || target.collection.changes()) {
            return Err("only values of requests can be left out".to_owned());
        }
        if rules.is_empty() {
            if targets.is_empty() {
                return Err("it names neither rules nor variables".to_owned());
            }
            rules.push(Selector::All);
        }
        Ok(Self { rules, targets })
    }

    pub(crate) fn of(rules: Selector, target: RuleTarget) -> Self {
        Self { rules: vec![rules], targets: vec![target] }
    }

    pub(crate) fn covers_rule(&self, id: u32, tags: &[String]) -> bool {
        self.rules.iter().any(|selector| selector.covers(id, tags))
    }

    pub(crate) fn covers(&self, id: u32, tags: &[String], item: Item, texts: &Texts<'_>) -> bool {
        self.covers_rule(id, tags) && self.targets.iter().any(|target| target.covers(item, texts))
    }
}
