"""The field reference of the custom resources, from crds/."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from pages import anchor, code, escape, generated, table
from repository import Repository, yaml_documents

Schema = dict[str, Any]

INTRODUCTION = """
API version: `{api_version}`. Resource: `{resource}`. Short name: {short_names}.

`kubectl explain {resource} --recursive` lists the same fields. A required field is required only if its parent is set.
The Default column shows the defaults that the API server fills in. A default that the operator applies is in the description.
"""
BOUNDS = [("imum", ""), ("Length", " characters"), ("Items", " items"), ("Properties", " entries")]
# A large object that has the same fields as another one links to that one's sections.
SAME_FIELDS = {"spec.nodePools[].pods": "spec.pods"}


@dataclass(frozen=True)
class Crd:
    api_version: str
    resource: str
    names: dict[str, Any]
    schema: Schema

    @property
    def kind(self) -> str:
        return str(self.names["kind"])

    def is_called(self, name: str) -> bool:
        """Whether kubectl accepts this name for the resource."""
        short, _, group = name.lower().partition(".")
        known = (self.names["singular"], self.names["plural"], *self.names.get("shortNames", []))
        return short in known and self.resource.endswith(group)


def load(repository: Repository) -> list[Crd]:
    found = []
    for name in (it for it in repository.files if it.startswith("crds/")):
        [crd] = yaml_documents(repository.read(name))
        [version] = crd["spec"]["versions"]
        api_version = f"{crd['spec']['group']}/{version['name']}"
        found.append(Crd(api_version, crd["metadata"]["name"], crd["spec"]["names"], version["schema"]["openAPIV3Schema"]))
    return found


def element(path: str, schema: Schema) -> tuple[str, Schema]:
    """The path and schema of the values in a list or map, or the arguments for any other type."""
    if "items" in schema:
        return element(f"{path}[]", schema["items"])
    if "additionalProperties" in schema:
        return element(f"{path}.*", schema["additionalProperties"])
    return path, schema


def type_name(schema: Schema) -> str:
    if "items" in schema:
        return f"list of {type_name(schema['items'])}"
    if "additionalProperties" in schema:
        return f"map of {type_name(schema['additionalProperties'])}"
    return "integer or string" if schema.get("x-kubernetes-int-or-string") else str(schema["type"])


def literal(value: Any) -> str:
    return code(value if isinstance(value, str) and value else json.dumps(value))


def allowed(schema: Schema) -> str:
    parts = [", ".join(literal(it) for it in schema["enum"] if it is not None)] if "enum" in schema else []
    for suffix, unit in BOUNDS:
        low, high = (f"{schema[key]:.15g}" if key in schema else "" for key in (f"min{suffix}", f"max{suffix}"))
        if low or high:
            parts.append((f"{low} to {high}" if low and high else f"at least {low}" if low else f"at most {high}") + unit)
    if "pattern" in schema:
        parts.append(f"matches {code(schema['pattern'])}")
    inner = schema.get("items") or schema.get("additionalProperties")
    if inner and (each := allowed(inner)):
        parts.append(f"each: {each}")
    return "; ".join(parts)


def row(parent: str, name: str, schema: Schema, is_required: bool) -> list[str]:
    path, inner = element(f"{parent}.{name}", schema)
    return [
        f"[{code(name)}](#{anchor(SAME_FIELDS.get(path, path))})" if "properties" in inner else code(name),
        type_name(schema),
        "yes" if is_required else "",
        literal(schema["default"]) if "default" in schema else "",
        allowed(schema),
        escape(schema.get("description") or inner.get("description", "")),
    ]


def rules(schema: Schema) -> Iterator[str]:
    """The messages of the CEL rules on an object, and on its fields that have no section of their own."""
    for rule in schema.get("x-kubernetes-validations", []):
        yield rule.get("message") or code(rule["rule"])
    for child in (*schema.get("properties", {}).values(), schema.get("items"), schema.get("additionalProperties")):
        if child and "properties" not in child:
            yield from rules(child)


def sections(field: str, outer: Schema) -> Iterator[str]:
    path, schema = element(field, outer)
    if "properties" not in schema or path in SAME_FIELDS:
        return
    fields = schema["properties"].items()
    yield f"{'###' if '.' in path else '##'} {code(path)}"
    yield escape(outer.get("description") or schema.get("description", ""))
    rows = (row(path, name, it, name in schema.get("required", [])) for name, it in fields)
    yield table(["Field", "Type", "Required", "Default", "Allowed values", "Description"], rows)
    if messages := [f"- {escape(it)}" for it in dict.fromkeys(rules(schema))]:
        yield "The API server also checks rules with these error messages:\n\n" + "\n".join(messages)
    for name, it in fields:
        yield from sections(f"{path}.{name}", it)


def page(crd: Crd) -> str:
    short_names = ", ".join(map(code, crd.names.get("shortNames", []))) or "none"
    return generated(
        f"{crd.kind} API reference",
        "crds/",
        escape(crd.schema["description"]),
        INTRODUCTION.format(api_version=crd.api_version, resource=crd.resource, short_names=short_names),
        *(part for name, schema in crd.schema["properties"].items() for part in sections(name, schema)),
    )


def reference(repository: Repository) -> dict[str, str]:
    return {f"{crd.kind.lower()}.md": page(crd) for crd in load(repository)}
