//! Pages of a listing on servers that differ in their support for a start key.

use super::mock::{Mock, Reply, Request};
use super::*;

const OBJECTS: usize = 5000;

fn key(number: usize) -> String {
    format!("d/{number:05}")
}

/// Responds as S3 or as Azure, whose start key is inclusive.
fn respond(request: &Request, keys: &[String], honors_start: bool) -> Reply {
    let number = |name: &str| request.query.get(name).map(|value| value.parse::<usize>().unwrap());
    let skipped = match (request.query.get("start-after"), request.query.get("startFrom")) {
        (Some(after), _) if honors_start => keys.partition_point(|key| key <= after),
        (_, Some(from)) if honors_start => keys.partition_point(|key| key < from),
        _ => 0,
    };
    let start = number("continuation-token").or(number("marker")).unwrap_or(skipped);
    let end = keys.len().min(start + number("maxresults").unwrap_or(1000));
    let next = if end < keys.len() { end.to_string() } else { String::new() };

    let rows = |row: &str| keys[start..end].iter().map(|key| row.replace("KEY", key)).collect::<String>();
    if request.query.contains_key("list-type") {
        let rows = rows(
            "<Contents><Key>KEY</Key><Size>1</Size>\
             <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
        );
        return Reply::new(
            200,
            format!("<R>{rows}<NextContinuationToken>{next}</NextContinuationToken></R>"),
        );
    }
    let rows = rows(
        "<Blob><Name>KEY</Name><Properties><Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified>\
         <Content-Length>1</Content-Length><Content-Type>a</Content-Type></Properties></Blob>",
    );
    Reply::new(200, format!("<R><Blobs>{rows}</Blobs><NextMarker>{next}</NextMarker></R>"))
}

/// Checks a page from the middle in each cloud, and returns the number of requests.
async fn list_middle(keys: Vec<String>, honors_start: bool) -> usize {
    let mock = Mock::start(move |request| respond(request, &keys, honors_start)).await;
    for store in mock.all_stores() {
        let page = store.list_page("d/", Some(&key(2499)), 1000).await.unwrap();
        assert_eq!(page.next, Some(key(3499)));
        assert_eq!(page.objects[0].modified_ms, Some(1_767_225_600_000));
        assert_eq!(page.into_keys(), (2500..3500).map(key).collect::<Vec<_>>());
    }
    mock.count("GET")
}

#[tokio::test]
async fn a_page_costs_one_request() {
    assert_eq!(list_middle((0..OBJECTS).map(key).collect(), true).await, 3);
}

#[tokio::test]
async fn a_server_may_ignore_the_start_key_or_the_order() {
    assert_eq!(list_middle((0..OBJECTS).map(key).collect(), false).await, 3 * 4);
    assert_eq!(list_middle((0..OBJECTS).rev().map(key).collect(), false).await, 3 * 5);
}

#[tokio::test]
async fn a_bare_404_is_not_a_missing_object() {
    for store in Mock::start(|_| Reply::new(404, "")).await.all_stores() {
        assert_fails(store.stat("key").await, StoreErrorKind::Unavailable, "404");
    }
}
