//! A request is treated alike however HTTP/2 divides it into fields and frames.

use crate::harness::*;
use bytes::Bytes;
use http::Request;
use tokio::net::TcpStream;

#[tokio::test]
async fn split_cookies_are_one_header_for_limits() {
    let upstream = Upstream::echo().await;
    let limit = "limits: { each: { quota: 1/day, per: 'header:Cookie', scope: node } }";
    let text = resources(&upstream.url()).replace("[none]", "[none], limits: [each]") + limit;
    let cluster = Cluster::start(&text).await;
    let mut client = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
    for (lines, status) in [(&["a=1; b=1"][..], 200), (&["a=1", "b=1"], 429), (&["a=1", "b=2"], 200)] {
        let request = lines.iter().fold(Request::get("/open/x"), |request, line| request.header("cookie", *line));
        assert_eq!(client.ask(request.body(full("")).unwrap()).await.status, status, "{lines:?}");
    }
}

#[tokio::test]
async fn a_length_of_zero_is_no_body_although_the_stream_is_open() {
    let upstream = Upstream::echo().await;
    let api = "apis: { any: { openapi: 3.1.0, paths: { /open/x: { get: {} } } } }";
    let text = resources(&upstream.url()).replace("[none]", "[none], validate: { api: any }") + api;
    let cluster = Cluster::start(&text).await;
    let stream = TcpStream::connect(cluster.address()).await.unwrap();
    let (mut client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let request = Request::get("http://api.test/open/x").header("content-length", "0").body(()).unwrap();
    let (response, mut body) = client.send_request(request, false).unwrap();
    let response = soon("a response before the stream's end", response).await.unwrap();
    // The gateway may have closed the stream.
    let _ = body.send_data(Bytes::new(), true);
    assert_eq!(response.status(), 200);
}
