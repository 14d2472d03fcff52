//! Reports the fields of a document, its paths, operations and security schemes that the importer does not know. Other
//! gateways keep their limits and authorizers in such fields.

use super::{METHODS, resolved, segments::has_partial_parameter};
use crate::{
    draft::{Draft, Reach},
    lookup::Lookup,
    remark::RemarkKind,
};
use std::collections::BTreeSet;

/// The fields of OpenAPI 3 and Swagger 2.0, separated by spaces.
const OF_DOCUMENT: &str = "openapi swagger info jsonSchemaDialect servers paths webhooks components security tags \
                           externalDocs host basePath schemes consumes produces definitions parameters responses \
                           securityDefinitions";
const OF_PATH: &str = "$ref summary description servers parameters";
const OF_OPERATION: &str = "$ref tags summary description externalDocs operationId parameters requestBody responses \
                            callbacks deprecated security servers consumes produces schemes";
const OF_SCHEME: &str = "type description name in scheme bearerFormat flows openIdConnectUrl flow authorizationUrl \
                         tokenUrl scopes";

/// Beginnings of the extensions with which gateways and frameworks restrict requests.
const OF_GATEWAYS: [&str; 14] = [
    "x-amazon-apigateway-",
    "x-apisix-",
    "x-auth-",
    "x-authenticat",
    "x-authoriz",
    "x-google-",
    "x-ibm-",
    "x-kong-",
    "x-rate",
    "x-roles",
    "x-security",
    "x-throttl",
    "x-tyk-",
    "x-wso2-",
];

/// Extensions of Amazon's gateway that only describe the API, or the bodies that it must not convert to text.
const WITHOUT_EFFECT: [&str; 4] = [
    "x-amazon-apigateway-binary-media-types",
    "x-amazon-apigateway-documentation",
    "x-amazon-apigateway-importexport-version",
    "x-amazon-apigateway-tag-value",
];

pub fn report_unknown(draft: &mut Draft, root: Lookup<'_>) {
    let mut owners = vec![(root, OF_DOCUMENT)];
    for (_, item) in root.get("paths").entries().filter(|(text, _)| text.starts_with('/')) {
        owners.extend(item.get("$ref").is_there().then_some((item, OF_PATH)));
        let item = resolved(root, item);
        owners.push((item, OF_PATH));
        for (_, operation) in item.entries().filter(|(name, _)| METHODS.contains(name)) {
            owners.push((operation, OF_OPERATION));
            owners.extend(operation.get("$ref").is_there().then(|| (resolved(root, operation), OF_OPERATION)));
        }
    }
    for schemes in [root.get("components").get("securitySchemes"), root.get("securityDefinitions")] {
        owners.extend(schemes.entries().map(|(_, scheme)| (resolved(root, scheme), OF_SCHEME)));
    }
    let mut extensions = BTreeSet::new();
    // The route for such a path may take requests of others.
    let are_apart = !root.get("paths").entries().any(|(text, _)| has_partial_parameter(text));
    for (owner, known) in owners {
        let is_local = are_apart && [OF_PATH, OF_OPERATION].contains(&known);
        let reach = if is_local { Reach::Origin(owner.origin()) } else { Reach::All };
        for (name, value) in owner.entries() {
            if known.split(' ').any(|one| one == name) || (known == OF_PATH && METHODS.contains(&name)) {
                continue;
            }
            let lower = name.to_ascii_lowercase();
            let (kind, text) = if WITHOUT_EFFECT.contains(&lower.as_str()) {
                extensions.insert(name);
                continue;
            } else if lower == "x-amazon-apigateway-integration" {
                (
                    RemarkKind::Exposed,
                    "is not imported, so requests go unchanged to the document's server, without the integration's \
                     backend, mappings or fixed responses: set the routes' `upstream` and `headers`",
                )
            } else if lower == "security" || OF_GATEWAYS.iter().any(|begin| lower.starts_with(begin)) {
                (
                    RemarkKind::Exposed,
                    "is not imported, so any requests that it rejected are admitted: review the routes",
                )
            } else if lower.starts_with("x-") {
                extensions.insert(name);
                continue;
            } else if known == OF_PATH {
                (RemarkKind::Missing, "is not supported and is ignored: if it is a method, add a route for it")
            } else {
                (RemarkKind::Changed, "is not a field of OpenAPI and is ignored")
            };
            draft.confining(&reach, |draft| {
                draft.remark_once(draft.remark(kind, value.line(), format!("`{name}` {text}")))
            });
        }
    }
    if !extensions.is_empty() {
        let message = format!("these extensions have no effect: {}", Vec::from_iter(extensions).join(", "));
        draft.remarks.push(draft.remark(RemarkKind::Changed, 0, message));
    }
}
