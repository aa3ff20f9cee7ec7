//! The properties of an HTTP proxy. No environment variable selects one.

use hyper::Uri;

use super::{Properties, Secret, StoreConfigError, invalid, required};

const URL: &str = "storage.proxy.url";
const USERNAME: &str = "storage.proxy.username";
const PASSWORD: &str = "storage.proxy.password";
/// Aiven's property for a SOCKS5 proxy.
const SOCKS_HOST: &str = "storage.proxy.host";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProxyConfig {
    pub(crate) url: Uri,
    pub(crate) login: Option<ProxyLogin>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProxyLogin {
    pub(crate) username: Secret,
    pub(crate) password: Secret,
}

pub(super) fn parse(properties: &mut Properties) -> Result<Option<ProxyConfig>, StoreConfigError> {
    if properties.take(SOCKS_HOST).is_some() {
        return Err(invalid(SOCKS_HOST, format!("is for SOCKS5, which is not supported; set {URL} instead")));
    }

    let login = match (properties.secret(USERNAME)?, properties.secret(PASSWORD)?) {
        (Some(username), Some(password)) => Some(ProxyLogin { username, password }),
        (None, None) => None,
        (None, _) => return Err(required(USERNAME)),
        (_, None) => return Err(required(PASSWORD)),
    };

    match properties.url(URL)?.map(|url| url.parse::<Uri>()) {
        Some(Ok(url)) if url.scheme_str() == Some("http") && url.path() == "/" => {
            Ok(Some(ProxyConfig { url, login }))
        }
        Some(_) => Err(invalid(URL, "must have the form http://HOST:PORT")),
        None if login.is_some() => Err(required(URL)),
        None => Ok(None),
    }
}
