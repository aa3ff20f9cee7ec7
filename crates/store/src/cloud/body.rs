//! A request body that reports how much of it the connection has taken.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use object_store::client::{HttpError, HttpRequestBody};

use super::progress::{CURRENT_REQUEST, MIN_PROGRESS_BYTES, RequestProgress};

/// Hands out small frames, because the connection asks for the next one only when its buffer has room.
pub(super) struct TrackedBody {
    inner: HttpRequestBody,
    /// The rest of the last frame of `inner`.
    pending: Bytes,
    length: usize,
    sent: usize,
    progress: Option<Arc<RequestProgress>>,
}

impl TrackedBody {
    /// Reports to the request that the calling task is running.
    pub(super) fn new(inner: HttpRequestBody) -> Self {
        let progress = CURRENT_REQUEST.try_with(Arc::clone).ok();
        Self { length: inner.content_length(), inner, pending: Bytes::new(), sent: 0, progress }
    }
}

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        let body = self.get_mut();
        while body.pending.is_empty() {
            match ready!(Pin::new(&mut body.inner).poll_frame(context)) {
                Some(Ok(frame)) => body.pending = frame.into_data().unwrap_or_default(),
                end => return Poll::Ready(end),
            }
        }

        let data = body.pending.split_to(body.pending.len().min(MIN_PROGRESS_BYTES));
        if let Some(progress) = &body.progress {
            progress.advanced(body.sent, body.sent + data.len());
        }
        body.sent += data.len();
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.pending.is_empty() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.length.saturating_sub(self.sent) as u64)
    }
}
