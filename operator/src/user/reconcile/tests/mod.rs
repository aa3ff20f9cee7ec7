//! Complete reconciliations against a mock API server and a mock broker that apply their requests.

use super::*;
use crate::{
    certificates::authority::{DesiredCa, apply_ca_step},
    clock,
    fixtures::{cluster, context, secured_cluster, user},
    user::credentials::{
        client_listeners::ClientListener,
        scram::Mechanism,
        secret::{self, text},
    },
};
use bytes::Bytes;
use http::{Request, Response};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::{Client, client::Body};
use ottla_client::testing::{broker_with_body_handler, framed};
use ottla_quorum::{MetadataRecord, image::SecurityImage};
use ottla_wire::{
    ApiKey, Decoder, ErrorCode, Message, Str, Uuid,
    messages::{
        AlterClientQuotasRequest, AlterClientQuotasResponse, AlterUserScramCredentialsRequest,
        AlterUserScramCredentialsResponse, CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest,
        DeleteAclsResponse, DescribeAclsResponse, DescribeQuorumResponse,
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
        alter_client_quotas_response::EntryData,
        alter_user_scram_credentials_response::AlterUserScramCredentialsResult,
        create_acls_response::AclCreationResult,
        delete_acls_response::DeleteAclsFilterResult,
        describe_acls_response::DescribeAclsResource,
        describe_quorum_response::{PartitionData, TopicData},
        describe_user_scram_credentials_response::{CredentialInfo, DescribeUserScramCredentialsResult},
    },
    records::metadata::{
        AccessControlEntryRecord, ClientQuotaRecord, RegisterBrokerRecord, RemoveAccessControlEntryRecord,
        RemoveUserScramCredentialRecord, UserScramCredentialRecord, client_quota_record,
        register_broker_record::BrokerEndpoint,
    },
};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
};

mod lost_responses;
mod revocations;
mod secret_checks;
mod tombstones;
mod unenforced_acls;

/// The state of the mock API server and broker, and the requests that they received.
struct Fixture {
    context: Context,
    signer: CertificateAuthority,
    cluster: Mutex<KafkaCluster>,
    /// Objects by plural and name.
    objects: Mutex<BTreeMap<(String, String), Value>>,
    image: Mutex<MetadataImage>,
    versions: AtomicU64,
    /// Changes in Kafka and writes to the API server, in order.
    log: Mutex<Vec<String>>,
    events: Mutex<Vec<Value>>,
    has_authorizer: Mutex<bool>,
    /// The next status write is applied, but its response is a timeout.
    loses_status_response: Mutex<bool>,
    /// The SCRAM credential types that listeners of type `sasl` need.
    credentials: Mutex<Vec<AuthenticationType>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap()
}

impl Fixture {
    /// A cluster without users, and the address of its broker.
    async fn new() -> (Arc<Self>, String) {
        let (service, mut handle) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
        let mut key = ottla_pki::generate_key;
        let signer = apply_ca_step(None, &DesiredCa::default(), ("Clients", "demo"), clock::now(), &mut key);
        let fixture = Arc::new(Self {
            signer: signer.unwrap(),
            cluster: Mutex::new(secured_cluster()),
            context: context(Client::new(service, "shop")),
            objects: Mutex::default(),
            image: Mutex::default(),
            versions: AtomicU64::new(1),
            log: Mutex::default(),
            events: Mutex::default(),
            has_authorizer: Mutex::new(true),
            loses_status_response: Mutex::default(),
            credentials: Mutex::default(),
        });

        let server = Arc::clone(&fixture);
        tokio::spawn(async move {
            while let Some((request, respond)) = handle.next_request().await {
                let (parts, body) = request.into_parts();
                let body = serde_json::from_slice(&body.collect_bytes().await.unwrap()).unwrap_or_default();
                assert!(!parts.uri.to_string().contains("resourceVersion=0"), "a stale read");
                let (code, reply) = server.kubernetes(parts.method.as_str(), parts.uri.path(), &body);
                let body = Body::from(serde_json::to_vec(&reply).unwrap());
                respond.send_response(Response::builder().status(code).body(body).unwrap());
            }
        });

        let broker = Arc::clone(&fixture);
        let reply = move |key, version, id, body| Some(broker.kafka(key, version, id, body));
        let (address, _) = broker_with_body_handler(1, Arc::new(reply)).await;

        let (host, port) = address.split_once(':').unwrap();
        let endpoint = BrokerEndpoint {
            name: "REPLICATION".into(),
            host: host.into(),
            port: port.parse().unwrap(),
            ..Default::default()
        };
        let broker = RegisterBrokerRecord { end_points: vec![endpoint], fenced: false, ..Default::default() };
        fixture.commit(broker);
        (fixture, address)
    }

    fn commit(&self, record: impl Into<MetadataRecord>) {
        let mut image = lock(&self.image);
        image.apply(&record.into()).unwrap();
        image.provenance.offset += 1;
    }

    fn log_write(&self, entry: impl Into<String>) {
        lock(&self.log).push(entry.into());
    }

    /// Returns the logged writes, and clears the log.
    fn take_writes(&self) -> Vec<String> {
        std::mem::take(&mut *lock(&self.log))
    }

    fn kubernetes(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let mut parts: Vec<_> = path.split('/').collect();
        let is_status = parts.last() == Some(&"status");
        parts.truncate(parts.len() - usize::from(is_status));
        let [.., plural, name] = parts[..] else { unreachable!() };
        let key = (plural.to_owned(), name.to_owned());
        let mut objects = lock(&self.objects);
        let missing = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "message": "no", "reason": "NotFound", "code": 404});

        if method == "GET" && plural == "shop" {
            let items: Vec<_> =
                objects.iter().filter(|(key, _)| key.0 == name).map(|(_, object)| object).collect();
            return (200, json!({"metadata": {}, "items": items}));
        }
        if method == "GET" {
            return objects.get(&key).map_or((404, missing), |object| (200, object.clone()));
        }
        if name == "events" {
            lock(&self.events).push(body.clone());
            return (201, body.clone());
        }

        self.log_write(format!("{method} {plural} {name}{}", if is_status { " status" } else { "" }));
        if method == "DELETE" {
            return objects.remove(&key).map_or((404, missing), |object| (200, object));
        }

        let version = self.versions.fetch_add(1, Ordering::Relaxed);
        let object =
            objects.entry(key).or_insert_with(|| json!({"metadata": {"uid": format!("uid-{name}")}}));
        match body {
            _ if is_status => object["status"] = body["status"].clone(),
            _ if plural == "secrets" && body["kind"].is_null() => {
                assert_eq!(body["metadata"]["resourceVersion"], object["metadata"]["resourceVersion"]);
                object["data"].as_object_mut().unwrap().extend(body["data"].as_object().unwrap().clone());
            }
            _ if plural != "kafkausers" => {
                let uid = object["metadata"]["uid"].clone();
                *object = body.clone();
                object["metadata"]["uid"] = uid;
            }
            _ => object["metadata"]["finalizers"] = body["metadata"]["finalizers"].clone(),
        }
        object["metadata"]["resourceVersion"] = version.to_string().into();

        if is_status && std::mem::take(&mut *lock(&self.loses_status_response)) {
            let timeout =
                json!({"status": "Failure", "message": "timed out", "reason": "Timeout", "code": 504});
            return (504, timeout);
        }
        (200, object.clone())
    }

    fn kafka(&self, key: ApiKey, version: i16, id: i32, mut body: Decoder) -> Bytes {
        let response = match key {
            ApiKey::CreateAcls => {
                let request = CreateAclsRequest::decode(&mut body, version).unwrap();
                self.log_write(format!("create {} acls", request.creations.len()));
                framed(&self.create_acls(request), key, version, id)
            }
            ApiKey::DeleteAcls => {
                let request = DeleteAclsRequest::decode(&mut body, version).unwrap();
                self.log_write(format!("delete {} acls", request.filters.len()));
                framed(&self.delete_acls(&request), key, version, id)
            }
            ApiKey::AlterUserScramCredentials => {
                let request = AlterUserScramCredentialsRequest::decode(&mut body, version).unwrap();
                let set = request.upsertions.len();
                let removed = request.deletions.len();
                self.log_write(if set > 0 {
                    format!("set {set} passwords")
                } else {
                    format!("remove {removed} passwords")
                });
                framed(&self.alter_passwords(request), key, version, id)
            }
            ApiKey::AlterClientQuotas => {
                let request = AlterClientQuotasRequest::decode(&mut body, version).unwrap();
                self.log_write(format!("alter {} quotas", request.entries.len()));
                framed(&self.alter_quotas(&request), key, version, id)
            }
            ApiKey::DescribeAcls => {
                let resources = vec![DescribeAclsResource::default()];
                framed(&DescribeAclsResponse { resources, ..Default::default() }, key, version, id)
            }
            ApiKey::DescribeUserScramCredentials => {
                let request = DescribeUserScramCredentialsRequest::decode(&mut body, version).unwrap();
                let result = |user: Str| {
                    let credential_infos = vec![CredentialInfo { mechanism: 2, ..Default::default() }];
                    DescribeUserScramCredentialsResult { user, credential_infos, ..Default::default() }
                };
                let results = request.users.into_iter().flatten().map(|user| result(user.name)).collect();
                framed(
                    &DescribeUserScramCredentialsResponse { results, ..Default::default() },
                    key,
                    version,
                    id,
                )
            }
            _ => {
                let high_watermark = lock(&self.image).offset() + 1;
                let partition = PartitionData { high_watermark, ..Default::default() };
                let topic = TopicData { partitions: vec![partition], ..Default::default() };
                framed(
                    &DescribeQuorumResponse { topics: vec![topic], ..Default::default() },
                    key,
                    version,
                    id,
                )
            }
        };

        self.context.metadata.set_image(&key_of_demo(), lock(&self.image).clone());
        response
    }

    fn create_acls(&self, request: CreateAclsRequest) -> CreateAclsResponse {
        let has_authorizer = *lock(&self.has_authorizer);
        let results = request.creations.into_iter().map(|creation| {
            if !has_authorizer {
                let error_code = ErrorCode::SecurityDisabled.code();
                return AclCreationResult { error_code, ..Default::default() };
            }

            let mut id = [0; 16];
            id[..8].copy_from_slice(&lock(&self.image).offset().to_be_bytes());
            self.commit(AccessControlEntryRecord {
                id: Uuid::from_bytes(id),
                resource_type: creation.resource_type,
                resource_name: creation.resource_name,
                pattern_type: creation.resource_pattern_type,
                principal: creation.principal,
                host: creation.host,
                operation: creation.operation,
                permission_type: creation.permission_type,
                ..Default::default()
            });
            AclCreationResult::default()
        });
        CreateAclsResponse { results: results.collect(), ..Default::default() }
    }

    fn delete_acls(&self, request: &DeleteAclsRequest) -> DeleteAclsResponse {
        for filter in &request.filters {
            let acls = Arc::clone(&lock(&self.image).security.acls);
            let matches = |acl: &&AccessControlEntryRecord| {
                Some(&acl.principal) == filter.principal_filter.as_ref()
                    && Some(&acl.resource_name) == filter.resource_name_filter.as_ref()
                    && acl.operation == filter.operation
            };
            for record in acls.values().filter(matches) {
                self.commit(RemoveAccessControlEntryRecord { id: record.id, ..Default::default() });
            }
        }

        let filter_results = request.filters.iter().map(|_| DeleteAclsFilterResult::default()).collect();
        DeleteAclsResponse { filter_results, ..Default::default() }
    }

    fn alter_passwords(
        &self,
        request: AlterUserScramCredentialsRequest,
    ) -> AlterUserScramCredentialsResponse {
        let mut results = Vec::new();
        let mut succeed = |user: &Str| {
            results.push(AlterUserScramCredentialsResult { user: user.clone(), ..Default::default() });
        };

        for deletion in request.deletions {
            succeed(&deletion.name);
            self.commit(RemoveUserScramCredentialRecord {
                name: deletion.name,
                mechanism: deletion.mechanism,
                ..Default::default()
            });
        }

        for upsertion in request.upsertions {
            succeed(&upsertion.name);
            self.commit(UserScramCredentialRecord {
                name: upsertion.name,
                mechanism: upsertion.mechanism,
                stored_key: stored_key(upsertion.mechanism, &upsertion.salted_password),
                salt: upsertion.salt,
                iterations: upsertion.iterations,
                ..Default::default()
            });
        }

        AlterUserScramCredentialsResponse { results, ..Default::default() }
    }

    fn alter_quotas(&self, request: &AlterClientQuotasRequest) -> AlterClientQuotasResponse {
        for entry in &request.entries {
            let entity = client_quota_record::EntityData {
                entity_type: entry.entity[0].entity_type.clone(),
                entity_name: entry.entity[0].entity_name.clone(),
                ..Default::default()
            };
            for op in &entry.ops {
                self.commit(ClientQuotaRecord {
                    entity: vec![entity.clone()],
                    key: op.key.clone(),
                    value: op.value,
                    remove: op.remove,
                    ..Default::default()
                });
            }
        }
        let entries = request.entries.iter().map(|_| EntryData::default()).collect();
        AlterClientQuotasResponse { entries, ..Default::default() }
    }

    fn apply(&self, name: &str, spec: &Value) {
        let mut objects = lock(&self.objects);
        let key = ("kafkausers".to_owned(), name.to_owned());
        let before = objects.get(&key).cloned().unwrap_or_default();
        let mut object = serde_json::to_value(user(name, 0, spec)).unwrap();
        if before.is_object() {
            object["metadata"] = before["metadata"].clone();
            object["metadata"]["generation"] =
                (before["metadata"]["generation"].as_i64().unwrap() + 1).into();
            object["status"] = before["status"].clone();
        }
        objects.insert(key, object);
    }

    fn delete(&self, name: &str) {
        let mut objects = lock(&self.objects);
        let object = objects.get_mut(&("kafkausers".to_owned(), name.to_owned())).unwrap();
        object["metadata"]["deletionTimestamp"] = Timestamp::UNIX_EPOCH.to_string().into();
    }

    fn user(&self, name: &str) -> KafkaUser {
        let objects = lock(&self.objects);
        serde_json::from_value(objects[&("kafkausers".to_owned(), name.to_owned())].clone()).unwrap()
    }

    fn secret(&self, name: &str) -> Option<Secret> {
        let objects = lock(&self.objects);
        let object = objects.get(&("secrets".to_owned(), name.to_owned()))?;
        Some(serde_json::from_value(object.clone()).unwrap())
    }

    fn security(&self) -> Arc<SecurityImage> {
        Arc::clone(&lock(&self.image).security)
    }

    /// Whether the password in the user's Secret matches the credential in Kafka.
    fn can_authenticate(&self, name: &str) -> bool {
        let secret = self.secret(name).unwrap();
        let stored = self.security().scram[&(2, name.into())].clone();
        Mechanism::Sha512.matches(&stored, text(&secret, secret::PASSWORD).unwrap())
    }

    fn reason(&self, name: &str) -> String {
        let conditions = self.user(name).status.unwrap().conditions;
        conditions.iter().find(|condition| condition.type_ == "Ready").unwrap().reason.clone()
    }

    async fn reconcile(&self, address: &str, cache: &mut UserCache, at: u64) -> Option<Duration> {
        let names: Vec<_> =
            lock(&self.objects).keys().filter(|key| key.0 == "kafkausers").map(|key| key.1.clone()).collect();
        let users = names.iter().map(|name| Arc::new(self.user(name))).collect();
        let input = UserInput {
            key: key_of_demo(),
            cluster: Some(lock(&self.cluster).clone()),
            users,
            now: Duration::from_secs(at),
        };
        let client_listener = ClientListener {
            bootstrap: "demo:9094".to_owned(),
            uses_tls: false,
            user_type: Some(AuthenticationType::ScramSha512),
            mechanisms: Vec::new(),
            is_internal: true,
        };

        let remaining =
            cache.revoke_certificates(&input, &self.context).await.unwrap_or(Some(REJECTION_BACKOFF));
        let reconciler = UserReconciler {
            input: &input,
            admin: self.context.kafka.admin(&key_of_demo(), address),
            signer: Some(self.signer.clone()),
            revocation_list: certificates::revocation::read(self.secret("demo-clients-ca").as_ref()),
            client_listeners: ClientListeners {
                listeners: vec![client_listener],
                credentials: lock(&self.credentials).clone(),
                ..ClientListeners::default()
            },
            image: Arc::new(lock(&self.image).clone()),
            context: &self.context,
        };
        reconciler.reconcile(cache).await.unwrap().into_iter().chain(remaining).min()
    }
}

fn key_of_demo() -> ClusterKey {
    ClusterKey { namespace: "shop".to_owned(), name: "demo".to_owned() }
}

/// Derives SCRAM's StoredKey from a salted password, as the controller does.
fn stored_key(mechanism: i8, salted: &[u8]) -> Bytes {
    use aws_lc_rs::{digest, hmac};
    let hash = if mechanism == 1 { hmac::HMAC_SHA256 } else { hmac::HMAC_SHA512 };
    let client = hmac::sign(&hmac::Key::new(hash, salted), b"Client Key");
    Bytes::copy_from_slice(digest::digest(hash.digest_algorithm(), client.as_ref()).as_ref())
}

fn reader(operations: &Value) -> Value {
    json!({
        "authentication": {"type": "scram-sha-512"},
        "authorization": {"type": "simple", "acls": [{"resource": {"type": "topic", "name": "orders"}, "operations": operations}]},
        "quotas": {"producerByteRate": 1024},
    })
}

#[tokio::test]
async fn creates_the_user_before_its_secret_and_then_writes_nothing() {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    fixture.apply("ada", &reader(&json!(["Read", "Describe"])));

    fixture.reconcile(&address, &mut cache, 0).await;
    let expected = [
        "PATCH kafkausers ada",
        "PATCH kafkausers ada status",
        "create 2 acls",
        "alter 1 quotas",
        "set 1 passwords",
        "PATCH secrets ada",
        "PATCH kafkausers ada status",
    ];
    assert_eq!(fixture.take_writes()[..7], expected);
    assert!(fixture.can_authenticate("ada"));
    let status = fixture.user("ada").status.unwrap();
    assert_eq!((status.username.as_deref(), status.secret.as_deref()), (Some("ada"), Some("ada")));
    assert_eq!(
        (status.made.acls.len(), status.made.quotas.len(), fixture.reason("ada")),
        (2, 1, "Ready".to_owned())
    );

    for at in [1, 2, 100, 200] {
        fixture.reconcile(&address, &mut cache, at).await;
    }
    fixture.reconcile(&address, &mut UserCache::default(), 300).await;
    assert_eq!(fixture.take_writes(), Vec::<String>::new(), "no writes, even after an operator restart");
}

#[tokio::test]
async fn applies_acl_changes_and_keeps_unmanaged_acls() {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    fixture.apply("ada", &reader(&json!(["Read", "Describe"])));
    fixture.reconcile(&address, &mut cache, 0).await;

    let unmanaged = AccessControlEntryRecord {
        id: Uuid::from_bytes([9; 16]),
        resource_type: 2,
        resource_name: "by hand".into(),
        pattern_type: 3,
        principal: "User:ada".into(),
        host: "*".into(),
        operation: 4,
        permission_type: 3,
        ..Default::default()
    };
    fixture.commit(unmanaged);
    fixture.apply("ada", &reader(&json!(["Read"])));
    fixture.take_writes();

    fixture.reconcile(&address, &mut cache, 1).await;
    assert!(fixture.take_writes().contains(&"delete 1 acls".to_owned()));
    let status = fixture.user("ada").status.unwrap();
    assert_eq!(status.made.acls, ["allow Read topic literal * orders"]);
    assert_eq!(status.other_acls, ["allow Write topic literal * by hand"]);

    fixture.delete("ada");
    fixture.reconcile(&address, &mut cache, 2).await;
    let security = fixture.security();
    assert_eq!(security.acls.values().map(|acl| &*acl.resource_name).collect::<Vec<_>>(), ["by hand"]);
    assert!(security.scram.is_empty() && security.quotas.is_empty() && fixture.secret("ada").is_none());
    assert!(fixture.user("ada").finalizers().is_empty());
}

#[tokio::test]
async fn the_secret_is_the_source_of_truth_for_the_password() {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    fixture.apply("ada", &reader(&json!(["Read"])));
    fixture.reconcile(&address, &mut cache, 0).await;
    let first = fixture.secret("ada").unwrap();

    // Change the password manually, first in the Secret and then in Kafka.
    let mut edited_secret = first.clone();
    edited_secret
        .data
        .as_mut()
        .unwrap()
        .insert("password".to_owned(), k8s_openapi::ByteString(b"chosen".to_vec()));
    edited_secret.metadata.resource_version = Some("1000".to_owned());
    lock(&fixture.objects).insert(("secrets".to_owned(), "ada".to_owned()), json!(edited_secret));
    fixture.reconcile(&address, &mut cache, 100).await;
    assert!(fixture.can_authenticate("ada"));
    let updated = fixture.secret("ada").unwrap();
    assert_eq!(text(&updated, "password"), Some("chosen"));
    assert!(text(&updated, "client.properties").unwrap().contains("chosen"));

    fixture.commit(UserScramCredentialRecord {
        name: "ada".into(),
        mechanism: 2,
        iterations: 4096,
        ..Default::default()
    });
    fixture.reconcile(&address, &mut cache, 101).await;
    assert!(fixture.can_authenticate("ada"), "the credential is restored immediately");

    // Deleting the Secret loses the password, so a new one is generated.
    lock(&fixture.objects).remove(&("secrets".to_owned(), "ada".to_owned()));
    fixture.reconcile(&address, &mut cache, 200).await;
    assert!(fixture.can_authenticate("ada"));
    assert_ne!(text(&fixture.secret("ada").unwrap(), "password"), Some("chosen"));
}

#[tokio::test]
async fn does_not_replace_an_unmanaged_password() {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    let unmanaged = UserScramCredentialRecord {
        name: "ada".into(),
        mechanism: 2,
        iterations: 4096,
        ..Default::default()
    };
    fixture.commit(unmanaged.clone());
    fixture.apply("ada", &reader(&json!(["Read"])));

    for at in [0, 10, 100] {
        fixture.reconcile(&address, &mut cache, at).await;
        assert_eq!(fixture.reason("ada"), "PasswordExists");
        assert_eq!(fixture.security().scram[&(2, "ada".into())], unmanaged);
        assert!(fixture.secret("ada").is_none());
    }

    fixture.commit(RemoveUserScramCredentialRecord {
        name: "ada".into(),
        mechanism: 2,
        ..Default::default()
    });
    fixture.reconcile(&address, &mut cache, 101).await;
    assert!(fixture.can_authenticate("ada"));
}

#[tokio::test]
async fn rejected_acls_are_retried_before_the_password_is_set() {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    *lock(&fixture.has_authorizer) = false;
    fixture.apply("ada", &reader(&json!(["Read"])));

    assert_eq!(fixture.reconcile(&address, &mut cache, 0).await, Some(REJECTION_BACKOFF));
    assert!(fixture.security().scram.is_empty());
    assert_eq!(fixture.reason("ada"), "Refused");

    fixture.take_writes();
    fixture.reconcile(&address, &mut cache, 1).await;
    assert_eq!(fixture.take_writes(), Vec::<String>::new(), "the rejected request is in backoff");

    *lock(&fixture.has_authorizer) = true;
    fixture.reconcile(&address, &mut cache, 9).await;
    assert!(fixture.can_authenticate("ada"));
    assert_eq!((fixture.reason("ada"), fixture.security().acls.len()), ("Ready".to_owned(), 1));
}

#[tokio::test]
async fn switching_to_tls_renames_the_principal_and_removes_the_old_one() {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    fixture.apply("ada", &reader(&json!(["Read"])));
    fixture.reconcile(&address, &mut cache, 0).await;

    let mut external = reader(&json!(["Read"]));
    external["authentication"]["type"] = "tls-external".into();
    fixture.apply("ada", &external);
    assert_eq!(fixture.reconcile(&address, &mut cache, 1).await, Some(Duration::ZERO));
    fixture.reconcile(&address, &mut cache, 2).await;

    let security = fixture.security();
    assert_eq!(security.acls.values().map(|acl| &*acl.principal).collect::<Vec<_>>(), ["User:CN=ada"]);
    assert!(security.scram.is_empty() && fixture.secret("ada").is_none());
    assert_eq!(fixture.user("ada").status.unwrap().username.as_deref(), Some("CN=ada"));
}

#[tokio::test]
async fn issues_a_certificate_and_reports_its_expiry() {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    fixture.apply("ada", &json!({"authentication": {"type": "tls"}}));
    fixture.reconcile(&address, &mut cache, 0).await;

    let keys: Vec<_> = fixture.secret("ada").unwrap().data.unwrap().into_keys().collect();
    assert_eq!(keys, ["ca.crt", "user.crt", "user.key", "user.p12", "user.password"]);
    let status = fixture.user("ada").status.unwrap();
    assert_eq!(
        (status.username.as_deref(), fixture.reason("ada")),
        (Some("CN=ada"), "NoListener".to_owned())
    );
    let not_after: Timestamp = status.certificate_not_after.unwrap().parse().unwrap();
    assert!((not_after.as_second() - clock::now().as_second() - 365 * 86_400).abs() < 600);

    fixture.take_writes();
    for at in [1, 100, 200] {
        fixture.reconcile(&address, &mut cache, at).await;
    }
    assert_eq!(fixture.take_writes(), Vec::<String>::new(), "the certificate is reused");
}

#[tokio::test]
async fn creates_a_thousand_users_in_few_requests() {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    (0..1_000)
        .for_each(|index| fixture.apply(&format!("user-{index:04}"), &reader(&json!(["Read", "Write"]))));

    let mut rounds = 1;
    while fixture.reconcile(&address, &mut cache, 0).await == Some(Duration::ZERO) {
        rounds += 1;
    }

    let (kubernetes, kafka): (Vec<_>, Vec<_>) =
        fixture.take_writes().into_iter().partition(|write| write.starts_with("PATCH"));
    assert_eq!((rounds, kafka.len()), (4, 12), "{kafka:?}");
    assert_eq!(kubernetes.len(), 4_000, "finalizer, initial status, Secret, final status");
    assert!((0..1_000).all(|index| fixture.can_authenticate(&format!("user-{index:04}"))));
}

#[tokio::test]
async fn a_user_has_a_second_credential_while_a_sasl_listener_needs_it() {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    let has_both = |name: &str| {
        let secret = fixture.secret(name).unwrap();
        let stored = &fixture.security().scram[&(1, name.into())];
        fixture.can_authenticate(name)
            && Mechanism::Sha256.matches(stored, text(&secret, secret::PASSWORD).unwrap())
    };
    fixture.apply("ada", &reader(&json!(["Read"])));
    fixture.reconcile(&address, &mut cache, 0).await;
    let before = fixture.secret("ada").unwrap().data;

    lock(&fixture.credentials).push(AuthenticationType::ScramSha256);
    fixture.apply("bob", &reader(&json!(["Read"])));
    fixture.take_writes();
    fixture.reconcile(&address, &mut cache, 1).await;
    let requests: Vec<_> =
        fixture.take_writes().into_iter().filter(|write| write.ends_with("passwords")).collect();
    assert_eq!(requests, ["set 2 passwords", "set 1 passwords"]);
    assert!(has_both("ada") && has_both("bob"));
    assert_eq!(fixture.secret("ada").unwrap().data, before);
    fixture.reconcile(&address, &mut UserCache::default(), 2).await;
    assert_eq!(fixture.take_writes(), Vec::<String>::new());

    fixture.commit(RemoveUserScramCredentialRecord {
        name: "ada".into(),
        mechanism: 1,
        ..Default::default()
    });
    fixture.reconcile(&address, &mut cache, 3).await;
    assert!(has_both("ada"));

    lock(&fixture.credentials).clear();
    fixture.reconcile(&address, &mut cache, 4).await;
    assert!(fixture.can_authenticate("ada") && fixture.security().scram.len() == 2);
}
