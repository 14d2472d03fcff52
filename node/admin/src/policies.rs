//! Evaluates policies without real traffic: test cases with assumed callers, against the cluster's resources or against
//! files that are not applied yet, and the effect of a change on existing consumers.

use super::{
    Admin, CallingOperator,
    cluster::now,
    explain::{explain_reply, foreign_url},
    name,
    resource_files::URL_BYTES_MAX,
    teams::outside,
};
use access::{
    AccessImpact,
    explain::{AssumedCaller, AssumedRequest, Explainer, Explanation, ExplanationBasis, is_for_team},
};
use machine::{Name, ProposalRejection, Registry, View, Wall, resource::Change};
use pki::problem::{PLACES_MAX, Problem};
use proto::admin::{ApplyRequest, ExplainReply, Place, PolicyCase, TestPoliciesReply, TestPoliciesRequest};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use units::credentials::redacted;

/// Maximum test cases per request. Each takes roughly ten microseconds, after the resources have been compiled once.
const CASES_MAX: usize = 1_000;
/// Maximum changes for which the effect on each consumer is computed. A larger set is a bulk import.
const COMPARED_MAX: usize = 10_000;
/// Maximum total size of a request's test cases, excluding resource files.
const CASES_BYTES_MAX: usize = 1024 * 1024;

impl Admin {
    /// Evaluates test cases without sending any traffic.
    pub(super) async fn decide_cases(
        &self,
        caller: &CallingOperator,
        request: TestPoliciesRequest,
    ) -> Result<TestPoliciesReply, Problem> {
        let TestPoliciesRequest { files, cases, variables, fill_variables, prune, owner, take_over } = request;
        let requests = read_cases(&cases)?;
        let view = self.read().await?;
        let now = now(&view, self.raft());
        // Without these options, the files may also edit resources that an `apply` would need their owner for.
        let keep_owners = !prune && owner.is_empty() && !take_over;
        let (changes, remarks) = if files.is_empty() && keep_owners {
            Default::default()
        } else {
            let options = ApplyRequest { prune, owner, take_over, keep_owners, ..ApplyRequest::default() };
            self.plan_request(caller, &view, ApplyRequest { files, variables, fill_variables, ..options }).await?
        };
        let (team, latest) = (caller.team.clone(), Arc::clone(&self.latest));
        let decide = move |abandoned: &CancellationToken| {
            let registry = view.registry.preview(&changes, view.at.tick)?;
            let explainer = Explainer::following(&latest.compiled(&view.registry), &registry, now);
            decide(&explainer, &registry, team.as_ref(), now, &requests, abandoned)
        };
        let results = self.jobs.run(caller, decide).await??;
        // It may be meant, but a mistyped host or path has the same result.
        let unrouted = results.iter().zip(1_usize..).filter(|(result, _)| result.route.is_empty());
        let warnings = unrouted
            .take(PLACES_MAX)
            .map(|(result, number)| at_case(number, format!("tests no authentication or policy: {}", result.reason)));
        let warnings = warnings.chain(remarks).collect();
        Ok(TestPoliciesReply { results, warnings, knows_owner: true })
    }

    /// Computes which consumers gain or lose access to which routes through a change.
    pub(super) async fn access_impact(
        &self,
        caller: &CallingOperator,
        view: Arc<View>,
        changes: &[Change],
    ) -> Result<AccessImpact, Problem> {
        if changes.len() > COMPARED_MAX {
            let note = format!("access was not compared: there are more than {COMPARED_MAX} changes");
            return Ok(AccessImpact { notes: vec![note], ..AccessImpact::default() });
        }
        let (changes, latest) = (changes.to_vec(), Arc::clone(&self.latest));
        let team = caller.team.clone();
        let compare = move |abandoned: &CancellationToken| {
            let after = view.registry.preview(&changes, view.at.tick)?;
            let old = latest.compiled(&view.registry);
            Ok::<_, ProposalRejection>(AccessImpact::for_team(team.as_ref(), &old, &view.registry, &after, || {
                abandoned.is_cancelled()
            }))
        };
        Ok(self.jobs.run(caller, compare).await??)
    }
}

/// Decides the cases. An operator of a `team` may ask only about that team's routes and callers.
fn decide(
    explainer: &Explainer,
    registry: &Registry,
    team: Option<&Name>,
    now: Wall,
    requests: &[AssumedRequest],
    abandoned: &CancellationToken,
) -> Result<Vec<ExplainReply>, Problem> {
    let of_team = team.map(|team| (team, Explainer::of_team(registry, team, now)));
    let decide = |(request, number): (&AssumedRequest, usize)| {
        let real = explainer.explain(request);
        let Some((team, explainer)) = &of_team else { return Ok(real) };
        if !explainer.knows(&request.caller) {
            return Err(outside(format!(
                "case {number}: the consumer or issuer is not among those of the team {team}"
            )));
        }
        let own = explainer.explain(request);
        match is_for_team(registry, team, &request.url, &own, &real) {
            true => Ok(own),
            false => Err(outside(format!("case {number}: {}", foreign_url(team)))),
        }
    };
    let decided = requests.iter().zip(1..).take_while(|_| !abandoned.is_cancelled()).map(decide);
    results(decided.collect::<Result<_, _>>()?)
}

/// Fails unless every case was decided, because a client takes any result that is not `allowed` for a denial.
fn results(explained: Vec<Explanation>) -> Result<Vec<ExplainReply>, Problem> {
    let undecided = explained.iter().zip(1_usize..).filter(|(one, _)| one.basis != ExplanationBasis::Decision);
    let places = Vec::from_iter(undecided.map(|(one, number)| at_case(number, redacted(&one.reason))));
    if places.is_empty() {
        return Ok(explained.into_iter().map(explain_reply).collect());
    }
    let message = format!("{} of {} cases cannot be tested", places.len(), explained.len());
    Err(Problem::invalid_places(message, places)
        .hint("a case needs a caller that exists, and a request that the gateway can read"))
}

fn at_case(number: usize, message: String) -> Place {
    Place { field: format!("case {number}"), message, ..Place::default() }
}

fn read_cases(cases: &[PolicyCase]) -> Result<Vec<AssumedRequest>, Problem> {
    if cases.is_empty() || cases.len() > CASES_MAX {
        return Err(Problem::invalid(format!("{} cases: there must be 1 to {CASES_MAX}", cases.len())));
    }
    let bytes: usize = cases.iter().map(prost::Message::encoded_len).sum();
    if bytes > CASES_BYTES_MAX {
        return Err(Problem::invalid(format!("the cases have {bytes} bytes: the maximum is {CASES_BYTES_MAX}")));
    }
    let read = |(index, case): (usize, &PolicyCase)| {
        read_case(case).map_err(|message| Problem::invalid(format!("case {}: {message}", index + 1)))
    };
    cases.iter().enumerate().map(read).collect()
}

fn read_case(case: &PolicyCase) -> Result<AssumedRequest, String> {
    let PolicyCase { consumer, scopes, issuer, claims, method, url, client, headers, tool, listener } = case;
    if url.is_empty() || url.len() + tool.len() + listener.len() > URL_BYTES_MAX || method.is_empty() {
        return Err("it needs a method and a URL of bounded length".to_owned());
    }
    let named = |text: &str| name(text).map_err(|_| format!("{text:?} is not a valid name"));
    let token = if issuer.is_empty() {
        None
    } else {
        let claims =
            serde_json::from_str(claims).map_err(|error| format!("the claims are not a JSON object: {error}"))?;
        Some((named(issuer)?, claims))
    };
    let client = match client.as_str() {
        "" => None,
        text => Some(text.parse().map_err(|_| format!("{text:?} is not an IP address"))?),
    };
    let caller = AssumedCaller {
        consumer: (!consumer.is_empty()).then(|| named(consumer)).transpose()?,
        scopes: scopes
            .iter()
            .map(|scope| machine::key::KeyScope::new(scope).map_err(|error| format!("scopes: {error}")))
            .collect::<Result<_, _>>()?,
        token,
    };
    let tool = Some(tool.clone()).filter(|tool| !tool.is_empty());
    let listener = Some(listener.clone()).filter(|listener| !listener.is_empty());
    Ok(AssumedRequest {
        caller,
        method: method.clone(),
        url: url.clone(),
        client,
        headers: headers.clone(),
        tool,
        listener,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn case() -> PolicyCase {
        PolicyCase { method: "GET".to_owned(), url: "/a".to_owned(), ..PolicyCase::default() }
    }

    #[test]
    fn cases_are_bounded_and_validated() {
        assert!(read_cases(&[case()]).is_ok());
        assert!(read_cases(&[]).is_err());
        assert!(read_cases(&vec![case(); CASES_MAX + 1]).is_err());
        let long = PolicyCase { url: "a".repeat(URL_BYTES_MAX), ..case() };
        assert!(read_cases(&vec![long; 20]).is_err());
        for wrong in [
            PolicyCase { url: String::new(), ..case() },
            PolicyCase { client: "localhost".to_owned(), ..case() },
            PolicyCase { consumer: "a b".to_owned(), ..case() },
            PolicyCase { issuer: "corp".to_owned(), claims: "[]".to_owned(), ..case() },
        ] {
            assert!(read_case(&wrong).is_err(), "{wrong:?}");
        }
    }
}
