//! Kubernetes manifests of the Gateway API. The crate `kubernetes` translates them, as it does for the controller. This
//! module reads the documents, keeps secrets out of the result, and turns the statuses into remarks.

mod attached;
mod fields;
mod foreign;
mod values;

pub use values::ChartValues;

use crate::{
    CarriedSecret, Remark, RemarkKind, Translation, budget, draft::Draft, mistake, remark, secret, settle::comment,
    yaml,
};
use attached::PolicyReach;
use kubernetes::{
    CONTROLLER_NAME, Enforcement, GatewayTranslation, GatewayTranslator, KubeKind, KubeObjects, ObjectKey,
    ObjectStatus, PortLedger, TranslationInput, TranslationSettings,
};
use resources::{Diagnostic, tree};
use serde_json::{Value, json};
use std::{collections::BTreeMap, fmt::Write};

/// The manifests of a file.
struct ManifestSet {
    draft: Draft,
    settings: TranslationSettings,
    objects: KubeObjects,
    lines: BTreeMap<ObjectKey, u32>,
}

/// Translates a file. The draft only collects the remarks.
pub fn translate(draft: Draft, text: &str) -> Result<Translation, Vec<Diagnostic>> {
    let settings = draft.choices.values.as_ref().map(|values| values.0.clone()).unwrap_or_default();
    let mut set = ManifestSet { draft, settings, objects: KubeObjects::default(), lines: BTreeMap::new() };
    let all = manifests(&set.draft.file, text)?;
    let closed = set.review_foreign(&all);
    for (at, (line, mut manifest)) in all.into_iter().enumerate() {
        if closed.contains(&at) {
            foreign::close(&mut manifest);
        }
        set.add(line, manifest);
    }
    if set.draft.budget.is_spent() {
        return Err(vec![mistake(&set.draft.file, 0, budget::TOO_LARGE)]);
    }
    if set.lines.keys().all(|key| key.kind != KubeKind::Gateway) {
        return Err(vec![mistake(&set.draft.file, 0, "there is no Gateway: add the Gateways that the routes name")]);
    }
    let translation = GatewayTranslator::default().translate(&TranslationInput {
        objects: &set.objects,
        settings: &set.settings,
        ports: &PortLedger::default(),
        rejected: &BTreeMap::new(),
        now: jiff::Timestamp::UNIX_EPOCH,
    });
    set.report(&translation);
    Ok(render(set.draft, &translation))
}

/// The objects of all documents and lists, each with its line.
fn manifests(file: &str, text: &str) -> Result<Vec<(u32, Value)>, Vec<Diagnostic>> {
    let mut documents = vec![(0, String::new())];
    for (number, line) in (1..).zip(text.lines()) {
        let is_marker = line.strip_prefix("---").is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '\t']));
        if is_marker {
            documents.push((number - 1, String::new()));
        }
        documents.last_mut().into_iter().for_each(|(_, document)| document.extend([line, "\n"]));
    }
    let mut found = Vec::new();
    for (before, document) in documents {
        let is_blank = |line: &str| matches!(line.trim_start_matches('-').trim().chars().next(), None | Some('#'));
        if document.lines().all(is_blank) {
            continue;
        }
        if is_unrelated(&document) {
            continue;
        }
        let root =
            tree::read(file, &document).map_err(|error| vec![Diagnostic { line: before + error.line, ..error }])?;
        let value = tree::to_json(&root).map_err(|(at, message)| vec![mistake(file, before + at.line, message)])?;
        match value.get("items").and_then(Value::as_array) {
            Some(items) => found.extend(
                items
                    .iter()
                    .enumerate()
                    .map(|(at, item)| (before + tree::position_of(&root, &format!("/items/{at}")).line, item.clone())),
            ),
            None => found.push((before + root.position.line, value)),
        }
    }
    Ok(found)
}

/// Whether a document is only a workload or its rights. Such a one need not be readable.
fn is_unrelated(document: &str) -> bool {
    let mut versions = document.lines().filter_map(|line| line.strip_prefix("apiVersion:"));
    let group = versions.next().and_then(|version| version.trim().trim_start_matches(['"', '\'']).split_once('/'));
    let groups =
        ["apps", "batch", "autoscaling", "rbac.authorization.k8s.io", "apiextensions.k8s.io", "discovery.k8s.io"];
    group.is_some_and(|(group, _)| groups.contains(&group)) && versions.next().is_none()
}

fn text_at<'v>(value: &'v Value, pointer: &str) -> &'v str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn group_of(manifest: &Value) -> &str {
    text_at(manifest, "/apiVersion").split_once('/').map_or("", |(group, _)| group)
}

fn namespace_of(manifest: &Value) -> &str {
    Some(text_at(manifest, "/metadata/namespace")).filter(|name| !name.is_empty()).unwrap_or("default")
}

fn list_at<'v>(value: &'v Value, field: &str) -> &'v [Value] {
    value.get(field).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

impl ManifestSet {
    fn say(&mut self, kind: RemarkKind, line: u32, message: &str) {
        self.draft.remarks.push(Remark { kind, file: self.draft.file.clone(), line, message: remark::plain(message) });
    }

    fn add(&mut self, line: u32, mut manifest: Value) {
        let label = format!("{} {}", text_at(&manifest, "/kind"), text_at(&manifest, "/metadata/name"));
        let Some(kind) = KubeKind::of(&manifest) else {
            if PolicyReach::of(&manifest).is_none() && group_of(&manifest).contains("networking.") {
                self.say(RemarkKind::Missing, line, &format!("{label}: this kind is not supported"));
            }
            return;
        };
        if let Some(Value::Object(metadata)) = manifest.get_mut("metadata") {
            metadata.entry("namespace").or_insert_with(|| json!("default"));
        }
        manifest.as_object_mut().into_iter().for_each(|fields| drop(fields.remove("status")));
        let mut headers = Vec::new();
        manifest.pointer_mut("/spec/rules").into_iter().for_each(|rules| remove_secrets(rules, &mut headers));
        for name in headers {
            let message = format!("{label}: the value of {name} looks like a secret, so it is not imported");
            self.say(RemarkKind::Missing, line, &message);
        }
        if kind == KubeKind::GatewayClass && manifest.pointer("/spec/parametersRef").is_some() {
            let message = format!(
                "{label}: its parameters are not imported, and may keep its Gateways internal: compare them with the \
                 chart's controller.service"
            );
            self.say(RemarkKind::Missing, line, &message);
        }
        // Every class counts as ours, and requests go to Services.
        if matches!(kind, KubeKind::GatewayClass | KubeKind::EndpointSlice) {
            return;
        }
        let Some(key) = self.objects.insert(kind, &manifest) else {
            return self.say(RemarkKind::Missing, line, &format!("{label}: its name or namespace is not valid"));
        };
        if kind == KubeKind::Gateway {
            let metadata = json!({ "name": text_at(&manifest, "/spec/gatewayClassName") });
            let class = json!({ "metadata": metadata, "spec": { "controllerName": CONTROLLER_NAME } });
            self.objects.insert(KubeKind::GatewayClass, &class);
            if self.draft.choices.values.is_none() {
                self.assume_values(line, &manifest);
            }
        }
        let namespace = ObjectKey { kind: KubeKind::Namespace, namespace: String::new(), name: key.namespace.clone() };
        if self.objects.generation(&namespace).is_none() {
            self.objects.insert(KubeKind::Namespace, &json!({ "metadata": { "name": namespace.name } }));
        }
        if self.lines.insert(key.clone(), line).is_some() {
            self.say(RemarkKind::Changed, line, &format!("{key} is defined twice: this one counts"));
        }
    }

    fn report(&mut self, translation: &GatewayTranslation) {
        let statuses = translation.all_statuses(&Enforcement::Enforced { closed_listeners: BTreeMap::new() });
        let statuses = BTreeMap::from_iter(statuses.iter().map(|ObjectStatus { key, status, .. }| (key, status)));
        for (key, line) in std::mem::take(&mut self.lines) {
            let Some(status) = statuses.get(&key) else {
                if matches!(key.kind, KubeKind::Gateway | KubeKind::HttpRoute | KubeKind::GrpcRoute) {
                    self.say(RemarkKind::Missing, line, &format!("{key} names no class, or no Gateway of this file"));
                }
                continue;
            };
            let kind = if key.kind == KubeKind::Gateway { RemarkKind::Missing } else { RemarkKind::Closed };
            let parts = ["listeners", "parents", "ancestors"].into_iter().flat_map(|field| list_at(status, field));
            for part in std::iter::once(*status).chain(parts) {
                let listener = part.get("name").map(|name| format!(", listener {name}")).unwrap_or_default();
                for condition in list_at(part, "conditions").iter().filter(|it| !text_at(it, "/message").is_empty()) {
                    let kind = match (text_at(condition, "/type"), text_at(condition, "/reason")) {
                        // The route has a remark that names the real cause.
                        _ if text_at(condition, "/message").contains(foreign::MISSING_GUARD) => continue,
                        (_, "Shadowed") => RemarkKind::Changed,
                        (_, "AddressNotUsable") => kind,
                        // These two only repeat the others, or describe a cluster.
                        ("Programmed" | "Conflicted", _) => continue,
                        _ => kind,
                    };
                    self.say(kind, line, &format!("{key}{listener}: {}", text_at(condition, "/message")));
                }
            }
            for port in translation.services.iter().filter(|it| it.gateway == key).flat_map(|it| &it.ports) {
                let message = format!(
                    "{key}: nodes serve its port {} on port {}: lead a Service or a load balancer there",
                    port.port, port.pod_port
                );
                self.say(RemarkKind::Changed, line, &message);
            }
        }
        self.draft.remarks.sort_by_key(|remark| remark.line);
        self.draft.remarks.dedup();
    }
}

/// Removes the header values of rules that look like secrets, and adds their names to `names`.
fn remove_secrets(value: &mut Value, names: &mut Vec<String>) {
    let fields = match value {
        Value::Array(items) => return items.iter_mut().for_each(|item| remove_secrets(item, names)),
        Value::Object(fields) => fields,
        _ => return,
    };
    for (field, value) in fields {
        let mut is_secret = |pair: &Value, test: fn(&str, &str) -> bool| {
            let is_secret = test(text_at(pair, "/name"), text_at(pair, "/value"));
            names.extend(is_secret.then(|| text_at(pair, "/name").to_owned()));
            is_secret
        };
        match (field.as_str(), value) {
            ("set" | "add", Value::Array(pairs)) => pairs.retain(|pair| !is_secret(pair, secret::is_in_header)),
            ("headers" | "queryParams", Value::Array(pairs)) => {
                // Without its condition, the match would take more requests. With an unknown type, it is refused.
                for pair in pairs.iter_mut().filter(|pair| is_secret(pair, secret::is_compared)) {
                    *pair = json!({ "name": text_at(pair, "/name"), "type": "Secret" });
                }
            }
            (_, value) => remove_secrets(value, names),
        }
    }
}

fn render(draft: Draft, translation: &GatewayTranslation) -> Translation {
    let (mut out, mut counts) = (String::new(), Vec::<(&'static str, usize)>::new());
    comment(&mut out, "", &format!("Generated by `quorate import` from {} ({}).", draft.file, draft.source));
    comment(&mut out, "", "Review the comments, then preview the changes: quoratectl diff -f THIS-FILE");
    for remark in &draft.remarks {
        comment(&mut out, "", &format!("{}: {}", remark.place(), remark.message));
    }
    // Writing to a string cannot fail.
    for ((section, name), json) in &translation.resources {
        match counts.last_mut() {
            Some((last, count)) if last == section => *count += 1,
            _ => {
                counts.push((section, 1));
                let _ = writeln!(out, "\n{section}:");
            }
        }
        match serde_json::from_str(json).unwrap_or_default() {
            Value::Object(fields) => {
                let _ = writeln!(out, "  {}:", yaml::scalar(name));
                out.extend(fields.iter().map(|(field, value)| format!("    {field}: {}\n", yaml::flow(value))));
            }
            policy => drop(writeln!(out, "  {}: {}", yaml::scalar(name), yaml::flow(&policy))),
        }
    }
    if counts.is_empty() {
        out.push_str("{}\n");
    }
    let secrets = translation.secrets.iter();
    let secrets = secrets.map(|(name, key)| CarriedSecret {
        name: name.clone(),
        value: Some(key.expose().to_owned()),
        user: None,
    });
    let secrets = secrets.collect();
    Translation {
        resources: out,
        counts,
        remarks: draft.remarks,
        keys: None,
        key_count: 0,
        user_count: 0,
        secrets,
        site: None,
    }
}
