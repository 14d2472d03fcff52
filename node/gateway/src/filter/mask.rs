//! Filters a response on its way to the client by the route's masks that apply to the caller. A response that cannot be
//! parsed is stopped: where a mask applies, nothing passes uninspected.

use super::{FilterContext, context::TranslatedForm};
use crate::{
    forward::upstream_body::ContentError,
    io::{
        held::HeldBytes,
        secret::{SecretSource, one_line},
    },
    message::{
        self, BodyTransform,
        charset::{self, Utf8Converter},
        form, media,
    },
    request::filtered_body::FilteredBody,
};
use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use machine::Registry;
use masking::{HASH_KEY_BYTES_MIN, HELD_BYTES_MAX, MaskRules, Masker};
use reasons::Reason;
use resources::{compile::Compiled, document::BodyForm};
use std::sync::Arc;
use zeroize::Zeroizing;

/// Maximum bytes of an event or a searched string on an MCP route. A tool returns an image as one string in one event.
const TOOL_RESULT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Loads the keys of all hash masks. May read files.
pub(crate) fn find_mask_keys(compiled: &Compiled, registry: &Registry, source: &dyn SecretSource) {
    for (route, rules) in compiled.features.masked().filter_map(|route| Some((route, route.masks.as_ref()?))) {
        for (rule, reference) in route.mask_keys() {
            let found = source.value(registry, reference).and_then(|secret| {
                let key = one_line(&secret)?;
                let is_long = key.len() >= HASH_KEY_BYTES_MIN;
                is_long.then(|| Zeroizing::new(key.to_vec())).ok_or_else(|| {
                    format!(
                        "it is too short: the minimum is {HASH_KEY_BYTES_MIN} bytes; \
                         create one with `openssl rand -hex 32`"
                    )
                })
            });
            let is_news = rules.set_key(rule, found.as_ref().ok().map(|key| key.as_slice()));
            if let (true, Err(reason)) = (is_news, found) {
                let route = &route.name;
                tracing::error!(
                    %route,
                    %reference,
                    %reason,
                    "cannot load the hash key of a mask: its values are replaced by *** instead of hashed"
                );
            }
        }
    }
}

/// Masks the headers and the body of a response.
///
/// # Errors
/// If the body cannot be parsed. A response whose status is news by itself keeps it instead, and loses its body.
pub(super) fn change(
    cx: &mut FilterContext<'_>,
    rules: &Arc<MaskRules>,
    response: &mut Response<FilteredBody>,
) -> Result<(), Reason> {
    if cx.masks().bodies != 0 && mask_body(cx, rules, response).is_none() {
        let reason = ContentError::Unmaskable.reason();
        // A client that gets 502 for a write that succeeded sends it again.
        if response.status().is_success() && !matches!(response.status(), StatusCode::CREATED | StatusCode::ACCEPTED) {
            return Err(reason);
        }
        cx.log_reason(reason);
        message::drop_body(response);
    }
    cx.masks().cover_headers(cx.route, response.headers_mut());
    Ok(())
}

/// Adds the transforms that mask a body. `None` if the head shows that they could not read it.
fn mask_body(cx: &FilterContext<'_>, rules: &Arc<MaskRules>, response: &mut Response<FilteredBody>) -> Option<()> {
    cx.decode(response).ok()?;
    message::remove_body_headers(response.headers_mut());
    response.headers_mut().remove(header::ETAG);
    response.headers_mut().remove(header::TRAILER);
    if response.body().is_end_stream() {
        return Some(());
    }
    if response.status() == StatusCode::PARTIAL_CONTENT {
        return None;
    }
    if response.extensions().get::<TranslatedForm>().is_some() {
        let masker = rules.masker(cx.masks().bodies, media::JSON)?;
        response.body_mut().pipe(FormMasker { masker, form: Vec::new(), held: cx.held(), bytes_max: cx.bytes_max() });
        return Some(());
    }
    let media = response.headers().get(header::CONTENT_TYPE)?.to_str().ok()?;
    let mut masker = rules.masker(cx.masks().bodies, media)?;
    let declared = charset::declared(response.headers())?;
    if declared != encoding_rs::UTF_8 {
        let kept = media.split(';').filter(|part| !part.trim().to_ascii_lowercase().starts_with("charset"));
        let media = HeaderValue::try_from(kept.chain([" charset=utf-8"]).collect::<Vec<_>>().join(";")).ok()?;
        response.headers_mut().insert(header::CONTENT_TYPE, media);
        response.body_mut().pipe(Utf8Converter::new(declared));
    }
    if cx.route.mcp().is_some() {
        masker.set_bytes_max(TOOL_RESULT_BYTES_MAX);
        masker.expect_tool_results();
        if cx.may_list_tools() {
            // A tool's schema has the names of the fields in its results. Clients reject a list with a masked schema.
            masker.spare(&["result", "tools"]);
        }
        response.body_mut().pipe(BudgetedMasker { masker, held: cx.held() });
    } else {
        response.body_mut().pipe(masker);
    }
    Some(())
}

impl BodyTransform for Masker {
    fn push(&mut self, data: Bytes, is_last: bool) -> Result<Bytes, ContentError> {
        let mut out = Vec::new();
        let pushed = Masker::push(self, &data, &mut out);
        if let Err(error) = pushed.and_then(|()| if is_last { self.finish(&mut out) } else { Ok(()) }) {
            tracing::warn!(%error, "a response cannot be masked and is aborted");
            return Err(ContentError::Unmaskable);
        }
        Ok(out.into())
    }
}

/// Counts what a masker buffers beyond the usual maximum against the node's budget.
struct BudgetedMasker {
    masker: Masker,
    held: HeldBytes,
}

impl BodyTransform for BudgetedMasker {
    fn push(&mut self, data: Bytes, is_last: bool) -> Result<Bytes, ContentError> {
        let out = BodyTransform::push(&mut self.masker, data, is_last)?;
        let excess = self.masker.held_bytes().saturating_sub(HELD_BYTES_MAX);
        if excess == 0 {
            self.held.release();
        }
        self.held.grow_to(excess).then_some(out).ok_or(ContentError::NoRoom)
    }
}

/// Masks a form that the gateway has written, by way of its JSON. Translation has bounded its size.
struct FormMasker {
    masker: Masker,
    form: Vec<u8>,
    held: HeldBytes,
    bytes_max: u64,
}

impl BodyTransform for FormMasker {
    fn push(&mut self, data: Bytes, is_last: bool) -> Result<Bytes, ContentError> {
        if !self.held.grow(data.len()) {
            return Err(ContentError::NoRoom);
        }
        self.form.extend_from_slice(&data);
        if !is_last {
            return Ok(Bytes::new());
        }
        let convert = |text: &[u8], to| form::convert(text, to, self.bytes_max).map_err(|_| ContentError::Unmaskable);
        let masked = BodyTransform::push(&mut self.masker, convert(&self.form, BodyForm::Json)?.into(), true)?;
        Ok(convert(&masked, BodyForm::Form)?.into())
    }
}
