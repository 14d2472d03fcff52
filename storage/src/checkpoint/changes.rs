//! The changes of one commit, packed into one buffer. A commit can have hundreds of thousands. With small allocations
//! for each, the allocator could not return their memory, because long-lived data ends up between them.

/// Changes to the records of a checkpoint. The last change to a key wins.
#[derive(Debug, Default)]
pub struct RecordChanges {
    /// Each key, followed by its value.
    bytes: Vec<u8>,
    places: Vec<ChangePlace>,
}

/// Where a change is in the buffer.
#[derive(Debug)]
struct ChangePlace {
    start: usize,
    key_end: usize,
    /// `None` for a removal.
    value_end: Option<usize>,
}

impl RecordChanges {
    /// Adds a change. `None` removes the record.
    pub fn push(&mut self, key: &[u8], value: Option<&[u8]>) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        let key_end = self.bytes.len();
        self.bytes.extend_from_slice(value.unwrap_or_default());
        self.places.push(ChangePlace { start, key_end, value_end: value.map(|_| self.bytes.len()) });
    }

    /// The bytes of all keys and values.
    pub const fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The last change to each key, in the order of the keys.
    pub(super) fn sorted(&mut self) -> impl ExactSizeIterator<Item = (&[u8], Option<&[u8]>)> {
        let bytes = self.bytes.as_slice();
        let part = move |start, end| bytes.get(start..end).unwrap_or_default();
        let key = move |place: &ChangePlace| part(place.start, place.key_end);
        self.places.reverse();
        self.places.sort_by(|one, other| key(one).cmp(key(other)));
        self.places.dedup_by(|one, other| key(one) == key(other));
        self.places.iter().map(move |place| (key(place), place.value_end.map(|end| part(place.key_end, end))))
    }
}

impl From<Vec<(Vec<u8>, Option<Vec<u8>>)>> for RecordChanges {
    fn from(list: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> Self {
        let mut changes = Self::default();
        for (key, value) in list {
            changes.push(&key, value.as_deref());
        }
        changes
    }
}
