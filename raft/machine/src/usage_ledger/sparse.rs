//! A value that takes one word while it is the default. There are millions of accounts, and most need few of their parts.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::ops::{Deref, DerefMut};

/// Is read, compared and stored like a `T`.
#[derive(Clone, Debug, Default)]
pub(super) struct Sparse<T>(Option<Box<T>>);

/// A type whose default value all readers can share.
pub(super) trait SharedDefault: Default + PartialEq + 'static {
    fn shared() -> &'static Self;
}

macro_rules! shared_default {
    ($type:ty) => {
        impl super::sparse::SharedDefault for $type {
            fn shared() -> &'static Self {
                static DEFAULT: std::sync::LazyLock<$type> = std::sync::LazyLock::new(Default::default);
                &DEFAULT
            }
        }
    };
}
pub(super) use shared_default;

impl<T: SharedDefault> Sparse<T> {
    pub(super) fn is_default(&self) -> bool {
        self.0.as_deref().is_none_or(|value| value == T::shared())
    }

    /// Frees the memory of a value that is the default again.
    pub(super) fn shrink(&mut self) {
        self.0.take_if(|value| **value == *T::shared());
    }
}

impl<T: SharedDefault> From<T> for Sparse<T> {
    fn from(value: T) -> Self {
        Self((value != *T::shared()).then(|| Box::new(value)))
    }
}

impl<T: SharedDefault> Deref for Sparse<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or(T::shared())
    }
}

impl<T: SharedDefault> DerefMut for Sparse<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }
}

impl<T: SharedDefault> PartialEq for Sparse<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: SharedDefault + Eq> Eq for Sparse<T> {}

impl<T: SharedDefault + Serialize> Serialize for Sparse<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        T::serialize(self, serializer)
    }
}

impl<'de, T: SharedDefault + Deserialize<'de>> Deserialize<'de> for Sparse<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(Self::from)
    }
}
