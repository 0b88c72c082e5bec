//! Cuts a range out of a whole object. HTTP allows a server to ignore `Range` (RFC 9110, 14.2), and
//! `object_store` refuses such a response.

use ::http::{
    HeaderMap, HeaderValue, Response, StatusCode,
    header::{CONTENT_LENGTH, CONTENT_RANGE, RANGE},
    response::Parts,
};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Body;
use std::ops::Range;

/// The bytes that a request asks for, in the one form that the repository sends.
pub(crate) fn requested(headers: &HeaderMap) -> Option<Range<u64>> {
    let range = headers.get(RANGE)?.to_str().ok()?.strip_prefix("bytes=")?;
    let (first, last) = range.split_once('-')?;
    Some(first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?)
}

/// Turns the response with a whole object into that of a server which supports ranges. Only the
/// range is held in memory.
pub(crate) async fn cut<B: Body<Data = Bytes> + Unpin>(
    mut head: Parts,
    mut body: B,
    range: Range<u64>,
) -> Result<Response<Bytes>, B::Error> {
    let announced = body.size_hint().exact();
    let mut kept = Vec::new();
    let mut offset = 0;
    // Without an announced length, only the end of the body tells the object's size.
    while (announced.is_none() || offset < range.end)
        && let Some(frame) = body.frame().await
    {
        let Ok(data) = frame?.into_data() else { continue };
        let within =
            |position: u64| position.saturating_sub(offset).min(data.len() as u64) as usize;
        kept.extend_from_slice(&data[within(range.start)..within(range.end)]);
        offset += data.len() as u64;
    }

    head.headers.insert(CONTENT_LENGTH, kept.len().into());
    head.status = StatusCode::RANGE_NOT_SATISFIABLE;
    if !kept.is_empty() {
        let last = range.start + kept.len() as u64 - 1;
        let size = announced.unwrap_or(offset);
        let value = HeaderValue::try_from(format!("bytes {}-{last}/{size}", range.start));
        head.headers.extend(value.map(|value| (CONTENT_RANGE, value)));
        head.status = StatusCode::PARTIAL_CONTENT;
    }
    Ok(Response::from_parts(head, kept.into()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use std::convert::Infallible;

    #[tokio::test]
    async fn range_is_cut_out_of_a_whole_object() {
        for (range, status, content_range, content) in [
            ("bytes=2-6", 206, Some("bytes 2-6/10"), "23456"),
            ("bytes=8-99", 206, Some("bytes 8-9/10"), "89"),
            ("bytes=10-11", 416, None, ""),
        ] {
            let request = HeaderMap::from_iter([(RANGE, HeaderValue::from_static(range))]);
            let frames = ["012", "34", "56789"].map(|text| Frame::data(Bytes::from(text)));
            let body = StreamBody::new(futures::stream::iter(frames.map(Ok::<_, Infallible>)));
            let (head, ()) = Response::new(()).into_parts();

            let response = cut(head, body, requested(&request).unwrap()).await.unwrap();
            let header = response.headers().get(CONTENT_RANGE).map(|own| own.to_str().unwrap());
            assert_eq!((response.status().as_u16(), header), (status, content_range));
            assert_eq!(response.body(), content);
        }
    }
}
