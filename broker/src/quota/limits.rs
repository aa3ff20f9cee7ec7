//! Resolves the quota for a user and client ID. The most specific one applies.

use std::collections::HashMap;

use ottla_quorum::image::SecurityImage;
use ottla_wire::Str;

use super::{QuotaEntityKey, QuotaKind};

/// The user or client ID that a quota is configured for.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum EntityName {
    /// Applies to every name without a quota of its own.
    Default,
    Named(Str),
}

type Key = (Option<EntityName>, Option<EntityName>);

/// Limits by user and client id.
#[derive(Debug, Default)]
pub(super) struct ClientQuotaLimits(HashMap<QuotaKind, HashMap<Key, f64>>);

impl ClientQuotaLimits {
    /// The limits for users and clients in the image.
    pub(super) fn from_image(image: &SecurityImage) -> Self {
        let mut limits = Self::default();
        for (entity, values) in &image.quotas {
            let entity_name = |kind: &str| {
                let (_, name) = entity.iter().find(|(entity_type, _)| &**entity_type == kind)?;
                Some(name.clone().map_or(EntityName::Default, EntityName::Named))
            };
            let key = (entity_name("user"), entity_name("client-id"));
            for kind in QuotaKind::ALL {
                if let Some(value) = values.get(kind.key()).filter(|value| value.is_finite()) {
                    limits.0.entry(kind).or_default().insert(key.clone(), *value);
                }
            }
        }
        limits
    }

    /// Whether any quota of this kind is configured.
    pub(super) fn any(&self, kind: QuotaKind) -> bool {
        self.0.contains_key(&kind)
    }

    /// The limit that applies to a client, and the entity that its usage is charged to.
    pub(super) fn find(&self, kind: QuotaKind, user: &Str, client: &str) -> Option<(QuotaEntityKey, f64)> {
        let limits = self.0.get(&kind)?;

        let client = Str::from(client);
        let user_named = Some(EntityName::Named(user.clone()));
        let client_named = Some(EntityName::Named(client.clone()));
        let default = Some(EntityName::Default);
        let order = [
            (&user_named, &client_named),
            (&user_named, &default),
            (&user_named, &None),
            (&default, &client_named),
            (&default, &default),
            (&default, &None),
            (&None, &client_named),
            (&None, &default),
        ];

        let (key, limit) = order.into_iter().find_map(|(user, client)| {
            let key = (user.clone(), client.clone());
            limits.get(&key).map(|limit| (key, *limit))
        })?;
        let entity = QuotaEntityKey { user: key.0.map(|_| user.clone()), client: key.1.map(|_| client) };
        Some((entity, limit))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_most_specific_quota_applies_and_determines_the_entity() {
        let mut image = SecurityImage::default();
        let mut set = |entity: &[(&'static str, Option<&'static str>)], rate: f64| {
            let entity =
                entity.iter().map(|(kind, name)| (Str::from(*kind), name.map(Str::from))).collect::<Vec<_>>();
            image.quotas.insert(entity, BTreeMap::from([(Str::from("producer_byte_rate"), rate)]));
        };
        set(&[("client-id", None)], 1.0);
        set(&[("client-id", Some("c"))], 2.0);
        set(&[("user", None)], 3.0);
        set(&[("client-id", Some("d")), ("user", None)], 4.0);
        set(&[("user", Some("u"))], 5.0);
        set(&[("client-id", Some("c")), ("user", Some("u"))], 6.0);

        let limits = ClientQuotaLimits::from_image(&image);
        let find = |user: &'static str, client: &str| {
            let (charged, limit) = limits.find(QuotaKind::Produce, &Str::from(user), client).unwrap();
            (limit, charged.user.is_some(), charged.client.is_some())
        };
        assert_eq!(find("u", "c"), (6.0, true, true));
        assert_eq!(find("u", "x"), (5.0, true, false));
        assert_eq!(find("v", "d"), (4.0, true, true));
        assert_eq!(find("v", "c"), (3.0, true, false), "the user default overrides a client ID");

        image.quotas.retain(|entity, _| entity.len() == 1 && &*entity[0].0 == "client-id");
        let limits = ClientQuotaLimits::from_image(&image);
        let find = |client: &str| limits.find(QuotaKind::Produce, &Str::from("v"), client).unwrap().1;
        assert_eq!((find("c"), find("x")), (2.0, 1.0));
        assert!(limits.find(QuotaKind::Fetch, &Str::from("v"), "c").is_none());
    }
}
