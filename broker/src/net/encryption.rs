//! Connection setup: detects TLS, performs the handshake, and maps the client certificate to a principal.

use std::io;
use std::time::Duration;

use ottla_client::admin::MissingSecurity;
use ottla_security::{AuthMethod, Authentication, Enforcement, Handshake, RevocationWatch};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use super::read_ahead::ReadAhead;
use super::stream::Stream;
use super::{ConnectionContext, MemoryBudget};

/// A JVM that starts with a tenth of a CPU needs half of this time.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// The first byte of a TLS handshake record. A plaintext request starts with its length, which is never this
/// large.
const TLS_HANDSHAKE_RECORD: u8 = 0x16;

/// Sets up a connection according to the listener's policy. Returns `None` if the client disconnects or times
/// out before its first byte. In permissive mode, that timeout is `max_idle`.
///
/// # Errors
/// The client uses plaintext where TLS is required, the handshake times out, or the client's certificate is
/// untrusted or maps to no principal.
pub(super) async fn accept(
    socket: TcpStream,
    client: &mut ConnectionContext,
    max_idle: Duration,
    budget: &MemoryBudget,
) -> io::Result<Option<Stream>> {
    let Some(policy) = client.policy.load_full() else { return Ok(None) };
    client.authentication = policy.sasl.clone().map(Authentication::new);
    let Some(handshake) = &policy.tls else { return Ok(Some(Stream::new(socket))) };

    let tls_mode = policy.enforcement(MissingSecurity::Tls);
    let timeout = if tls_mode == Enforcement::Permissive { max_idle } else { HANDSHAKE_TIMEOUT };
    let mut first = [0];
    let Ok(Ok(1)) = tokio::time::timeout(timeout, socket.peek(&mut first)).await else { return Ok(None) };

    match first {
        // Boxed, so that plaintext connections do not pay for the size of the handshake future.
        [TLS_HANDSHAKE_RECORD] => {
            client.authentication.take_if(|_| policy.tls_skips_sasl);
            Box::pin(perform_handshake(handshake, ReadAhead::new(socket, budget.clone()), client))
                .await
                .map(Some)
        }
        _ if tls_mode == Enforcement::Enforced => {
            Err(io::Error::other("the client used plaintext on a listener that requires TLS"))
        }
        _ => Ok(Some(Stream::new(socket))),
    }
}

async fn perform_handshake(
    handshake: &Handshake,
    socket: ReadAhead,
    client: &mut ConnectionContext,
) -> io::Result<Stream> {
    let settings = handshake.settings().ok_or_else(|| {
        io::Error::other("the listener has no valid certificate; check its keystore or certificate files")
    })?;
    let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(settings).accept(socket)).await;
    let stream = accepted.map_err(|_| io::Error::other("TLS handshake timed out"))??;
    client.is_encrypted = true;

    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    client.revocation = certificate.and_then(|certificate| handshake.watch_revocation(certificate));
    // A resumed session has the certificate of its first handshake, and skips the verifier.
    if client.revocation.as_ref().is_some_and(RevocationWatch::is_revoked) {
        return Err(io::Error::other("the client's certificate is revoked"));
    }

    // On a SASL listener, the SASL mechanism determines the principal.
    if let (Some(certificate), None) = (certificate, &client.authentication) {
        let no_rule =
            || io::Error::other("no rule in ssl.principal.mapping.rules matches the client certificate");
        client.principal = handshake.principal(certificate).ok_or_else(no_rule)?;
        client.auth_method = AuthMethod::Direct;
    }

    Ok(Stream::encrypted(stream))
}
