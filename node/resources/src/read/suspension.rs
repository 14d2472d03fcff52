//! The grammar of suspensions.

use super::{DocumentReader, Path};
use crate::{
    document::{RejectionKind, SuspendedBy, SuspensionDocument, SuspensionExceptions},
    rule,
    tree::YamlNode,
};
use ipnet::IpNet;
use machine::cap::SUSPENSION_MS_MAX;
use std::net::IpAddr;
use units::Span;

/// Maximum rejection threshold. A higher one would be meaningless.
const REFUSALS_MAX: u64 = 1_000_000;

impl DocumentReader<'_> {
    /// `{ after: 20/min, of: [unauthenticated], per: ip, for: 10min, except: { routes: [status] } }`
    pub(super) fn suspension(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<SuspensionDocument> {
        let fields = self.fields(node, path, &["after", "of", "per", "for", "except"])?;
        let before = self.places.len();
        let after = self.required(&fields, node, path, "after", |reader, node, path| {
            reader.written(node, path, |text| {
                let after = rule::read_rate(text)?;
                if after.0 > REFUSALS_MAX {
                    Err(format!("is too large: the most is {REFUSALS_MAX}"))
                } else {
                    Ok(after)
                }
            })
        });
        let of = self.required(&fields, node, path, "of", |reader, node, path| {
            let of = reader.list(node, path, |reader, node, path| reader.one_of(node, path, &RejectionKind::ALL))?;
            reader.reject_duplicates(node, path, &of, ToString::to_string);
            if of.is_empty() {
                reader.wrong(node.position, path, "counts nothing: name unauthenticated, forbidden or firewall");
            }
            Some(of)
        });
        let per = self
            .required(&fields, node, path, "per", |reader, node, path| reader.one_of(node, path, &SuspendedBy::ALL));
        let lasts = self.required(&fields, node, path, "for", |reader, node, path| {
            reader.span(node, path, Span::from_ms(1_000), Span::from_ms(SUSPENSION_MS_MAX))
        });
        let except = self.field(&fields, path, "except", Self::suspension_exceptions);
        if self.places.len() > before {
            return None;
        }
        let (of, per) = (of?, per?);
        if per == SuspendedBy::Consumer && of == [RejectionKind::Unauthenticated] {
            let message = "an unauthenticated caller has no consumer: count by ip or key";
            self.wrong(fields.get("per").map_or(node.position, |node| node.position), &Path::Key(path, "per"), message);
            return None;
        }
        Some(SuspensionDocument { after: after?, of, per, lasts: lasts?, except: except.unwrap_or_default() })
    }

    fn suspension_exceptions(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<SuspensionExceptions> {
        let fields = self.fields(node, path, &["routes", "consumers", "networks"])?;
        let names = |reader: &mut Self, node: &YamlNode, path: &Path<'_>| reader.list(node, path, Self::name);
        let routes = self.field(&fields, path, "routes", names);
        let consumers = self.field(&fields, path, "consumers", names);
        let networks = self.field(&fields, path, "networks", |reader, node, path| {
            reader.list(node, path, |reader, node, path| reader.parsed(node, path, network))
        });
        Some(SuspensionExceptions {
            routes: routes.unwrap_or_default(),
            consumers: consumers.unwrap_or_default(),
            networks: networks.unwrap_or_default(),
        })
    }
}

/// `10.0.0.0/8`, or one address.
fn network(text: &str) -> Result<IpNet, String> {
    let network = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    network
        .map(|network| network.trunc())
        .map_err(|_| format!("{text:?} is not a network: write 10.0.0.0/8 or 192.0.2.1"))
}
