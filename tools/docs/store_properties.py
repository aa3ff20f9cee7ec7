"""The reference of an object store's properties, from store_properties.toml and the parser in crates/store."""

import re
import tomllib

from pages import code, generated, table
from repository import Repository, SourceError

SOURCE = "crates/store/src/config/"
TABLE = "tools/docs/store_properties.toml"
NAME = r"(?:storage|key)\.[a-z0-9.]*[a-z0-9]"
IDENTITY_PREFIX = "storage.workload.identity."

# Tests in crates/store compare the page with the parser that these two lists describe.
WITH_FILES = (
    "storage.proxy.username",
    "storage.proxy.password",
    "storage.aws.access.key.id",
    "storage.aws.secret.access.key",
    "storage.aws.session.token",
    "storage.azure.account.key",
    "storage.azure.sas.token",
)
HARMLESS = (
    "chunk.size",
    "compression.heuristic.enabled",
    "fetch.chunk.cache.",
    "fetch.indexes.cache.",
    "fetch.manifest.cache.",
    "metrics.",
    "storage.azure.upload.block.size",
    "storage.gcs.resumable.upload.chunk.size",
    "storage.overwrite.enabled",
    "storage.s3.legacy.md5.plugin.enabled",
    "storage.s3.multipart.upload.part.size",
    "broker.id",
    "cluster.id",
)

INTRODUCTION = """
These broker properties configure an [object store](../operations/object-stores.md). Add a prefix to each name:
`rsm.config.` for tiered storage, `ottla.backup.store.` for a backup, or `ottla.restore.store.` for the source of a restore.

With `spec.tieredStorage`, `spec.config` can set only the two `timeout.ms` properties, `storage.upload.buffer.bytes`,
`storage.aws.checksum.check.enabled` and an `https://` value for `storage.workload.identity.endpoint.url`.

If the File column says yes, you can append `.file` to the name to read the value from a file. A trailing newline, CRLF or a byte order mark in the file is ignored.
"""
EXAMPLES = """
For Google Cloud Storage:

```properties
rsm.config.storage.backend.class=gcs
rsm.config.key.prefix=prod/
rsm.config.storage.gcs.bucket.name=kafka
rsm.config.storage.gcs.credentials.path=/etc/store/service-account.json
```

For Azure Blob Storage:

```properties
rsm.config.storage.backend.class=azure
rsm.config.key.prefix=prod/
rsm.config.storage.azure.account.name=example
rsm.config.storage.azure.container.name=kafka
rsm.config.storage.azure.account.key.file=/etc/store/account-key
```
"""
IDENTITY = """
EKS and AKS inject the environment variables below. To override one, set the property, which starts with `rsm.config.storage.workload.identity.`.
If you set `token.file`, no variable is read. On S3, a role ARN selects IRSA.
On GKE, `endpoint.url` must be `http://metadata.google.internal`. The operator sets that.

| Property | IRSA | EKS Pod Identity | Azure |
|---|---|---|---|
| `endpoint.url` | the STS endpoint of `AWS_REGION`, or else of the bucket's region | `AWS_CONTAINER_CREDENTIALS_FULL_URI` | `AZURE_AUTHORITY_HOST` |
| `token.file` | `AWS_WEB_IDENTITY_TOKEN_FILE` | `AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE` | `AZURE_FEDERATED_TOKEN_FILE` |
| `role.arn` | `AWS_ROLE_ARN` | unused | unused |
| `client.id` | unused | unused | `AZURE_CLIENT_ID` |
| `tenant.id` | unused | unused | `AZURE_TENANT_ID` |
"""
AIVEN = """
| Property | Behavior |
|---|---|
| `compression.enabled=true` | Warning. Ottla reads compressed chunks but does not write them. |
| `upload.rate.limit.bytes.per.second` | Warning. Use `remote.log.manager.copy.max.bytes.per.second`. |
| `encryption.enabled=true` | Error. Use [server-side encryption](../operations/object-stores.md#server-side-encryption). |
| `storage.aws.certificate.check.enabled=false` | Error. Use `storage.ca.file`. |
| `storage.aws.credentials.provider.class` | `WebIdentityTokenFileCredentialsProvider` enables workload identity. Other classes are errors. |
| `storage.gcs.credentials.default=true` | Error. Name a file or enable workload identity. |
| No credentials, to use the role of an EC2 instance or an Azure VM | Error. Before you migrate, name keys or enable workload identity. |
| `storage.proxy.host`, `storage.proxy.port` (SOCKS5) | Error. Use an HTTP proxy with `storage.proxy.url`. |
| Iceberg (`segment.format`), `key.prefix.mask=true`, unknown `storage.*` properties for encryption, TLS or ACLs | Error |
| Any other property | Warning |

The following properties are accepted and have no effect. A name that ends with a dot is a prefix. Bulk deletes always carry `Content-MD5`.
"""
BEHAVIOR = """
## Limits and retries

These limits apply to each broker, and separately to tiered storage and the backup.

- Uploads use parts of 8 MiB, each on its own connection. A broker sends as many parts as are waiting and fit into `storage.upload.buffer.bytes`.
  For tiered storage, the default allows 4 parts with a memory limit of up to `512Mi`, and 24 from `3Gi` on. Without a limit, the machine's memory counts.
  Raise the property if the backlog grows while the network has spare capacity.
  The memory is used only during uploads. Include it in the broker's memory limit.
- An error quotes the first line of the server's message. Words that look like credentials are replaced with `[hidden]`.
- A request is retried four times after throttling, a timeout or a server error, and twice after access is denied. Each attempt is signed with the current credentials.
- The client contacts only the store's endpoint, the workload identity endpoint and the configured proxy. It follows no redirects.

## Proxies

- The proxy must allow `CONNECT` to the store's host and port, even for an `http://` endpoint. SOCKS and `https://` proxies are not supported.
- The login is optional. On Kubernetes, `proxy.secret` names a Secret with the keys `username` and `password`. They are sent to the proxy unencrypted, with Basic authentication.
- Token services with `https://`, such as STS, also go through the proxy. Those of GKE and EKS Pod Identity run on the node and are contacted directly.
- If the proxy inspects TLS, [trust its CA](../operations/object-stores.md#private-cas-and-self-signed-certificates).

## Private CAs

`storage.ca.file` can hold the server's own certificate, with or without `CA:TRUE`. An expired server certificate is rejected, even if it is in the file.

## Object Lock

A bucket with a default retention period accepts only uploads with a checksum. A broker detects that from its first rejected write, repeats the write
with a SHA-256 checksum, and sends checksums from then on. To send them from the start, set `storage.aws.checksum.check.enabled=true`.

Object Lock requires [versioning](../operations/object-stores.md#versioning). Deleted records stay in the bucket until their lock ends.
A lock does not prevent delete markers, and brokers read only current versions. To recover a deleted object, remove its delete marker.

## The directory backend

A write succeeds only after the file and its directories are synced.
Unfinished files are in subdirectories named `.ottla-staging`. Deleting an object also removes its unfinished files and any emptied directories.
"""


def check_names(repository: Repository, described: set[str], page: str) -> None:
    parsed = {name for text in repository.rust(SOURCE).values() for name in re.findall(f'"({NAME})"', text)}
    if unknown := sorted(described - parsed):
        raise SourceError(f"{TABLE}: remove {', '.join(unknown)}, which {SOURCE} does not read.")

    mentioned = set(re.findall(r"`([a-z0-9.]+)[`=]", page))
    if missing := sorted(name for name in parsed if name.removeprefix(IDENTITY_PREFIX) not in mentioned):
        raise SourceError(f"{TABLE}: add {', '.join(missing)}, which {SOURCE} reads.")


def reference(repository: Repository) -> dict[str, str]:
    described: dict[str, list[str]] = tomllib.loads(repository.read(TABLE))
    rows = ([code(name), default, "yes" if name in WITH_FILES else "", text] for name, (default, text) in described.items())

    page = generated(
        "Object store properties",
        f"{SOURCE} and {TABLE}",
        INTRODUCTION,
        table(["Property", "Default", "File", "Description"], rows),
        "## Examples",
        EXAMPLES,
        "## Workload identity",
        IDENTITY,
        "## Differences from Aiven's plugin",
        AIVEN,
        "\n".join(f"- {code(name)}" for name in HARMLESS),
        BEHAVIOR,
    )
    check_names(repository, set(described), page)
    return {"object-store-properties.md": page}
