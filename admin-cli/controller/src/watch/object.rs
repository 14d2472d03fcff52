//! An object of any kind, as a list or a watch delivers it. Decoding accepts all JSON, so no object can end a watch.

use crate::api::text;
use kube::api::{ApiResource, ObjectMeta};
use kube::core::{DynamicResourceScope, Resource};
use serde::de::{Deserialize, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use std::borrow::Cow;

/// Deeper values become null. No field that is read lies so deep, and serde_json fails at 128 levels.
const DEPTH_MAX: usize = 32;
/// Keys whose values are large and never read.
const SKIPPED_KEYS: [&str; 2] = ["managedFields", "kubectl.kubernetes.io/last-applied-configuration"];

/// An object, and the metadata that kube's watcher reads.
#[derive(Clone)]
pub struct WatchedObject {
    metadata: ObjectMeta,
    pub value: Value,
}

/// Leaves out the value, which may be a Secret.
impl std::fmt::Debug for WatchedObject {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(text(&self.value, "/metadata/name"))
    }
}

impl Resource for WatchedObject {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        resource.kind.as_str().into()
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        resource.group.as_str().into()
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        resource.version.as_str().into()
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        resource.plural.as_str().into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl<'de> Deserialize<'de> for WatchedObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = TrimmedValue { levels: DEPTH_MAX }.deserialize(deserializer)?;
        let resource_version = Some(text(&value, "/metadata/resourceVersion").to_owned());
        Ok(Self { metadata: ObjectMeta { resource_version, ..ObjectMeta::default() }, value })
    }
}

/// Decodes this many levels of a value.
#[derive(Clone, Copy)]
struct TrimmedValue {
    levels: usize,
}

impl<'de> DeserializeSeed<'de> for TrimmedValue {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        match self.levels.checked_sub(1) {
            Some(levels) => deserializer.deserialize_any(Self { levels }),
            None => IgnoredAny::deserialize(deserializer).map(|_| Value::Null),
        }
    }
}

macro_rules! scalars {
    ($($method:ident: $scalar:ty),*) => {
        $(fn $method<E>(self, value: $scalar) -> Result<Value, E> {
            Ok(value.into())
        })*
    };
}

impl<'de> Visitor<'de> for TrimmedValue {
    type Value = Value;

    scalars!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element_seed(self).transpose()).collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = entries.next_key::<String>()? {
            if SKIPPED_KEYS.contains(&key.as_str()) {
                entries.next_value::<IgnoredAny>()?;
            } else {
                map.insert(key, entries.next_value_seed(self)?);
            }
        }
        Ok(map.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube::api::WatchEvent;

    #[test]
    fn an_object_of_any_depth_and_shape_is_decoded() {
        let deep = format!("{}{}", "[".repeat(5000), "]".repeat(5000));
        let metadata = r#"{"name":"a","resourceVersion":"7","labels":3,"managedFields":[{}]}"#;
        let line = format!(r#"{{"type":"ADDED","object":{{"metadata":{metadata},"spec":{deep},"port":-1.5}}}}"#);
        assert!(serde_json::from_str::<Value>(&line).is_err());
        let Ok(WatchEvent::Added(object)) = serde_json::from_str::<WatchEvent<WatchedObject>>(&line) else { panic!() };
        assert_eq!(object.meta().resource_version.as_deref(), Some("7"));
        assert_eq!(object.value["metadata"], serde_json::json!({ "name": "a", "resourceVersion": "7", "labels": 3 }));
        assert_eq!(object.value["port"], -1.5);
    }
}
