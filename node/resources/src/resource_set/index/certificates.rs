//! Finds the consumer that lists a client certificate.

use imbl::{HashMap, OrdMap, ordmap::DiffItem};
use machine::{Name, Registry, consumer::Consumer};
use std::{fmt, sync::Arc};

/// Consumers by the client certificates that they list: `dns:orders.internal`. A clone shares all data.
#[derive(Clone, Default)]
pub struct CertificateOwners {
    /// The consumers that are indexed.
    consumers: OrdMap<Name, Arc<Consumer>>,
    /// Each list is sorted. The planner rejects a second owner, but the core does not.
    owners: HashMap<String, Vec<Name>>,
}

impl CertificateOwners {
    /// The consumer that lists a certificate. Of several, the last by name.
    #[must_use]
    pub fn get(&self, certificate: &str) -> Option<&Name> {
        self.all(certificate).last()
    }

    /// All consumers that list a certificate, by name.
    pub fn all(&self, certificate: &str) -> &[Name] {
        self.owners.get(certificate).map_or(&[], Vec::as_slice)
    }

    /// Moves to the consumers of `registry`. The cost follows the difference.
    pub(crate) fn follow(&mut self, registry: &Registry) {
        let before = std::mem::replace(&mut self.consumers, registry.consumers.clone());
        for difference in before.diff(&registry.consumers) {
            match difference {
                DiffItem::Add(_, new) => self.add(new),
                DiffItem::Remove(_, old) => self.remove(old),
                DiffItem::Update { old: (_, old), new: (_, new) } => {
                    self.remove(old);
                    self.add(new);
                }
            }
        }
    }

    fn add(&mut self, consumer: &Consumer) {
        for certificate in &consumer.certificates {
            let owners = self.owners.entry(certificate.clone()).or_default();
            owners.insert(owners.partition_point(|owner| *owner < consumer.name), consumer.name.clone());
        }
    }

    fn remove(&mut self, consumer: &Consumer) {
        for certificate in &consumer.certificates {
            let Some(owners) = self.owners.get_mut(certificate) else { continue };
            owners.retain(|owner| *owner != consumer.name);
            if owners.is_empty() {
                self.owners.remove(certificate);
            }
        }
    }
}

impl fmt::Debug for CertificateOwners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateOwners").field("certificates", &self.owners.len()).finish_non_exhaustive()
    }
}
