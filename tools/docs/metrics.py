"""The metrics reference. Names and help texts come from the Rust source, types and labels from metrics.toml.

tests/docs/test_served_metrics.py compares the result with what the binaries serve.
"""

import re
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatchcase

from pages import code, escape, generated, table
from repository import Repository, SourceError

TABLE = "tools/docs/metrics.toml"
OPERATOR_SOURCES = ("operator/", "crates/connect/")
OPERATOR_PREFIX = "ottla_operator_"  # its registry adds this to each name
INTRODUCTION = """
Brokers, controllers and the operator serve Prometheus metrics over HTTP at `/metrics`. Kafka nodes use port 9404 (`ottla.http.listener`),
and the operator uses port 8080. The [import agent](../operations/import.md#monitor-the-agent) serves its own. There is no JMX, and you need no JMX exporter or Kafka exporter.
Most `kafka_*` names follow the usual JMX exporter rules, but not every metric of Kafka exists.
[Use Strimzi's Grafana dashboards](../operations/strimzi-dashboards.md) lists the gaps in those dashboards.

A metric with labels appears once it has a series. A histogram has the usual `_bucket`, `_sum` and `_count` series.
The `kafka_server_brokertopicmetrics_*` metrics of local traffic also have a series without `topic`, the sum over all topics.
See also [Alerts](../operations/alerts.md), and [Client metrics](../operations/client-metrics.md) for the `kafka_client_*` metrics that clients push.
"""
NAME, HELP = r'"([a-z][a-z0-9_]*)"', r'"([A-Z0-9][^"\n]*)"'
FULL_NAME = r"(?:(?:kafka|ottla)_[a-z0-9_]*[a-z0-9]|process_open_fds)"
NOT_HELP = {"Metric pushed by clients (KIP-714)"}  # the clients name these metrics


@dataclass(frozen=True)
class Metric:
    name: str
    type: str
    labels: list[str]
    help: str
    section: str

    @property
    def series(self) -> str:
        return f"{self.name}_total" if self.type == "counter" else self.name


def inline(text: str) -> str:
    """Replaces constants and the variables `name` and `help` with their literals, so that each name precedes its help."""
    for constant, value in re.findall(rf"const (\w+): &str = {NAME};", text):
        text = text.replace(f"({constant},", f'("{value}",').replace(f'format!("{{{constant}}}', f'("{value}')
    text = re.sub(rf"let name = \(?{NAME}\)?;(.*?)&?\bname,", r'\2"\1",', text, flags=re.S)
    return re.sub(rf"let help = {HELP};(.*?)\bhelp,", r'\2"\1",', text, flags=re.S)


def declared(file: str, source: str, registry_prefix: str) -> Iterator[tuple[str, str]]:
    """The names and help texts in one file. Fails if a literal that looks like either is left over."""
    text = inline(source)
    full_name = rf"{registry_prefix}\w+" if registry_prefix else FULL_NAME
    prefix = "".join(re.findall(r'format!\("(\w+_)\{name\}"', text)[:1])
    unit = "".join(f"_{it.lower()}" for it in re.findall(r"Some\(&Unit::(\w+)\)", text)[:1])
    count = re.search(rf'format!\("\{{name\}}_count"\).*?&name,\s*{HELP}', text, re.S)
    found = {}
    for name, help in re.findall(rf"{NAME},\s*{HELP}", text):
        is_full = re.fullmatch(full_name, name)
        if is_full or prefix or registry_prefix:
            found[registry_prefix + (name if is_full else prefix + name) + unit] = help
        if count and not is_full:
            found[f"{prefix}{name}_count"] = count[1]
    names = {it for it in re.findall(f'"({full_name})"', text) if it not in found}
    sentences = {it for it in re.findall(rf"(?<!reason = ){HELP}", text) if " " in it} - NOT_HELP - set(found.values())
    if missed := sorted(names | sentences):
        raise SourceError(f'{file}: cannot pair {missed} with a metric. Write "name", "Help", or extend tools/docs/metrics.py.')
    yield from found.items()


def extract(repository: Repository) -> dict[str, str]:
    found: dict[str, str] = {}
    for file, text in repository.rust("broker/", "crates/", "operator/").items():
        if "prometheus_client" in text or re.search(rf'"{FULL_NAME}",\s*{HELP}', text):
            found.update(declared(file, text, OPERATOR_PREFIX if file.startswith(OPERATOR_SOURCES) else ""))
    return found


def classify(helps: dict[str, str], sections: dict[str, dict[str, str]]) -> list[Metric]:
    found, left = [], dict(sorted(helps.items()))
    for section, patterns in sections.items():
        for pattern, shape in patterns.items():
            kind, *labels = shape.split()
            if not (names := [name for name in left if fnmatchcase(name, pattern)]):
                raise SourceError(f"{TABLE}: no metric in the source matches {pattern}. Remove or correct the line.")
            found += [Metric(name, kind, labels, left.pop(name), section) for name in names]
    if left:
        raise SourceError(f"{TABLE}: add the type and labels of {', '.join(left)}.")
    return found


def load(repository: Repository) -> list[Metric]:
    return classify(extract(repository), tomllib.loads(repository.read(TABLE)))


def reference(repository: Repository) -> dict[str, str]:
    metrics, parts = sorted(load(repository), key=lambda it: it.name), []
    for section in tomllib.loads(repository.read(TABLE)):
        listed = (it for it in metrics if it.section == section)
        rows = ([code(it.series), it.type, ", ".join(map(code, it.labels)), escape(it.help)] for it in listed)
        parts += [f"## {section}", table(["Metric", "Type", "Labels", "Description"], rows)]
    return {"metrics.md": generated("Metrics", f"the Rust source and {TABLE}", INTRODUCTION, *parts)}
