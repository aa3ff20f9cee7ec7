//! An S3 server that discards uploaded records, so that a measurement shows the broker's share of the cost.
//!
//! It checks no signatures and computes no checksums. Objects that a broker reads back stay in memory.

mod bucket;
mod http;
#[cfg(test)]
mod tests;

use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use self::bucket::Bucket;
use self::http::Request;
use super::HISTORY_TOPIC;
use super::endpoint::{BUFFER_BYTES, Endpoint, EndpointState};
use crate::compare::scratch::TlsIdentity;
use crate::load::Priority;

/// Serves HTTPS if there is an `identity`, and otherwise HTTP.
pub(super) fn start(identity: Option<&TlsIdentity>, priority: Priority) -> anyhow::Result<Endpoint> {
    let tls = identity.map(tls_config).transpose()?;
    let bucket = Arc::new(Mutex::new(Bucket::default()));
    Endpoint::listen(priority, move |socket, state| {
        // I/O errors are expected, because brokers are killed with their connections open.
        if let Err(error) = accept(socket, tls.clone(), &bucket, state)
            && !error.is::<io::Error>()
        {
            eprintln!("discarding store: {error:#}");
        }
    })
}

fn tls_config(identity: &TlsIdentity) -> anyhow::Result<Arc<ServerConfig>> {
    let certificate = CertificateDer::from_pem_file(&identity.keystore)?;
    let key = PrivateKeyDer::from_pem_file(&identity.keystore)?;
    let builder = crate::tls::server_builder()?.with_no_client_auth();
    Ok(Arc::new(builder.with_single_cert(vec![certificate], key)?))
}

fn accept(
    socket: TcpStream,
    tls: Option<Arc<ServerConfig>>,
    bucket: &Mutex<Bucket>,
    state: &Mutex<EndpointState>,
) -> anyhow::Result<()> {
    socket.set_nodelay(true)?;
    match tls {
        Some(config) => serve(StreamOwned::new(ServerConnection::new(config)?, socket), bucket, state),
        None => serve(socket, bucket, state),
    }
}

fn serve(
    stream: impl Read + Write,
    bucket: &Mutex<Bucket>,
    state: &Mutex<EndpointState>,
) -> anyhow::Result<()> {
    let mut stream = BufReader::with_capacity(BUFFER_BYTES, stream);
    while let Some(request) = Request::read_head(&mut stream)? {
        let delay = state.lock().delay;
        std::thread::sleep(delay);

        let body = request.read_body(&mut stream, !is_discarded(&request.path))?;
        let response = bucket.lock().handle(&request, body)?;
        {
            let traffic = &mut state.lock().traffic;
            traffic.requests += 1;
            traffic.puts += u64::from(request.method == "PUT");
            traffic.uploaded += request.body_bytes as u64;
            traffic.downloaded += response.body.len() as u64;
        }
        response.write(stream.get_mut())?;
    }
    Ok(())
}

/// Matches the backup's packs, and the tiered segments that no consumer reads.
fn is_discarded(path: &str) -> bool {
    path.contains("/packs/") || (path.ends_with(".log") && !path.contains(&format!("/{HISTORY_TOPIC}-")))
}
