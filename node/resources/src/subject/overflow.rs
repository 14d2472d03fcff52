//! The overflow bucket of one consumer. Its subject keeps every part that clients cannot choose, so the cluster still
//! finds the consumer's plan, and the use stays on its bill.

use super::{HASHED, OVERFLOW, SEPARATOR};
use crate::{document::Per, kind::limit::plans::consumer_part};
use machine::{Registry, plan::ConsumerPart};
use std::sync::Arc;

/// Says whose subject a subject is, for a limit that counts by consumer, key or attribute.
#[derive(Debug)]
pub struct ConsumerOverflow {
    owner: ConsumerPart,
    /// For each part, whether clients choose it.
    is_chosen: Vec<bool>,
}

impl ConsumerOverflow {
    /// `None` if no part of `per` leads to a consumer.
    pub fn new(per: &[Per]) -> Option<Self> {
        Some(Self { owner: consumer_part(per)?, is_chosen: per.iter().map(Per::is_unbounded).collect() })
    }

    /// Against whose `max_subjects` a subject counts. All keys of a consumer count together. `None` for a subject that
    /// is known only by its hash.
    pub fn owner(&self, subject: &[u8], registry: &Registry) -> Option<Arc<[u8]>> {
        let (ConsumerPart::Name(place) | ConsumerPart::Key(place) | ConsumerPart::Attribute(place, _)) = self.owner;
        let part = parts(subject)?.nth(place.into())?;
        let holder = matches!(self.owner, ConsumerPart::Key(_)).then(|| registry.consumer_of(&self.owner, subject));
        Some(holder.flatten().map_or(part, |consumer| consumer.name.as_str().as_bytes()).into())
    }

    /// The subject under which `subject` is counted once its owner has `max_subjects` others.
    pub fn subject(&self, subject: &[u8]) -> Arc<[u8]> {
        let Some(parts) = parts(subject) else { return OVERFLOW.into() };
        let kept = parts.zip(&self.is_chosen).map(|(part, is_chosen)| if *is_chosen { OVERFLOW } else { part });
        let overflow = kept.collect::<Vec<_>>().join(&SEPARATOR);
        // An absent header is shorter than the byte that replaces it.
        if overflow.len() > machine::cap::SUBJECT_BYTES_MAX { OVERFLOW.into() } else { overflow.into() }
    }
}

fn parts(subject: &[u8]) -> Option<impl Iterator<Item = &[u8]>> {
    (subject.first() != Some(&HASHED)).then(|| subject.split(|byte| *byte == SEPARATOR))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subject::text;

    #[test]
    fn an_overflow_subject_keeps_the_parts_that_clients_cannot_choose() {
        let overflow = ConsumerOverflow::new(&[Per::Ip, Per::Consumer, Per::Route]).unwrap();
        let subject = b"192.0.2.1\x1facme\x1forders";
        assert_eq!(overflow.owner(subject, &Registry::default()).as_deref(), Some(&b"acme"[..]));
        assert_eq!(text(&overflow.subject(subject)), "(overflow),acme,orders");
        assert_eq!(overflow.owner(b"\x1dabcd", &Registry::default()), None);
        assert_eq!(*overflow.subject(b"\x1dabcd"), *OVERFLOW);
        assert!(ConsumerOverflow::new(&[Per::Ip, Per::Route]).is_none());
    }
}
