//! Kills the leader while it renews an operator's certificate. Whatever the outcome of that request, the operator must
//! not be locked out: the old certificate must still obtain a new one, and the new one must work.

use super::{Fault, Healing, Took, kill};
use crate::run::{
    cluster::Cluster,
    operator::{Failure, Operator, within},
};
use proto::admin::{
    CreateOperatorRequest, ListMembersRequest, RenewOperatorRequest, members_client::MembersClient,
    operators_client::OperatorsClient,
};
use rcgen::{CertificateParams, KeyPair};
use sim::random::Random;
use std::{fs, path::Path, time::Duration};
use tests::admin::write_options;

const PATIENCE: Duration = Duration::from_secs(5);
/// Maximum delay between the request and the kill: about the duration of a normal renewal.
const LATER_MS: u64 = 4;

struct Renewal {
    random: Random,
    kill: Box<dyn Fault>,
    /// The renewing operator and its trusted CA certificates.
    asked: Option<(Operator, String)>,
}

/// Kills the leader during a certificate renewal.
pub(super) fn leader_dies(random: &mut Random) -> Box<dyn Fault> {
    Box::new(Renewal { random: random.clone(), kill: kill::leader(random), asked: None })
}

/// Generates a key and a certificate signing request for it.
fn request() -> anyhow::Result<(KeyPair, String)> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let request = CertificateParams::default().serialize_request(&key)?.pem()?;
    Ok((key, request))
}

/// An operator with this certificate and key.
fn operator(cluster: &Cluster, authorities: &str, certificate: &str, key: &KeyPair) -> anyhow::Result<Operator> {
    let folder = cluster.folder().join("renewals");
    fs::create_dir_all(&folder)?;
    let context = folder.join("context.toml");
    let key = key.serialize_pem();
    fs::write(
        &context,
        format!("ca_pem = '''{authorities}'''\ncertificate_pem = '''{certificate}'''\nkey_pem = '''{key}'''\n"),
    )?;
    let addresses: Vec<String> = cluster.seats.0.iter().map(|seat| seat.cluster.clone()).collect();
    Ok(Operator::new(Path::new(&context), &addresses))
}

/// Asks a node for a new certificate.
fn renew(operator: &Operator, place: usize, certificate_request_pem: String) -> Result<String, Failure> {
    let reply = operator.ask(place, PATIENCE, async |channel| {
        let message = RenewOperatorRequest { write: Some(write_options()), certificate_request_pem };
        OperatorsClient::new(channel).renew(within(message, PATIENCE)).await
    });
    reply.map(|reply| reply.certificate_pem)
}

impl Renewal {
    /// Creates the operator whose certificate will be renewed.
    fn prepare(&mut self, cluster: &Cluster, place: usize) -> Result<(), String> {
        let text = |error: anyhow::Error| format!("{error:#}");
        let (key, certificate_request_pem) = request().map_err(text)?;
        let made = cluster.operator.ask(place, PATIENCE, async |channel| {
            let message = CreateOperatorRequest {
                write: Some(write_options()),
                name: format!("renewed-{}", self.random.next()),
                role: "viewer".to_owned(),
                certificate_request_pem,
                ..CreateOperatorRequest::default()
            };
            OperatorsClient::new(channel).create(within(message, PATIENCE)).await
        });
        let made = made.map_err(|failure| failure.to_string())?;
        let operator = operator(cluster, &made.authorities_pem, &made.certificate_pem, &key).map_err(text)?;
        self.asked = Some((operator, made.authorities_pem));
        Ok(())
    }

    /// Checks that the old certificate can still obtain a new one, and that the new one works.
    fn goes_on(&self, cluster: &mut Cluster) -> Result<(), String> {
        let text = |error: anyhow::Error| format!("{error:#}");
        let Some((asked, authorities)) = &self.asked else { return Ok(()) };
        let place = cluster.leader().ok_or("there is no leader")?;
        // A read makes the new leader apply the entry that created the operator.
        let read = cluster.operator.ask(place, PATIENCE, async |channel| {
            MembersClient::new(channel).list(within(ListMembersRequest::default(), PATIENCE)).await
        });
        read.map_err(|failure| failure.to_string())?;
        let (key, certificate_request) = request().map_err(text)?;
        let certificate = renew(asked, place, certificate_request).map_err(|failure| {
            if let Failure::Refused(..) = failure {
                cluster.broken.push(format!("an operator is locked out after a renewal that broke off: {failure}"));
            }
            failure.to_string()
        })?;
        let renewed = operator(cluster, authorities, &certificate, &key).map_err(text)?;
        let listed = renewed.ask(place, PATIENCE, async |channel| {
            MembersClient::new(channel).list(within(ListMembersRequest::default(), PATIENCE)).await
        });
        listed.map(drop).map_err(|failure| format!("with the new certificate: {failure}"))
    }
}

impl Fault for Renewal {
    fn about(&self) -> String {
        "SIGKILL for the leader while it renews an operator's certificate".to_owned()
    }

    fn install(&mut self, cluster: &mut Cluster) -> Took {
        let Some(leader) = cluster.leader() else { return Took::NotNow("there is no leader".to_owned()) };
        if self.asked.is_none()
            && let Err(why) = self.prepare(cluster, leader)
        {
            return Took::NotNow(why);
        }
        let (Some((operator, _)), Ok((_, certificate_request))) = (self.asked.clone(), request()) else {
            return Took::NotNow("no request could be made".to_owned());
        };
        let asking = std::thread::spawn(move || renew(&operator, leader, certificate_request));
        std::thread::sleep(Duration::from_millis(self.random.between(0, LATER_MS)));
        let took = self.kill.install(cluster);
        let answer = match asking.join() {
            Ok(Ok(_)) => "answered just before".to_owned(),
            Ok(Err(failure)) => failure.to_string(),
            Err(_) => "the client panicked".to_owned(),
        };
        match took {
            Took::Installed { nodes, proof } => {
                Took::Installed { nodes, proof: format!("{proof}; the renewal: {answer}") }
            }
            other => other,
        }
    }

    fn heal(&mut self, cluster: &mut Cluster) -> Healing {
        if let Healing::NotYet(why) = self.kill.heal(cluster) {
            return Healing::NotYet(why);
        }
        match self.goes_on(cluster) {
            Ok(()) => {
                self.asked = None;
                Healing::Healed
            }
            Err(why) => Healing::NotYet(why),
        }
    }

    fn spares_others(&self) -> bool {
        self.kill.spares_others()
    }
}
