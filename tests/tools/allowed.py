"""Where our tools may differ from Apache Kafka's, each with its reason. `docs/tools.md` tells users the same."""

import json
import re

# Options that Apache's tools have and ours lack: those of features that we do not serve yet.
LACKING = {
    "dump-log": {"--remote-log-metadata-decoder"},
}
# A reason is in our words, or the broker's, without Java's classes and stack traces.
TRACE = re.compile(r"^(\tat .*|\t\.\.\. \d+ more|Caused by: .*|[\w.$]+(Exception|Error)\b.*)\n", re.M)
REASON = re.compile(
    r"(Error while executing [\w ]+: |Error: |due to: |\terror: |is invalid: |for partition: \S+ |(?:Could|Can) not \w+ \S+(?: to \d+)?\. ).*"
)


def without_reasons(text: str) -> str:
    return REASON.sub(r"\1…", TRACE.sub("", text)).rstrip("\n")


def without_order(text: str) -> str:
    """Java prints many things in the order of a hash table; we sort them."""
    return "\n".join(sorted(" ".join(sorted(re.findall(r"\w+|\S", line))) for line in text.splitlines()))


def without_figures(text: str) -> str:
    """Times, rates and random ids change from run to run, and so does the padding behind them."""
    return re.sub(
        r"\d+(\.\d+)?( +(?=\t))?|Infinity|NaN", "#", re.sub(r"(?<![\w+/-])([\w+/-]{22}|[\w+/]{86}==)(?![\w+/-])", "ID", text)
    )


def without_field_order(line: str) -> str:
    """And without what differs between the events of verifiable clients: the time, and the order of a set of offsets."""
    line = re.sub(r'^{"timestamp":\d+,(?="name")', "{", line)
    line = re.sub(r'(?<="offsets":\[)[\d,]+', lambda found: ",".join(sorted(found[0].split(","))), line)
    try:
        return json.dumps(json.loads(line), sort_keys=True)
    except ValueError:
        return line
