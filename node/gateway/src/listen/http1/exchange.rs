//! One request and its response, from the parsed head to the last byte written.

use super::{
    answer::{ResponseRules, ResponseWriter},
    client::{ClientGone, Http1Client, RemainingUpload},
    splice::Splicer,
};
use crate::{
    client::client_body::ClientBody,
    io::{batch, client_socket::ClientTransport},
    pipeline::response::WithheldResponse,
    request::{context::RequestContext, tunnel::Tunnel},
};
use bytes::Bytes;
use http::request::Parts;
use std::{pin::pin, sync::Arc};
use strict_http::http1::{MalformedRequest, ReadRequest};

/// What comes after an exchange.
pub(super) enum ExchangeOutcome {
    /// The next request.
    Answered,
    /// The end of the connection.
    Last,
    /// A WebSocket.
    Upgraded(Box<Tunnel>),
}

/// Handles a request and writes its response.
///
/// # Errors
/// If the client has gone or the response broke off. The connection is then unusable.
pub(super) async fn exchange<S: ClientTransport>(
    client: &mut Http1Client<S>,
    request: Result<ReadRequest, Box<MalformedRequest>>,
) -> Result<ExchangeOutcome, ClientGone> {
    let connection = Arc::clone(&client.connection);
    let (mut parts, body, mut rules, mut rest) = begin(client, request);
    let mut answer = {
        let context = RequestContext::begin(Arc::clone(&connection), None, &mut parts);
        let mut answering = pin!(crate::pipeline::handle(context, &mut parts, body));
        let mut response = client.meanwhile(&mut rest, |_, cx| answering.as_mut().poll(cx)).await?;
        if response.extensions().get::<WithheldResponse>().is_some() {
            return Ok(ExchangeOutcome::Last);
        }

        rest.answer_begins();
        rules.keeps_alive &= !rest.is_unread() && !connection.is_leaving();
        let (date, clock) = (&connection.worker.date, &*connection.worker.shared.clock);
        let lines = response.body_mut().lines.take();
        ResponseWriter::begin(response, &rules, client.out.copied(), |out, has_date| match lines {
            Some(lines) => out.extend_from_slice(&lines),
            None if has_date => {}
            None => date.write(clock, clock.boot_us(), out),
        })
    };
    drop(parts);
    // INVARIANT: taken before the next await. The context refers to the connection, so neither would be freed if the
    // exchange ended with it still there: `a_client_that_leaves_before_the_101_leaves_nothing_open`.
    let upgraded = connection.upgraded.lock().take();
    client.close_would_hide_truncation = rules.is_http_1_0;
    answer.prepare(&mut client.out).await;
    // The request may have ended by now. The connection must not look idle before its response is sent.
    connection.write_waits(true);
    batch::join().await;
    if answer.is_last && answer.is_buffered() && !rest.is_arriving() && upgraded.is_none() {
        // The shutdown follows the write, so the response and the FIN share a segment.
        client.wire.socket().hold_back(true);
    }
    let mut splicer = Splicer::new();
    let sending = client.meanwhile(&mut rest, |Http1Client { out, wire, .. }, cx| {
        answer.poll_send(out, wire, cx, |body, left, out, wire, cx| splicer.pass(body, left, out, wire, cx))
    });
    sending.await??;
    client.close_would_hide_truncation = false;

    if let Some((context, agreed)) = upgraded {
        return Ok(ExchangeOutcome::Upgraded(Box::new(Tunnel::new(context, agreed))));
    }
    client.finish_body(&mut rest).await?;
    client.is_unread = rest.is_unread();
    Ok(if answer.is_last || client.is_unread { ExchangeOutcome::Last } else { ExchangeOutcome::Answered })
}

/// Splits a request into its head, its body, the rules for its response, and the part still to be received. A malformed
/// request is handled too, so that it is rejected, logged and counted like any other.
#[inline]
fn begin<S: ClientTransport>(
    client: &mut Http1Client<S>,
    request: Result<ReadRequest, Box<MalformedRequest>>,
) -> (Parts, ClientBody, ResponseRules, RemainingUpload) {
    match request {
        Ok(ReadRequest { head, body, keeps_alive, expects_continue, takes_trailers }) => {
            let rules = ResponseRules::new(&head, keeps_alive, takes_trailers);
            let (body, mut rest) = client.body(body, expects_continue);
            if !keeps_alive {
                client.defer_watch(&mut rest);
            }
            (head.into_parts().0, body, rules, rest)
        }
        Err(malformed) => {
            client.connection.uploads.refuse(malformed.fault);
            let rules = ResponseRules::new(&malformed.head, false, false);
            (malformed.head.into_parts().0, ClientBody::Whole(Bytes::new()), rules, RemainingUpload::Unread)
        }
    }
}
