"""The differences that are allowed, each with its reason, and the faults of ours that are known and not yet cured.

A row allows a difference where all of its patterns match: API, label of the step, path of the field. A row that
nothing needs any more fails the run, unless its difference comes only `sometimes`.
"""

import re
from dataclasses import dataclass, field

from compare import Difference


@dataclass
class Allowed:
    api: str
    path: str
    reason: str
    label: str = ""
    # The values; by default any.
    apache: str = ".*"
    ottla: str = ".*"
    # Whether it is to be cured.
    fault: bool = False
    # Whether a busy machine may hide it.
    sometimes: bool = False
    seen: int = field(default=0, compare=False)

    def matches(self, difference: Difference) -> bool:
        patterns = (
            (self.api, difference.api),
            (self.path, difference.path),
            (self.apache, str(difference.apache)),
            (self.ottla, str(difference.ottla)),
        )
        whole = all(re.fullmatch(pattern, text, re.DOTALL) for pattern, text in patterns)
        return whole and re.search(self.label, difference.label) is not None


TABLE = [
    # Bugs in Apache Kafka 4.4.0's groups that 4.4.1 fixes. A fix without a ticket is named by its pull request.
    Allowed(
        "(Txn)?OffsetCommit",
        r".*\.error_code",
        "KAFKA-21583: a commit that exceeds the batch size limit has its own error",
        label="^too large for a batch$",
        apache="-1",
        ottla="28",
    ),
    Allowed(
        "DescribeGroups",
        r".*\.member_assignment",
        "KAFKA-21648: a rebalancing group shows no outdated assignment",
        label="^up-and-down: downgraded$",
        ottla="",
    ),
    Allowed(
        "(Consumer|Streams)GroupHeartbeat",
        "error_code",
        "apache/kafka#23542: a static member can repeat its join",
        label="^static-again: a at 0 .*'rack_id'|^instance_id=",
        apache="111",
        ottla="0",
    ),
    Allowed(
        "ConsumerGroupHeartbeat",
        "error_code",
        "apache/kafka#23542: a member cannot change its instance ID",
        label="^static-again: .*'another'",
        apache="0",
        ottla="42",
    ),
    Allowed(
        "(Consumer|Streams)GroupDescribe",
        r".*\.rack_id",
        "KAFKA-21212: a static member can drop its rack; 4.4.1 fixes that only in streams groups",
        label="back without its rack$",
        apache="here",
        ottla="None",
    ),
    Allowed(
        "StreamsGroupDescribe",
        r".*\.members\[a\]\.assignment\.active_tasks\[0\]\.partitions\[[01]\]",
        "KAFKA-21182: a member's assignment includes the tasks that it is revoking",
        label="^streams-hands: revoking$",
    ),
    Allowed(
        "StreamsGroupDescribe",
        r".*\.members\[a\]\.assignment\.active_tasks\[0\]",
        "KAFKA-21182: the same for a member that is revoking all of its tasks",
        label="^(sources: a source has gone|outgrown: the sizes differ)$",
        apache="<absent>",
    ),
    Allowed(
        "StreamsGroupHeartbeat",
        "error_code",
        "KAFKA-21302: the order of co-partitioned topics is no change of the topology",
        label="^reordered: a joins in reverse order$",
        apache="42",
        ottla="0",
    ),
    Allowed(
        "StreamsGroupHeartbeat",
        "error_code",
        "KAFKA-21370: a changed topology with the same epoch has its own error",
        label="^streams-epochs: b joins",
        apache="42",
        ottla="131",
    ),
    Allowed(
        "ShareFetch",
        "error_code",
        "apache/kafka#23983: a negative record limit is rejected",
        label="^max_records=-|'max_records': -1",
        apache="0|122",
        ottla="42",
    ),
    Allowed(
        "IncrementalAlterConfigs",
        r".*\.error_code",
        "apache/kafka#24360: a DLQ topic needs a valid name",
        label=r"^errors\.deadletterqueue\.topic\.name=a/b$",
        apache="0",
        ottla="40",
    ),
    # Of every API.
    Allowed(
        ".*",
        r"(.*\.)?error_code",
        "an exception that escaped in Apache Kafka; we name the error",
        apache="-1",
        ottla=r"[1-9]\d*",
    ),
    Allowed(".*", r".*error_message", "a reason where Apache Kafka gives none", apache="(None)?", ottla="<text>"),
    Allowed(
        "DescribeAcls",
        "",
        "codes that stand for nothing are answered; Apache Kafka ends the connection",
        label="defaults",
        apache="closed",
    ),
    # Of groups.
    Allowed(
        "(Consumer|Share|Streams)GroupHeartbeat",
        "heartbeat_interval_ms",
        "heartbeats come sooner while a group changes (decision 24)",
        apache="5000",
        ottla="150|500",
    ),
    Allowed("ConsumerGroupHeartbeat|JoinGroup", "member_id", "an id that the broker has drawn", label="^named:|^static-both:"),
    # Of share groups.
    Allowed(
        "DescribeShareGroupOffsets",
        r".*\.start_offset",
        "the start is stored as soon as it moves; Apache Kafka stores it with the next change",
        label="the start has moved",
        apache="0",
        ottla="2",
    ),
    Allowed("DescribeShareGroupOffsets", r".*\.lag", "a start beyond the end has no lag", apache="-94", ottla="0"),
    Allowed(
        "(Describe|Alter)ShareGroupOffsets",
        r"(groups\[.*\]\.)?error_code",
        "an empty name or list and a negative partition are answered as any other; Apache Kafka fails",
        label=r"group_id=''$|partitions=\[(\]|-)|partition_index=-",
        apache="-1",
        ottla="0",
    ),
    Allowed(
        "WriteShareGroupState",
        r".*\.error_code",
        "the highest offset overflows in Apache Kafka",
        label="last_offset=9223372036854775807",
        apache="-1",
        ottla="0",
    ),
    Allowed(
        "ShareAcknowledge",
        r".*\.error_code",
        "ranges that share an offset overlap; Apache Kafka only notices when it comes to that offset again",
        label="batches that touch",
        apache="121",
        ottla="42",
    ),
    Allowed(
        "ShareFetch",
        "error_code",
        "an unknown acquire mode is refused before the session is looked for",
        label="^share_acquire_mode=",
        apache="122",
        ottla="42",
    ),
    Allowed(
        "ShareFetch",
        r"responses\[[^.]*\]",
        "less than no bytes are none; Apache Kafka fails",
        label="'max_bytes': -1",
        ottla="<absent>",
    ),
    Allowed("ShareFetch", r".*\.records\[\d\]", "we end with a whole batch, as in Fetch", apache="cut", ottla="<absent>"),
    Allowed(
        "note",
        r"delivered\.4",
        "a deleted record is not delivered; Apache Kafka delivers all of the batch in which the log starts",
        label="^what is left$",
        ottla="<absent>",
    ),
    Allowed(
        "InitializeShareGroupState",
        r"results\[<id of state-many>\]",
        "a topic without partitions voids the request, as in the other four APIs of the state",
        label="^one topic is empty$",
        ottla="<absent>",
    ),
    Allowed(
        "ShareAcknowledge",
        r"responses\[[^.]*\]",
        "every partition that is named is answered",
        label="a partition without acknowledgements$",
        apache="<absent>",
    ),
    Allowed(
        "DeleteShareGroupOffsets",
        r"responses\[A+\]",
        "a topic without state is answered; Apache Kafka does so only in a group that has had some state",
        label="^kind-ShareGroupHeartbeat empty$",
        apache="<absent>",
    ),
    Allowed(
        "(Describe|Alter)ShareGroupOffsets",
        r"responses\[[^.]*\](\.partitions\[1\])?|groups\[.*\]\.(topics|partitions)\[1\]",
        "each partition is answered where it was asked; Apache Kafka merges repeats, and echoes a topic without partitions",
        label=r"topics=\[\{|^topics.partitions=\[\]|partitions=\[0, 0\]",
    ),
    Allowed(
        "ShareFetch",
        r".*\.acquired_records\[0\]\.last_offset",
        "near the delivery limit half of the batch is given; in Apache Kafka half of the part of it that it still tracks",
        label="what c held when its connection ended",
        apache="3",
        ottla="4",
        sometimes=True,
    ),
    Allowed(
        "ShareFetch",
        r".*\]\.error_code",
        "a deleted topic is an unknown id; Apache Kafka says that of the acknowledgement, but has the name in its session",
        label="^session-orphan:",
        apache="3",
        ottla="100",
    ),
    Allowed(
        "ShareFetch|note",
        r".*\.delivery[._]count",
        "a delivery counts although share groups were switched off before its end; Apache Kafka forgets it",
        label="switched-share(: a in a new session)?$",
        apache="1",
        ottla="2",
    ),
    # Of streams groups.
    Allowed(
        "StreamsGroupHeartbeat",
        "(active|standby|warmup)_tasks",
        "a member that seems to have missed an answer is told its tasks again",
        label="still holds both$|a at 2 with kept$|it has given up the standby$",
        apache="None",
    ),
    Allowed(
        "IncrementalAlterConfigs",
        r".*\.error_code",
        "lists are stored without repeats",
        label=r"^streams\.rack\.aware\.assignment\.tags=a,a$",
        apache="40",
        ottla="0",
    ),
    Allowed(
        "StreamsGroup(Heartbeat|Describe)",
        r"(groups\[.*\]\.)?error_code",
        "a changelog, a tag or an offset that comes twice is taken; Apache Kafka fails or refuses, and makes no group",
        label=r"(state_changelog_topics|^client_tags|^task_offsets)=\[\{",
        ottla="0",
    ),
    Allowed(
        "StreamsGroupHeartbeat",
        r"partitions_by_user_endpoint.*\.active_partitions\[1\]",
        "a source that is named twice is told twice",
        label=r"subtopologies\.source_topics=\['",
        apache="<absent>",
    ),
    Allowed("StreamsGroupHeartbeat", "endpoint_information_epoch", "counted in other steps; a member only gives it back"),
    Allowed(
        "StreamsGroupHeartbeat",
        "partitions_by_user_endpoint",
        "members hear at once that an endpoint has left; in Apache Kafka only with the next change of tasks",
        label="knows one that has left",
        apache="None",
    ),
    Allowed(
        "StreamsGroupDescribe",
        r".*\.(state_changelog|repartition_source)_topics\[.*\]\.partitions",
        "Apache Kafka tells the sizes of a new group's internal topics only after the group's next change",
        label=r"^(?!made:)",
        apache="0",
    ),
    Allowed(
        "ListGroups",
        r"groups\[listed-not-ready\]",
        "a state is found by the name that is listed; Apache Kafka finds NotReady only as not_ready",
        label="'NotReady'",
        apache="<absent>",
    ),
    Allowed(
        "StreamsGroupDescribe",
        r".*\.task_offsets\[0\]",
        "Apache Kafka forgets the task offsets of the heartbeat that founds a group",
        label="^instance_id=",
        apache="<absent>",
    ),
    # Of the metrics of clients.
    Allowed("ApiVersions", r"api_keys\[7[12]\]", "we take them always; Apache Kafka offers that only with a plugin"),
    Allowed("GetTelemetrySubscriptions", "subscription_id", "another hash; a client only gives it back"),
    Allowed("GetTelemetrySubscriptions", "delta_temporality", "Prometheus wants totals", ottla="False"),
    Allowed(
        "IncrementalAlterConfigs",
        r"responses\[judged\]\.error_code",
        "APPEND and SUBTRACT work on a subscription's lists; Apache Kafka's controller does not know their types",
        label="^[23] {'metrics'",
        apache="40",
        ottla="0",
    ),
    # What we do not serve yet.
    Allowed(
        "DescribeConfigs",
        r".*\[(listeners|listener.security.protocol.map)\].read_only",
        "listeners do not change while the broker runs: they are registered, and bound, when it starts",
        ottla="True",
    ),
    # By design.
    Allowed(
        "Metadata",
        r"topics\[.*\]\.error_code",
        "a topic that is made on its first use is there when the client is answered; Apache Kafka lets it ask again",
        label="^(first|twice|the internal one|one there, one wrong, one new|named 'x+')$",
        apache="3",
        ottla="0",
    ),
    Allowed("Metadata", r"topics\[.*\]\.error_code", "why it is not made", label="^named almost alike$", apache="3", ottla="17"),
    Allowed(
        "DescribeTopicPartitions",
        "next_cursor",
        "the first partition and the limit overflow in Apache Kafka",
        label="cursor.partition_index=2147483647",
    ),
    Allowed("ApiVersions", "finalized_features_epoch", "an offset of the metadata log, which is written in another rhythm"),
    Allowed(
        "DescribeQuorum",
        r".*\.(leader_epoch|high_watermark|log_end_offset)",
        "epoch and offsets of the metadata log, which is written in another rhythm",
    ),
    Allowed(
        "AlterConfigs", "", "Apache Kafka never answers a resource that comes twice", label=r"^resources=\[", apache="unanswered"
    ),
    Allowed(
        "AddPartitionsToTxn",
        "",
        "Apache Kafka never answers a request without transactions",
        label=r"^(transactions=\[\]|defaults)$",
        apache="unanswered",
    ),
    Allowed(
        "WriteTxnMarkers",
        "",
        "Apache Kafka never answers a partition that comes twice",
        label=r"^markers\.topics.*=\[",
        apache="unanswered",
    ),
    Allowed(
        "Produce",
        r".*\.error_code",
        "a batch is no duplicate of one from an ended transaction (decision 14)",
        label="^the next one begins at 0$",
        apache="0",
        ottla="59",
    ),
    Allowed(
        ".*",
        r"letters\[0\]\.headers\.origin",
        "KAFKA-21197: a dead-letter record keeps the original headers",
        label=r" in dlq\.rejected-true$",
        apache="<absent>",
        ottla="test",
    ),
    Allowed("Produce", "", "Apache Kafka never answers null records", label="null records|records=None", apache="unanswered"),
    Allowed(
        "Produce",
        r".*\.error_code",
        "compressed records whose offsets have gaps are written anew; Apache Kafka fails",
        label="gzip, record's delta 1",
        apache="-1",
        ottla="0",
    ),
    Allowed("Produce", r".*\.error_code", "bytes behind what is compressed are refused", label="^gzip more behind$", ottla="2"),
    Allowed(
        "Fetch",
        r".*\.records.*",
        "Apache Kafka cuts the last batch where the limit falls; we end with a whole one",
        label="bytes",
    ),
    Allowed(
        "Fetch",
        r".*\.records\[0\]\.(crc|body)",
        "records whose offsets have gaps are numbered anew; Apache Kafka writes them as they are",
        label="what gaps-kept holds",
    ),
    Allowed("DescribeLogDirs", r".*\.(partition_size|usable_bytes)", "what the disk has left, and batches of another size"),
    Allowed("Fetch", "error_code", "a session that its cache has no place for", label="session_id=", apache="-1", ottla="0"),
    Allowed(
        "Fetch",
        "session_id",
        "a consumer's session holds no unknown partition, as since Apache Kafka 4.4.1 (commit 6c871ef2959, which has no ticket)",
        label="an unknown partition",
        apache="<session>",
        ottla="0",
    ),
    Allowed("DescribeConfigs", r".*\[ottla\..*", "our own keys, unknown to Apache Kafka"),
    Allowed("DescribeConfigs", r".*\[max\.partitions\.per\.fetch\.session\].*", "a key that Apache Kafka has since 4.4.1"),
    Allowed(
        "DescribeConfigs",
        r".*\.configs(\[.*)?",
        "loggers are called after modules; only the root is the same",
        label="^kind 8 '1'$",
    ),
    Allowed(
        "IncrementalAlterConfigs", r".*\.error_code", "unknown keys are refused by name", label="unknown of broker", ottla="42"
    ),
]

# Only for test_tiered_storage.py, which is not in the fast tier.
TIERED = [
    Allowed(
        "DescribeConfigs",
        r".*\.configs\[(flush\.messages|max\.message\.bytes|retention\.bytes|unclean\.leader\.election\.enable)\]\..*",
        "the metadata topic has its own values, so that neither a power cut nor a broker default makes it lose records",
        label="^__remote_log_metadata$",
    ),
    Allowed(
        "DescribeConfigs",
        r".*\.configs\[segment\.ms\]\.(config_source|synonyms.*)",
        "the metadata topic pins the default, so that a short `log.roll.ms` does not give it thousands of open files",
        label="^__remote_log_metadata$",
    ),
    Allowed(
        "Fetch",
        r".*\.records\[1\]",
        "Apache Kafka cuts the last batch at the limit; we end with a whole batch, as for local records",
        label=r"^fetched: \w+ limit",
        apache="cut",
        ottla="<absent>",
    ),
    Allowed(
        "Fetch",
        r".*\.records\[0\]",
        "the first batch is returned whatever the limit (KIP-74); with a limit of 0, Apache Kafka does that only for local records",
        label=r"^fetched: \w+ limit 0$",
        apache="<absent>",
    ),
    Allowed(
        "Fetch",
        r".*\.error_code",
        "an epoch that the leader has not seen is out of range; Apache Kafka reports that only for local offsets",
        label="^fetched: last_fetched_epoch 1$",
        apache="0",
        ottla="1",
    ),
    Allowed(
        "Fetch",
        r".*\.aborted_transactions\[[01]\]",
        "a response without transactional batches needs no aborted transactions, so no index is downloaded",
        label="^aborted: offset (6|8|19), isolation 1$",
        ottla="<absent>",
    ),
    Allowed(
        "Fetch",
        r".*\.aborted_transactions\[1\]",
        "Apache Kafka also lists a transaction that starts after the returned records",
        label="^aborted: the first batch$",
        apache=".*'first_offset': 1}",
        ottla="<absent>",
    ),
    Allowed(
        "ListOffsets",
        r".*\.offset",
        "without remote segments there is no latest tiered offset; Apache Kafka returns the end of a deleted segment",
        label="(deleted to 2[68]|all has expired|expired without an upload), timestamp -5$",
        apache="2[37]",
        ottla="-1",
    ),
    Allowed(
        "ListOffsets",
        r".*\.(timestamp|offset|leader_epoch)",
        "an empty log has no largest timestamp; Apache Kafka returns a record below the log start offset",
        label="deleted to 28, timestamp -3$",
        ottla="-1",
    ),
    Allowed(
        "note",
        "first",
        "on a tiered topic, Apache Kafka delivers nothing to a share group that starts by duration",
        label="^a share group starts by duration$",
        apache="None",
        ottla="0",
    ),
    Allowed(
        "ListOffsets|Fetch",
        r".*\.(offset|timestamp|error_code|log_start_offset)",
        "Apache Kafka loses a local segment whose remote copy was deleted on disabling; we upload it again",
        label=r"^disabled: enabled again, (timestamp (-2|\d+)|offset (18|24))$",
        apache="24|1750000012000|1",
        ottla="18|1750000009000|0",
    ),
    Allowed(
        "Produce",
        r".*\.log_start_offset",
        "the same loss in Apache Kafka, if it happens before the writes end",
        label="^fill disabled$",
        apache="24",
        ottla="18",
        sometimes=True,
    ),
]


def unexplained(differences: list[Difference], table: list[Allowed] = TABLE) -> list[Difference]:
    left = []
    for difference in differences:
        row = next((row for row in table if row.matches(difference)), None)
        if row:
            row.seen += 1
        else:
            left.append(difference)
    return left
