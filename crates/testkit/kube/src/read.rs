//! Answers the requests for an object or for a list, which can have several pages.

use crate::{
    object::{Key, Object},
    rejection::Rejection,
    request::ApiRequest,
    store::Store,
};
use serde_json::json;
use std::sync::Arc;

/// The response to a read.
pub struct Page {
    /// The object, or the list.
    pub json: String,
    /// How many objects a list has. It is 0 for a single object.
    pub listed_objects: usize,
}

/// Where a list continues. All of its pages show the resource version of the first.
struct ContinueToken {
    version: usize,
    last_key: Key,
}

impl ContinueToken {
    fn parse(request: &ApiRequest) -> Option<Self> {
        let (version, rest) = request.parameter("continue").split_once('/')?;
        let (namespace, name) = rest.split_once('/')?;
        Some(Self { version: version.parse().ok()?, last_key: Key::new(&request.key.kind, namespace, name) })
    }

    fn render(&self) -> String {
        format!("{}/{}/{}", self.version, self.last_key.namespace, self.last_key.name)
    }
}

impl Store {
    /// Answers a `GET` that is no watch with the current objects.
    pub fn read(&self, request: &ApiRequest) -> Result<Page, Rejection> {
        let key = &request.key;
        if !key.name.is_empty() {
            return single(request, self.get(key));
        }

        let Some(token) = ContinueToken::parse(request) else {
            return Ok(page(request, self.list(&key.kind, &key.namespace), self.changes.len()));
        };
        let mut remaining = self.list_at(&key.kind, token.version);
        remaining.retain(|object| object.key > token.last_key);
        Ok(page(request, remaining, token.version))
    }

    /// Answers it with the objects of an earlier resource version.
    pub(crate) fn read_at(&self, request: &ApiRequest, version: usize) -> Result<Page, Rejection> {
        let objects = self.list_at(&request.key.kind, version);
        if request.key.name.is_empty() {
            Ok(page(request, objects, version))
        } else {
            single(request, objects.into_iter().find(|object| object.key == request.key))
        }
    }
}

fn single(request: &ApiRequest, object: Option<Arc<Object>>) -> Result<Page, Rejection> {
    let object = object.ok_or_else(|| Rejection::not_found(&request.key))?;
    Ok(Page { json: request.render(&object).into_owned(), listed_objects: 0 })
}

/// The first of the `objects` that the request selects, up to its limit.
fn page(request: &ApiRequest, mut objects: Vec<Arc<Object>>, version: usize) -> Page {
    objects.retain(|object| request.selects(object));

    let mut metadata = json!({"resourceVersion": version.to_string()});
    let limit = request.parameter("limit").parse().unwrap_or(usize::MAX);
    if objects.len() > limit {
        objects.truncate(limit);
        let token = ContinueToken { version, last_key: objects[limit - 1].key.clone() };
        metadata["continue"] = json!(token.render());
    }

    let items = objects.iter().map(|object| request.render(object)).collect::<Vec<_>>().join(",");
    Page { json: format!(r#"{{"metadata":{metadata},"items":[{items}]}}"#), listed_objects: objects.len() }
}
