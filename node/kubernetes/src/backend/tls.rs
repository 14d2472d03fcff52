//! BackendTLSPolicy. A backend whose policy cannot be used is closed, so that it never gets a request in plain text.

use crate::{
    GatewayTranslation, KubeKind, ObjectKey, TranslationInput, certificate,
    check::PlannerChecks,
    object::{GATEWAY_GROUP, KubeObject, ObjectContent},
    spec::{ObjectReference, PolicyTarget, field, items},
    status::{ACCEPTED, CONFLICTED, ConditionList, RESOLVED_REFS, StatusDraft, StatusFault, fault},
};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
};

/// The standard's maximum of entries in a policy's status.
const ANCESTORS_MAX: usize = 16;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct TlsPolicySpec {
    target_refs: Vec<ObjectReference>,
    validation: ServerValidationSpec,
    #[serde(default)]
    options: BTreeMap<String, IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct ServerValidationSpec {
    ca_certificate_refs: Vec<ObjectReference>,
    #[serde(rename = "wellKnownCACertificates")]
    well_known: String,
    hostname: String,
    subject_alt_names: Vec<AltNameSpec>,
}

#[derive(Deserialize)]
#[serde(tag = "type", deny_unknown_fields)]
enum AltNameSpec {
    Hostname {
        hostname: String,
    },
    #[serde(rename = "URI")]
    Uri {
        uri: String,
    },
}

/// The fields that a policy gives an upstream.
pub(super) type TlsFields = Rc<Map<String, Value>>;

/// All policies, the oldest first.
pub(super) struct TlsPolicies<'a> {
    policies: Vec<TlsPolicyState<'a>>,
    /// The index of the policy of each target.
    chosen: BTreeMap<PolicyTarget, usize>,
    /// The Gateways whose routes name a Service.
    users: BTreeMap<ObjectKey, BTreeSet<&'a ObjectKey>>,
}

struct TlsPolicyState<'a> {
    key: &'a ObjectKey,
    object: &'a Arc<KubeObject>,
    targets: &'a [PolicyTarget],
    fields: Result<TlsFields, StatusFault>,
    unresolved: Option<StatusFault>,
    conflict: Option<StatusFault>,
}

impl<'a> TlsPolicies<'a> {
    pub(super) fn new(input: &TranslationInput<'a>, checks: &mut PlannerChecks) -> Self {
        let mut set = Self { policies: Vec::new(), chosen: BTreeMap::new(), users: BTreeMap::new() };
        for (key, object) in input.objects.by_age(&[KubeKind::BackendTlsPolicy]) {
            let ObjectContent::TlsPolicy { targets, spec } = &object.content else { continue };
            let (mut unresolved, mut conflict, index) = (None, None, set.policies.len());
            let spec = input.rejection(key).map_or(spec.as_ref().map_err(String::clone), Err);
            let spec = spec.map_err(|problem| fault("Invalid", problem));
            let mut fields = spec.and_then(|spec| spec.fields(input, checks, key, &mut unresolved));
            for mut target in targets.iter().cloned() {
                if let Some(ObjectContent::Service(Ok(service))) = input.objects.content(&target.key)
                    && let Some(name) = target
                        .section
                        .take_if(|name| service.ports.iter().all(|port| port.name.as_deref() != Some(name.as_str())))
                {
                    // It may have been meant for any of the ports.
                    fields = Err(fault("TargetNotFound", format!("{} has no port with the name {name:?}", target.key)));
                }
                let message = format!("an older policy has the same target, {}", target.key);
                if *set.chosen.entry(target).or_insert(index) != index {
                    conflict = Some(fault(CONFLICTED, message));
                }
            }
            set.policies.push(TlsPolicyState { key, object, targets, fields, unresolved, conflict });
        }
        set
    }

    /// The policy of a Service's port with its fields, if it has one.
    pub(super) fn of(
        &self,
        service: &ObjectKey,
        port: Option<&str>,
    ) -> Result<Option<(&'a ObjectKey, TlsFields)>, StatusFault> {
        let keys = [service.clone(), service.without_name()].into_iter();
        let targets = keys
            .flat_map(|key| [port, None].map(|it| PolicyTarget { key: key.clone(), section: it.map(str::to_owned) }));
        let found = targets.into_iter().find_map(|target| self.policies.get(*self.chosen.get(&target)?));
        let Some(TlsPolicyState { key, fields, .. }) = found else { return Ok(None) };
        let closed = |it: &StatusFault| fault("InvalidBackendTLSPolicy", format!("{key}: {}", it.message));
        fields.as_ref().map(|fields| Some((*key, Rc::clone(fields)))).map_err(closed)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.policies.is_empty()
    }

    pub(super) fn note_user(&mut self, service: ObjectKey, gateway: &'a ObjectKey) {
        self.users.entry(service).or_default().insert(gateway);
    }

    /// Writes the statuses. A policy that only other controllers' Gateways use gets none.
    pub(super) fn report(self, out: &mut GatewayTranslation) {
        for TlsPolicyState { key, object, targets, fields, unresolved, conflict } in self.policies {
            let gateways = BTreeSet::from_iter(targets.iter().filter_map(|it| self.users.get(&it.key)).flatten());
            let stored = items(&object.status, "/ancestors");
            let foreign = stored.iter().filter(|it| field(it, "/controllerName") != &out.controller_name).count();
            let ancestor = |gateway: &&ObjectKey| {
                let ObjectKey { namespace, name, .. } = gateway;
                let conditions = ConditionList::default()
                    .unless(ACCEPTED, fields.as_ref().err().or(conflict.as_ref()))
                    .unless(RESOLVED_REFS, unresolved.as_ref());
                (json!({ "group": GATEWAY_GROUP, "kind": "Gateway", "namespace": namespace, "name": name }), conditions)
            };
            if !gateways.is_empty() || foreign < stored.len() {
                let ancestors = gateways.into_iter().take(ANCESTORS_MAX.saturating_sub(foreign)).map(ancestor);
                out.report(key, object, StatusDraft::Policy(ancestors.collect()));
            }
        }
    }
}

impl TlsPolicySpec {
    fn fields(
        &self,
        input: &TranslationInput<'_>,
        checks: &mut PlannerChecks,
        key: &ObjectKey,
        unresolved: &mut Option<StatusFault>,
    ) -> Result<TlsFields, StatusFault> {
        let ServerValidationSpec { ca_certificate_refs, well_known, hostname, subject_alt_names } = &self.validation;
        let is_local = |target: &ObjectReference| {
            target.is_to(KubeKind::Service) && target.namespace.is_none() && !target.name.is_empty()
        };
        if !self.options.is_empty() || !self.target_refs.iter().all(is_local) {
            return Err(fault("Invalid", "it must have no options, and its targets must be Services of its namespace"));
        }
        let mut fields = Map::from_iter([("server_name".to_owned(), json!(hostname))]);
        match (well_known.as_str(), ca_certificate_refs.is_empty()) {
            ("System", true) => {}
            ("", false) => {
                let pem;
                (pem, *unresolved) = certificate::authorities(input, checks, (key, ca_certificate_refs), "InvalidKind");
                if let Some(cause) = unresolved.as_ref().filter(|_| pem.is_empty()) {
                    return Err(fault("NoValidCACertificate", &cause.message));
                }
                fields.insert("ca".to_owned(), pem.into());
            }
            _ => return Err(fault("Invalid", "set either caCertificateRefs, or wellKnownCACertificates: System")),
        }
        let names = subject_alt_names.iter();
        let names = names.map(|(AltNameSpec::Hostname { hostname: name } | AltNameSpec::Uri { uri: name })| name);
        fields.extend(
            (!subject_alt_names.is_empty()).then(|| ("subject_alt_names".to_owned(), names.cloned().collect())),
        );
        let mut piece = fields.clone();
        piece.insert("targets".to_owned(), json!(["https://a"]));
        checks.file(&json!({ "upstreams": { "u": piece } })).map_err(|problem| fault("Invalid", problem))?;
        Ok(Rc::new(fields))
    }
}
