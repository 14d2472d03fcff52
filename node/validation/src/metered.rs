//! Bounds the work of validating one body, whatever the schema.
//!
//! References let a short schema apply many subschemas to one value, and their number can multiply with each level of
//! the body. No analysis of the schema foresees every such case. The validator therefore reads the body through
//! [`MeteredJson`], which counts each access and each violation. The validator cannot be cancelled, so a run that
//! exceeds its [`RunLimits`] is ended by unwinding. A run keeps its state on the stack, and changes nothing else.

use crate::{
    STEPS_MIN,
    number::WrittenNumber,
    unique,
    wide_pattern::{PatternTrials, SchemaPatterns},
};
use jsonschema::{
    JsonType,
    json::{Array, Json, JsonText, JsonTextNode, Node, NodeIdentity, Object},
};
use jsonschema_value::LazyInstance;
use serde_json::Value;
use std::{
    borrow::Cow,
    cell::{Cell, RefCell},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::Arc,
};

/// Bytes of text that count as one step.
pub(crate) const STEP_BYTES: usize = 16;

/// The validator compares the items of an array up to this length in pairs.
const PAIRWISE_ITEMS_MAX: usize = 15;

/// The steps that are left for one body, or for all parameters of a request.
#[derive(Debug)]
pub(crate) struct StepBudget {
    /// Accesses to the body.
    pub(crate) left: usize,
    /// What searches of short texts may take at worst, before [`PatternTrials`] measures them.
    pub(crate) untried: usize,
    /// What each value adds to both.
    per_value: usize,
    /// Whether a run has ended early.
    pub(crate) was_exceeded: bool,
}

impl StepBudget {
    pub(crate) const fn new(left: usize, per_value: usize) -> Self {
        Self { left, untried: STEPS_MIN, per_value, was_exceeded: false }
    }

    /// Adds the steps for these values.
    pub(crate) const fn allow(&mut self, values: usize) {
        let steps = values.saturating_mul(self.per_value);
        (self.left, self.untried) = (self.left.saturating_add(steps), self.untried.saturating_add(steps));
    }
}

/// The memory that one run of the validator may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunLimits {
    /// Memory of all violations.
    pub(crate) bytes: usize,
    /// Memory of one violation, without a copy of its value.
    pub(crate) violation_bytes: usize,
    /// Memory of that copy, for each byte of the value's text.
    pub(crate) copy_factor: usize,
}

/// A run has exceeded its limits.
#[derive(Debug)]
pub(crate) struct LimitExceeded;

thread_local! {
    /// Outside of a run there is no limit.
    static STEPS_LEFT: Cell<usize> = const { Cell::new(usize::MAX) };
    static BYTES_LEFT: Cell<usize> = const { Cell::new(usize::MAX) };
    /// [`RunLimits::violation_bytes`] and [`RunLimits::copy_factor`].
    static VIOLATION_COST: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
    /// Whether [`TRIALS`] is set. Most schemas need none, and this is cheaper to read.
    static HAS_TRIALS: Cell<bool> = const { Cell::new(false) };
    static TRIALS: RefCell<Option<PatternTrials>> = const { RefCell::new(None) };
}

/// While this exists, the runs of this thread pay for searching texts with these patterns.
pub(crate) struct ChargedPatterns(());

impl ChargedPatterns {
    pub(crate) fn new(patterns: &Arc<SchemaPatterns>, steps: usize) -> Self {
        HAS_TRIALS.set(true);
        TRIALS.set(Some(PatternTrials::new(patterns, steps)));
        Self(())
    }

    pub(crate) fn untried_steps_left(self) -> usize {
        TRIALS.with_borrow(|trials| trials.as_ref().map_or(0, |trials| trials.untried_steps_left))
    }
}

impl Drop for ChargedPatterns {
    fn drop(&mut self) {
        HAS_TRIALS.set(false);
        TRIALS.set(None);
    }
}

impl RunLimits {
    /// For a run that keeps at most one violation.
    pub(crate) const ANY_MEMORY: Self = Self { bytes: usize::MAX, violation_bytes: 0, copy_factor: 0 };

    /// Runs the validator on a body. `validate` must not let the node escape.
    pub(crate) fn run<'b, T>(
        self,
        steps: &mut StepBudget,
        root: JsonTextNode<'b>,
        validate: impl FnOnce(Metered<JsonTextNode<'b>>) -> T,
    ) -> Result<T, LimitExceeded> {
        STEPS_LEFT.set(steps.left);
        BYTES_LEFT.set(self.bytes);
        VIOLATION_COST.set((self.violation_bytes, self.copy_factor));
        let result = catch_unwind(AssertUnwindSafe(|| validate(Metered(root))));
        steps.left = STEPS_LEFT.replace(usize::MAX);
        steps.was_exceeded |= result.is_err();
        BYTES_LEFT.set(usize::MAX);
        result.map_err(|cause| if cause.is::<LimitExceeded>() { LimitExceeded } else { resume_unwind(cause) })
    }
}

/// Ends the run if too few steps are left.
#[inline]
pub(crate) fn spend(steps: usize) {
    STEPS_LEFT.set(STEPS_LEFT.get().checked_sub(steps).unwrap_or_else(|| stop()));
}

#[inline]
fn spend_on_name(name: &str) {
    spend(1 + name.len() / STEP_BYTES);
    if HAS_TRIALS.get() {
        TRIALS.with_borrow_mut(|trials| trials.iter_mut().for_each(|trials| trials.charge_name(name, spend)));
    }
}

/// Unlike a panic, this prints nothing.
#[cold]
fn stop() -> ! {
    resume_unwind(Box::new(LimitExceeded))
}

/// JSON text whose every access is counted.
#[derive(Debug)]
pub(crate) struct MeteredJson;

/// A value or the items of an array in [`MeteredJson`].
#[derive(Clone, Copy)]
pub(crate) struct Metered<T>(T);

/// The members of an object.
pub(crate) struct MeteredMembers<'a>(<TextObject<'a> as Object<'a, JsonText>>::MembersIter);

/// An array, and the value that it is.
pub(crate) struct MeteredArray<'a>(TextArray<'a>, JsonTextNode<'a>);

/// An object.
pub(crate) struct MeteredObject<'a>(TextObject<'a>);

type TextObject<'a> = <JsonTextNode<'a> as Node<'a, JsonText>>::Object;
type TextArray<'a> = <JsonTextNode<'a> as Node<'a, JsonText>>::Array;

impl Json for MeteredJson {
    type Node<'a> = Metered<JsonTextNode<'a>>;
    type PreparedKey = <JsonText as Json>::PreparedKey;
    type StringBuffer = <JsonText as Json>::StringBuffer;

    const KEYS_PER_LOOKUP: usize = JsonText::KEYS_PER_LOOKUP;
    const MEMBERS_PER_PROPERTY: usize = JsonText::MEMBERS_PER_PROPERTY;
    const SORTED_MEMBERS: bool = JsonText::SORTED_MEMBERS;
    const ACYCLIC: bool = JsonText::ACYCLIC;

    fn prepare_key(key: &str) -> Self::PreparedKey {
        JsonText::prepare_key(key)
    }

    fn with_string_node<T>(buffer: &mut Self::StringBuffer, text: &str, read: impl FnOnce(Self::Node<'_>) -> T) -> T {
        JsonText::with_string_node(buffer, text, |node| read(Metered(node)))
    }
}

impl<'a> Metered<JsonTextNode<'a>> {
    #[inline]
    fn read(&self) -> &JsonTextNode<'a> {
        spend(1);
        &self.0
    }

    /// For an access that reads all of the value's text.
    fn read_all(&self) -> &JsonTextNode<'a> {
        spend(1 + self.text_steps());
        &self.0
    }

    /// Pays for searching this value, if it is a string, with one of the schema's wide patterns.
    pub(crate) fn spend_on_search(&self, place: usize) {
        let Some(text) = self.as_string() else { return };
        TRIALS.with_borrow_mut(|trials| trials.iter_mut().for_each(|trials| trials.charge(place, &text, spend)));
    }

    /// Pays for a violation that holds a copy of this string, which the validator makes twice.
    pub(crate) fn spend_on_copy(&self) {
        let bytes = text(&self.0.lazy_value()).len().saturating_mul(2);
        BYTES_LEFT.set(BYTES_LEFT.get().checked_sub(bytes).unwrap_or_else(|| stop()));
    }

    fn text_steps(&self) -> usize {
        text(&self.0.lazy_value()).len() / STEP_BYTES
    }
}

const fn text<'a>(value: &LazyInstance<'a>) -> &'a [u8] {
    match value {
        LazyInstance::Deferred { bytes, .. } => bytes,
        LazyInstance::Ready(_) => &[],
    }
}

impl<'a> Node<'a, MeteredJson> for Metered<JsonTextNode<'a>> {
    type Object = MeteredObject<'a>;
    type Array = MeteredArray<'a>;
    type Number = WrittenNumber<'a>;

    #[inline]
    fn as_object(&self) -> Option<Self::Object> {
        self.read().as_object().map(MeteredObject)
    }

    #[inline]
    fn as_array(&self) -> Option<Self::Array> {
        self.read().as_array().map(|array| MeteredArray(array, self.0))
    }

    #[inline]
    fn as_string(&self) -> Option<Cow<'a, str>> {
        self.read().as_string().inspect(|text| {
            // Its escapes were decoded again.
            spend(if matches!(text, Cow::Owned(_)) { self.text_steps() } else { 0 });
            spend(text.len() / STEP_BYTES);
        })
    }

    #[inline]
    fn as_number(&self) -> Option<Self::Number> {
        let (value, text) = (self.read().as_number()?, text(&self.0.lazy_value()));
        spend(text.len() / STEP_BYTES);
        Some(WrittenNumber { value, text })
    }

    #[inline]
    fn as_boolean(&self) -> Option<bool> {
        self.read().as_boolean()
    }

    #[inline]
    fn is_null(&self) -> bool {
        self.read().is_null()
    }

    #[inline]
    fn is_number(&self) -> bool {
        self.read().is_number()
    }

    #[inline]
    fn is_string(&self) -> bool {
        self.read().is_string()
    }

    #[inline]
    fn json_type(&self) -> JsonType {
        self.read().json_type()
    }

    #[inline]
    fn string_length(&self) -> Option<u64> {
        let steps = |length: u64| self.text_steps().max(usize::try_from(length).unwrap_or(usize::MAX) / STEP_BYTES);
        self.read().string_length().inspect(|length| spend(steps(*length)))
    }

    #[inline]
    fn equals_value(&self, expected: &Value) -> bool {
        // An array or object is compared with a scalar without being read.
        let is_read = self.0.is_string() || self.0.is_number() || expected.is_array() || expected.is_object();
        if is_read { self.read_all() } else { self.read() }.equals_value(expected)
    }

    fn to_value(&self) -> Cow<'a, Value> {
        self.read_all().to_value()
    }

    /// The validator calls this once for each violation.
    fn lazy_value(&self) -> LazyInstance<'a> {
        let (value, (fixed, factor)) = (self.read().lazy_value(), VIOLATION_COST.get());
        let bytes = text(&value).len().saturating_mul(factor).saturating_add(fixed);
        BYTES_LEFT.set(BYTES_LEFT.get().checked_sub(bytes).unwrap_or_else(|| stop()));
        value
    }

    #[inline]
    fn identity(&self) -> Option<NodeIdentity> {
        self.read().identity()
    }

    #[inline]
    fn container_identity(&self) -> Option<NodeIdentity> {
        self.read().container_identity()
    }
}

impl<'a> Object<'a, MeteredJson> for MeteredObject<'a> {
    type Node = Metered<JsonTextNode<'a>>;
    type MemberName = Cow<'a, str>;
    type MembersIter = MeteredMembers<'a>;

    #[inline]
    fn len(&self) -> usize {
        self.0.len()
    }

    #[inline]
    fn get(&self, key: &<JsonText as Json>::PreparedKey) -> Option<Self::Node> {
        // A lookup compares the key with the names, which mostly differ in their length.
        spend(1 + self.0.len() / 4);
        self.0.get(key).map(Metered)
    }

    #[inline]
    fn members(&self) -> Self::MembersIter {
        MeteredMembers(self.0.members())
    }
}

impl<'a> Iterator for MeteredMembers<'a> {
    type Item = (Cow<'a, str>, Metered<JsonTextNode<'a>>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let (name, value) = self.0.next()?;
        spend_on_name(&name);
        Some((name, Metered(value)))
    }
}

impl<'a> Array<'a, MeteredJson> for MeteredArray<'a> {
    type Node = Metered<JsonTextNode<'a>>;
    type ElementsIter = Metered<<TextArray<'a> as Array<'a, JsonText>>::ElementsIter>;

    #[inline]
    fn len(&self) -> usize {
        self.0.len()
    }

    #[inline]
    fn elements(&self) -> Self::ElementsIter {
        Metered(self.0.elements())
    }

    fn is_unique(&self) -> bool {
        Metered(self.1).read_all();
        spend(self.0.len());
        if self.0.len() <= PAIRWISE_ITEMS_MAX || self.0.elements().all(|item| item.is_string()) {
            return self.0.is_unique();
        }
        unique::are_distinct(self.0.elements(), spend)
    }
}

impl<I: Iterator> Iterator for Metered<I> {
    type Item = Metered<I::Item>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        spend(1);
        self.0.next().map(Metered)
    }
}
