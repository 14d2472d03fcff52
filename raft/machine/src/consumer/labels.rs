//! The roles and attributes of a stored consumer, as sorted slices. A tree allocates room for eleven entries at once:
//! 700 bytes for a consumer with one role and one attribute, which is more than all the rest of it. Consumers with
//! equal roles or attributes can share one slice.
//!
//! INVARIANT: both types are encoded like the trees that they are converted from. The frozen records check this.

use crate::name::Name;
use serde::{Deserialize, Serialize, Serializer};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, iter, slice,
    sync::Arc,
};

/// An immutable set of roles.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "BTreeSet<Name>")]
pub struct ConsumerRoles(Arc<[Name]>);

/// An immutable map of attributes.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "BTreeMap<Name, String>")]
pub struct ConsumerAttributes(Arc<[(Name, String)]>);

type AttributeIter<'a> = iter::Map<slice::Iter<'a, (Name, String)>, fn(&'a (Name, String)) -> (&'a Name, &'a String)>;

impl ConsumerRoles {
    /// Whether the set has this role.
    pub fn contains(&self, role: &(impl AsRef<str> + ?Sized)) -> bool {
        self.0.binary_search_by(|own| own.as_str().cmp(role.as_ref())).is_ok()
    }

    /// The roles, by name.
    pub fn iter(&self) -> slice::Iter<'_, Name> {
        self.0.iter()
    }

    /// The number of roles.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no roles.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Uses the memory of an equal set among `others`, if there is one.
    pub(super) fn share<'a>(&mut self, mut others: impl Iterator<Item = &'a Self>) {
        if let Some(equal) = others.find(|other| other.0 == self.0) {
            self.clone_from(equal);
        }
    }
}

impl ConsumerAttributes {
    /// The value of an attribute.
    pub fn get(&self, name: &(impl AsRef<str> + ?Sized)) -> Option<&String> {
        self.entry(name.as_ref()).map(|(_, value)| value)
    }

    /// The names and values, by name.
    pub fn iter(&self) -> AttributeIter<'_> {
        self.0.iter().map(|(name, value)| (name, value))
    }

    /// The names, in order.
    pub fn keys(&self) -> impl Iterator<Item = &Name> {
        self.0.iter().map(|(name, _)| name)
    }

    /// The values, by name.
    pub fn values(&self) -> impl Iterator<Item = &String> {
        self.0.iter().map(|(_, value)| value)
    }

    /// The number of attributes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no attributes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Uses the memory of an equal map among `others`. If there is none, it uses that of their equal names.
    pub(super) fn share<'a>(&mut self, others: impl Iterator<Item = &'a Self> + Clone) {
        if let Some(equal) = others.clone().find(|other| other.0 == self.0) {
            return self.clone_from(equal);
        }
        for (name, _) in Arc::get_mut(&mut self.0).into_iter().flatten() {
            if let Some((equal, _)) = others.clone().find_map(|other| other.entry(name.as_str())) {
                name.clone_from(equal);
            }
        }
    }

    fn entry(&self, name: &str) -> Option<&(Name, String)> {
        self.0.get(self.0.binary_search_by(|(own, _)| own.as_str().cmp(name)).ok()?)
    }
}

impl From<BTreeSet<Name>> for ConsumerRoles {
    fn from(roles: BTreeSet<Name>) -> Self {
        Self(roles.into_iter().collect())
    }
}

impl From<BTreeMap<Name, String>> for ConsumerAttributes {
    fn from(attributes: BTreeMap<Name, String>) -> Self {
        Self(attributes.into_iter().collect())
    }
}

impl<const N: usize> From<[Name; N]> for ConsumerRoles {
    fn from(roles: [Name; N]) -> Self {
        BTreeSet::from(roles).into()
    }
}

impl<const N: usize> From<[(Name, String); N]> for ConsumerAttributes {
    fn from(attributes: [(Name, String); N]) -> Self {
        BTreeMap::from(attributes).into()
    }
}

impl<'a> IntoIterator for &'a ConsumerRoles {
    type Item = &'a Name;
    type IntoIter = slice::Iter<'a, Name>;
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a> IntoIterator for &'a ConsumerAttributes {
    type Item = (&'a Name, &'a String);
    type IntoIter = AttributeIter<'a>;
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl Serialize for ConsumerRoles {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self)
    }
}

impl Serialize for ConsumerAttributes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self)
    }
}

impl fmt::Debug for ConsumerRoles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self).finish()
    }
}

impl fmt::Debug for ConsumerAttributes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}
