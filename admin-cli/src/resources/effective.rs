//! A route with all that it inherits, as the cluster describes it. Nothing is combined here.

use super::cell;
use crate::exit::Failure;
use crate::render::Block;
use proto::admin::EffectiveRoute;
use serde::Serialize;
use serde_json::Value;

/// All that applies to the requests of a route.
#[derive(Serialize)]
pub(super) struct EffectiveData {
    pub(super) spec: Value,
    inherited: Vec<PartData>,
}

/// A part that the route does not list.
#[derive(Serialize)]
struct PartData {
    field: String,
    /// Null if the operator may not read it.
    value: Value,
    origin: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
}

impl EffectiveData {
    pub(super) fn new(route: EffectiveRoute) -> Result<Self, Failure> {
        let spec = serde_json::from_str(&route.json).map_err(|_| Failure::malformed("readable route"))?;
        let inherited = route.inherited.into_iter().map(|part| PartData {
            field: part.field,
            value: serde_json::from_str(&part.json).unwrap_or_default(),
            origin: part.origin,
            name: part.name,
        });
        Ok(Self { spec, inherited: inherited.collect() })
    }

    /// The table of origins, if the route inherits anything.
    pub(super) fn origins(&self) -> Option<Block> {
        let row = |part: &PartData| {
            let origin = format!("{} {}", part.origin.replace('_', " "), part.name);
            vec![part.field.clone(), origin.trim_end().to_owned(), cell(Some(&part.value), "-")]
        };
        let rows = Vec::from_iter(self.inherited.iter().map(row));
        (!rows.is_empty()).then(|| Block::Table(vec!["FIELD", "FROM", "VALUE"], rows, ""))
    }

    /// The fields for a row of a list, which marks inherited limits and a split that was rolled back.
    pub(super) fn marked(&self) -> Value {
        let mut spec = self.spec.clone();
        for PartData { field, value, origin, .. } in &self.inherited {
            let pointer = format!("/{}", field.replace('[', "/").replace(']', ""));
            let mark = match origin.as_str() {
                "defaults" => "default",
                "base_route" => "base route",
                _ => continue,
            };
            if let Some(shown) = spec.pointer_mut(&pointer).filter(|_| field.contains("limits[")) {
                *shown = format!("{} ({mark})", cell(Some(value), "-")).into();
            }
        }
        if let Some(fields) = spec.as_object_mut()
            && let Some(part) = self.inherited.iter().find(|part| part.origin == "rollback")
            && let Some((to, _)) = part.value.as_object().into_iter().flatten().find(|(_, weight)| **weight != 0)
        {
            fields.insert("upstream".to_owned(), format!("{to} (rolled back)").into());
        }
        spec
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::InheritedPart;
    use serde_json::json;

    #[test]
    fn a_list_marks_inherited_limits_and_a_rollback() {
        let part = |field: &str, value: Value, origin: &str| InheritedPart {
            field: field.to_owned(),
            json: value.to_string(),
            origin: origin.to_owned(),
            name: String::new(),
        };
        let split = json!({ "new": 0, "old": 100 });
        let route = EffectiveRoute {
            json: json!({ "limits": ["own", "flood", "plan"], "split": split }).to_string(),
            inherited: vec![
                part("limits[1]", json!("flood"), "defaults"),
                part("limits[2]", json!("plan"), "base_route"),
                part("split", split, "rollback"),
            ],
            ..EffectiveRoute::default()
        };
        let marked = EffectiveData::new(route).unwrap().marked();
        assert_eq!(marked["limits"], json!(["own", "flood (default)", "plan (base route)"]));
        assert_eq!(marked["upstream"], "old (rolled back)");
    }
}
