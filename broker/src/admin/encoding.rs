//! Negotiates and applies the compression of an HTTP response (RFC 9110, section 12.5.3).

use std::io::{self, Write as _};

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;

/// Builds a response, with gzip if the request accepts it. Compression must not run on an async task.
pub(super) fn negotiated_response(request: &HeaderMap, content_type: &'static str, body: String) -> Response {
    let headers = [(header::CONTENT_TYPE, content_type), (header::VARY, "Accept-Encoding")];
    if !accepts_gzip(request) {
        return (headers, body).into_response();
    }

    match gzip(body.as_bytes()) {
        Ok(compressed) => (headers, [(header::CONTENT_ENCODING, "gzip")], compressed).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

fn accepts_gzip(request: &HeaderMap) -> bool {
    let values = request.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|entry| {
        let (coding, weight) = entry.split_once(';').unwrap_or((entry, "q=1"));
        let weight = weight.split_once('=').and_then(|(_, number)| number.trim().parse::<f32>().ok());
        coding.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|weight| weight > 0.0)
    })
}

fn gzip(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes)?;
    encoder.finish()
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn gzip_is_used_only_if_it_is_listed_and_not_refused() {
        let accepts = |value: &'static str| {
            let mut request = HeaderMap::new();
            request.insert(header::ACCEPT_ENCODING, HeaderValue::from_static(value));
            accepts_gzip(&request)
        };

        assert_eq!(["gzip", "br, GZIP", "zstd;q=0, gzip ; q=0.5"].map(accepts), [true; 3]);
        assert_eq!(["", "identity", "gzip;q=0", "br, gzip; q=0.000"].map(accepts), [false; 4]);
        assert!(!accepts_gzip(&HeaderMap::new()));
    }
}
