//! Downloads one file, with retries.

use std::error::Error;
use std::fs::File;
use std::io::{self, Write as _};
use std::iter::successors;
use std::path::Path;

use reqwest::{Client, StatusCode, Url};
use tokio::time::{sleep, timeout};

use crate::checksum::{Algorithm, Hasher};
use crate::error::Problem;
use crate::limits::Limits;

const RETRIES: u32 = 3;

pub(crate) struct Fetcher {
    pub(crate) client: Client,
    pub(crate) limits: Limits,
}

pub(crate) struct Download {
    pub(crate) checksum: String,
    first_bytes: Vec<u8>,
}

impl Download {
    pub(crate) fn is_zip(&self) -> bool {
        self.first_bytes == b"PK"
    }

    pub(crate) fn is_gzip(&self) -> bool {
        self.first_bytes == [0x1f, 0x8b]
    }
}

impl Fetcher {
    /// Streams the file to `path`. Without a path, it only computes the checksum.
    pub(crate) async fn fetch(
        &self,
        url: &Url,
        algorithm: Algorithm,
        path: Option<&Path>,
    ) -> Result<Download, Problem> {
        let attempts = async {
            for retry in 0..RETRIES {
                match self.fetch_once(url, algorithm, path).await {
                    Err(problem) if is_transient(&problem) => {
                        sleep(self.limits.retry_delay * (1 << retry)).await;
                    }
                    outcome => return outcome,
                }
            }
            self.fetch_once(url, algorithm, path).await
        };

        let limit = self.limits.download_timeout;
        timeout(limit, attempts).await.map_err(|_| Problem::Timeout(limit))?
    }

    async fn fetch_once(
        &self,
        url: &Url,
        algorithm: Algorithm,
        path: Option<&Path>,
    ) -> Result<Download, Problem> {
        let mut response = self.client.get(url.clone()).send().await.map_err(classify)?;
        if response.status() != StatusCode::OK {
            return Err(Problem::Status(response.status()));
        }

        let mut file = path.map(File::create).transpose()?;
        let mut hasher = Hasher::new(algorithm);
        let mut first_bytes = Vec::new();
        let mut size = 0;
        while let Some(chunk) = response.chunk().await.map_err(classify)? {
            size += chunk.len() as u64;
            if size > self.limits.download_bytes {
                return Err(Problem::DownloadTooLarge(self.limits.download_bytes));
            }

            first_bytes.extend(chunk.iter().take(2 - first_bytes.len()));
            hasher.update(&chunk);
            if let Some(file) = &mut file {
                file.write_all(&chunk)?;
            }
        }
        Ok(Download { checksum: hasher.finish(), first_bytes })
    }
}

fn is_transient(problem: &Problem) -> bool {
    match problem {
        Problem::Transport(_) => true,
        Problem::Status(StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS) => true,
        Problem::Status(status) => status.is_server_error(),
        _ => false,
    }
}

fn classify(error: reqwest::Error) -> Problem {
    let causes = Vec::from_iter(successors(Some(&error as &(dyn Error + 'static)), |error| cause(*error)));
    if let Some(tls) = causes.iter().find_map(|cause| cause.downcast_ref::<rustls::Error>()) {
        return Problem::Tls(tls.clone());
    }

    // The library's own messages contain the whole URL.
    let causes = causes.iter().filter(|cause| !cause.is::<reqwest::Error>());
    let mut messages = Vec::from_iter(causes.map(ToString::to_string));
    messages.retain(|message| !message.starts_with("client error"));
    messages.dedup();

    if error.is_redirect() || error.is_builder() {
        Problem::Redirect(messages.join(": "))
    } else {
        Problem::Transport(messages.join(": "))
    }
}

/// `io::Error::source` skips the error that it wraps.
fn cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(wrapped) => Some(wrapped),
        None => error.source(),
    }
}
