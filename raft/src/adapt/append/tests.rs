//! Tests of the append stream's requests and results, with hand-made responses.

use super::*;
use crate::{
    codec::form::LogIdForm,
    types::{LeaderId, LogEntry, Vote},
};
use futures::FutureExt;
use openraft::EntryPayload;
use std::collections::BTreeSet;

fn id(index: u64) -> LogId {
    LogId::new(LeaderId { term: 1, node_id: 1 }, index)
}

/// A request with the entries after `previous`, from a leader whose commit index is `committed`.
fn request(previous: u64, committed: u64, entries: u64) -> AppendEntriesRequest<TypeConfig> {
    let entries =
        (1..=entries).map(|place| LogEntry { log_id: id(previous + place), payload: EntryPayload::Blank }).collect();
    AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: Some(id(previous)),
        leader_commit: Some(id(committed)),
        entries,
    }
}

fn answer(index: u64) -> Result<Message, Status> {
    let form = AppendedForm::Matched(Some(LogIdForm { term: 1, node: 1, index }));
    Ok(Message { body: codec::encode(&form).unwrap() })
}

/// Runs a stream with these requests and responses. Returns the number of requests sent, the matched indexes that
/// openraft receives, and the error that ended the stream, if any.
fn run(
    requests: Vec<AppendEntriesRequest<TypeConfig>>,
    answers: Vec<Result<Message, Status>>,
) -> (usize, Vec<u64>, Option<StreamFailure>) {
    let (appends, messages) = Appends::new(stream::iter(requests), Duration::from_secs(60), 2, Followers::default());
    let sent = messages.count().now_or_never().unwrap();
    let results: Vec<_> = appends.results(stream::iter(answers), |end| end).collect().now_or_never().unwrap();
    let (mut matched, mut end) = (vec![], None);
    for result in results {
        match result {
            Ok(result) => matched.push(result.unwrap().unwrap().index()),
            Err(reason) => end = Some(reason),
        }
    }
    (sent, matched, end)
}

#[tokio::test]
async fn a_stream_with_all_responses_ends_without_an_error() {
    let (sent, matched, end) = run(vec![request(4, 4, 2), request(6, 6, 0)], vec![answer(6), answer(6)]);
    assert_eq!((sent, matched), (2, vec![6, 6]));
    assert!(end.is_none(), "{end:?}");
}

#[tokio::test]
async fn a_stopped_stream_ends_although_the_peer_keeps_it_open() {
    let requests = stream::iter([request(4, 4, 2)]);
    let (appends, messages) = Appends::new(requests, Duration::from_millis(1), 2, Followers::default());
    assert_eq!(messages.count().await, 1);
    let results = appends.results(stream::iter([answer(6)]).chain(stream::pending()), |end| end).collect::<Vec<_>>();
    let results = tokio::time::timeout(Duration::from_secs(30), results).await.unwrap();
    assert!(matches!(results[..], [Ok(Ok(_))]), "{results:?}");
}

#[tokio::test]
async fn a_stream_that_ends_before_the_last_response_is_an_error() {
    let (sent, matched, end) = run(vec![request(4, 4, 2), request(6, 6, 1), request(7, 7, 1)], vec![answer(6)]);
    assert_eq!((sent, matched), (3, vec![6]));
    assert!(matches!(end, Some(StreamFailure::Unanswered(2))), "{end:?}");
}

#[tokio::test]
async fn commit_only_requests_do_not_end_the_stream() {
    // All entries have been sent and the commit index advances. Then, twice, a commit is announced before its entry has
    // been read.
    let mut requests: Vec<_> = (0..50).map(|committed| request(50, committed, 0)).collect();
    requests.extend([
        request(50, 51, 0),
        request(50, 51, 1),
        request(51, 52, 0),
        request(51, 53, 0),
        request(51, 53, 2),
    ]);
    let answers = requests.iter().map(|request| answer(request.prev_log_id.unwrap().index())).collect();
    let count = requests.len();
    let (sent, matched, end) = run(requests, answers);
    assert_eq!((sent, matched.len()), (count, count));
    assert!(end.is_none(), "{end:?}");
}

#[tokio::test]
async fn closing_the_response_stream_cancels_requests() {
    let held = Arc::new(());
    let counted = Arc::clone(&held);
    let requests = stream::iter((1..9).map(move |index| {
        let _ = &counted;
        request(index, index, 1)
    }));
    let (appends, mut messages) = Appends::new(requests, Duration::from_secs(60), 2, Followers::default());
    assert!(messages.next().now_or_never().flatten().is_some());
    let results = appends.results(stream::pending(), |end| end);
    assert_eq!(Arc::strong_count(&held), 2);
    drop(results);
    // The connection still holds the request body.
    assert_eq!(Arc::strong_count(&held), 1, "the requests are still there");
    assert!(messages.next().now_or_never().unwrap().is_none());
}

/// On a slow link a large entry must arrive at the first attempt, because a retry would take just as long.
#[tokio::test]
async fn a_peer_that_may_still_be_receiving_does_not_time_out() {
    const STALL: Duration = Duration::from_millis(10);
    for (entries, slow) in [(1, false), (100_000, true)] {
        let (appends, messages) = Appends::new(stream::iter([request(4, 4, entries)]), STALL, 2, Followers::default());
        assert_eq!(messages.count().now_or_never(), Some(1));
        let received = async {
            // Much longer than the timeout for a small request.
            tokio::time::sleep(if slow { STALL * 20 } else { Duration::from_secs(600) }).await;
            answer(4 + entries)
        };
        let mut results = Box::pin(appends.results(Box::pin(stream::once(received)), |end| end));
        match results.next().await {
            Some(Ok(_)) => assert!(slow),
            Some(Err(StreamFailure::Silent)) => assert!(!slow, "it was given up"),
            other => panic!("{:?}", other.map(|result| result.map(drop))),
        }
    }
}

/// openraft does not validate the log ids in a response, and learners are not trusted.
#[tokio::test]
async fn a_response_that_does_not_fit_its_request_ends_the_stream() {
    let at = |term, index| LogIdForm { term, node: 1, index };
    let first = || AppendEntriesRequest { prev_log_id: None, ..request(0, 0, 0) };
    let cases = [
        (Some(request(4, 4, 2)), AppendedForm::Matched(Some(at(1, 6))), true),
        (Some(request(4, 4, 2)), AppendedForm::Conflict(at(1, 4)), true),
        (Some(first()), AppendedForm::Matched(None), true),
        (Some(request(4, 4, 2)), AppendedForm::Matched(Some(at(1, 7))), false),
        (Some(request(4, 4, 2)), AppendedForm::Matched(Some(at(0, 6))), false),
        (Some(request(4, 4, 2)), AppendedForm::Matched(None), false),
        (Some(request(4, 4, 2)), AppendedForm::Conflict(at(1, 0)), false),
        (Some(first()), AppendedForm::Conflict(at(1, 0)), false),
        (None, AppendedForm::Matched(Some(at(1, 6))), false),
    ];
    for (case, (request, form, fits)) in cases.into_iter().enumerate() {
        let (appends, messages) = Appends::new(stream::iter(request), Duration::from_secs(60), 2, Followers::default());
        assert!(messages.count().await <= 1);
        let answer: Result<Message, Status> = Ok(Message { body: codec::encode(&form).unwrap() });
        let results: Vec<_> = appends.results(stream::iter([answer]), |end| end).collect().await;
        assert_eq!(results.len(), 1, "case {case}");
        assert_eq!(results[0].is_ok(), fits, "case {case}");
    }
}

#[tokio::test]
async fn call_failures_and_undecodable_responses_are_reported() {
    let (_, _, end) = run(vec![request(4, 4, 1)], vec![Err(Status::unavailable("gone"))]);
    assert!(matches!(end, Some(StreamFailure::Failed(_))), "{end:?}");
    let (_, _, end) = run(vec![request(4, 4, 1)], vec![Ok(Message { body: bytes::Bytes::from_static(b"?") })]);
    assert!(matches!(end, Some(StreamFailure::Garbled(_))), "{end:?}");
}

/// A response to an earlier request must not confirm that the leader still leads.
#[tokio::test]
async fn a_response_confirms_its_own_request_and_no_later_one() {
    let followers = Followers::default();
    let requests = stream::iter([request(4, 4, 2), request(6, 6, 0), request(6, 6, 0)]);
    let (appends, mut messages) = Appends::new(requests, Duration::from_secs(60), 2, followers.clone());
    let voters = [BTreeSet::from([1, 2, 3])];
    let is_led = |since| followers.confirm(1, &voters, since).now_or_never().is_some();
    let mut send = || assert!(messages.next().now_or_never().flatten().is_some());
    let began = Instant::now();
    send();
    tokio::time::sleep(Duration::from_millis(2)).await;
    let asked = Instant::now();
    send();
    send();
    let higher = AppendedForm::HigherVote((&Vote::new_committed(2, 3)).into());
    let higher = Ok(Message { body: codec::encode(&higher).unwrap() });
    let mut results = Box::pin(appends.results(stream::iter([answer(6), higher, answer(6)]), |end| end));
    assert!(!is_led(began));
    results.next().await;
    assert!(is_led(began) && !is_led(asked), "it was answered before that was asked");
    results.next().await;
    assert!(!is_led(asked), "it follows another");
    results.next().await;
    assert!(is_led(asked));
}
