//! `[decisions]`: the listener on which other proxies and applications ask for decisions.

use super::{ConfigError, setting, value::Bind, written::WrittenDecisions};
use ipnet::IpNet;
use std::net::SocketAddr;

/// Settings of the decisions listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecisionSettings {
    /// The address to listen on.
    pub bind: SocketAddr,
    /// The peers that may connect. Never empty.
    pub clients: Vec<IpNet>,
    /// Whether the listener uses the settings of `gateway_tls`.
    pub uses_tls: bool,
}

impl WrittenDecisions {
    /// `None` if the listener is off.
    pub(super) fn settle(self) -> Result<Option<DecisionSettings>, ConfigError> {
        let bind = match self.bind {
            Some(Bind::At(bind)) => bind,
            None if self.clients.is_some() || self.tls.is_some() => {
                let message = "is required with the other settings of decisions: write an address, or \"off\"";
                return Err(setting("decisions.bind", message.to_owned()));
            }
            Some(Bind::Off) | None => return Ok(None),
        };
        let uses_tls = self.tls()?;
        let Some(clients) = self.clients.filter(|clients| !clients.is_empty()) else {
            let message = "is required: the networks of the proxies and applications that may ask for decisions";
            return Err(setting("decisions.clients", message.to_owned()));
        };
        Ok(Some(DecisionSettings { bind, clients, uses_tls }))
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{NodeConfig, parse, settle};
    use std::path::Path;

    const ON: &str = "[decisions]\nbind = '127.0.0.1:8081'\nclients = ['10.0.0.0/24']\n";

    fn settled(text: &str) -> Result<NodeConfig, String> {
        parse(Path::new("node.toml"), &format!("name = 'a'\n{text}"))
            .and_then(settle)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn the_listener_needs_clients_and_a_port_of_its_own() {
        assert_eq!(settled("").unwrap().gateway.decisions, None);
        for (text, error) in [
            ("[decisions]\nbind = '127.0.0.1:8081'", "decisions.clients: is required"),
            ("[decisions]\nbind = '127.0.0.1:8081'\nclients = []", "decisions.clients: is required"),
            ("[decisions]\nclients = ['10.0.0.0/24']", "decisions.bind: is required"),
            (&ON.replace("8081", "8080"), "decisions.bind: 127.0.0.1:8080 is also gateway.bind"),
            (&format!("{ON}tls = true"), "decisions.tls: needs certificates"),
        ] {
            assert!(settled(text).unwrap_err().starts_with(error), "{text}");
        }
    }

    #[test]
    fn tls_does_not_need_the_https_listener() {
        let text =
            format!("{ON}tls = true\n[gateway_tls]\nbind = 'off'\ncertificates = [{{ certificate = 'c', key = 'k' }}]");
        assert!(settled(&text).unwrap().gateway.tls.unwrap().listener.is_none());
    }
}
