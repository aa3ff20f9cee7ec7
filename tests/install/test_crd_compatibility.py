"""tools/crd_compatibility.py tells breaking changes of a CRD from safe ones."""

import runpy
import shutil
import subprocess
import sys

import pytest
from containers import ROOT

pytestmark = pytest.mark.fast

TOOL = runpy.run_path(str(ROOT / "tools/crd_compatibility.py"))
CRD = """
spec:
  group: ottla.dev
  scope: Namespaced
  names: {kind: Thing, plural: things, singular: thing, shortNames: [th]}
  versions:
    - name: v1
      served: true
      subresources: {status: {}}
      selectableFields: [{jsonPath: .mode}]
      schema:
        openAPIV3Schema:
          required: [mode]
          x-kubernetes-validations: [{rule: self.size > 0, message: too small}]
          properties:
            mode: {type: string, enum: [a, b], default: a, description: The mode}
            size: {type: integer, minimum: 0, maximum: 9, nullable: true}
            hosts: {type: array, items: {properties: {description: {pattern: ^x}}}}
            labels: {additionalProperties: {maxLength: 5}}
            raw: {x-kubernetes-preserve-unknown-fields: true}
"""
# The reverse of each is safe.
NARROWED = [
    ("enum: [a, b]", "enum: [a]"),
    ("type: integer", "type: integer, enum: [1]"),
    ("minimum: 0", "minimum: 1"),
    ("maximum: 9", "maximum: 8"),
    ("maxLength: 5", "maxLength: 4"),
    ("type: array", "type: array, maxItems: 0"),
    ("type: string", "type: string, pattern: a"),
    (", nullable: true", ""),
    ("required: [mode]", "required: [mode, size]"),
    ("too small}", "too small}, {rule: self.size < 5}"),
    ("description: {pattern: ^x}", ""),
    ("x-kubernetes-preserve-unknown-fields: true", ""),
    ("[th]", "[]"),
    ("status: {}", ""),
    ("{jsonPath: .mode}", ""),
    ("served: true", "served: false"),
]
CHANGED = [
    ("type: integer", "type: string"),
    ("default: a", "default: b"),
    ("^x", "^y"),
    ("Namespaced", "Cluster"),
    ("things", "thingies"),
    ("type: array", "type: array, x-kubernetes-list-type: set"),
    ("raw: {", "raw: {properties: {key: {type: string}}, "),
]


def problems(old, new, reviewed=()):
    return TOOL["problems"]({"1.0": TOOL["crd_fields"]([old])}, TOOL["crd_fields"]([new]), set(reviewed))


@pytest.mark.parametrize("old, new", NARROWED + CHANGED)
def test_a_breaking_change_is_reported(old, new):
    assert problems(CRD, CRD.replace(old, new))


@pytest.mark.parametrize("new, old", [*NARROWED, ("The mode", "A mode"), ("too small", "tiny")])
def test_a_safe_change_passes(old, new):
    assert problems(CRD.replace(new, old), CRD) == []


def test_a_review_covers_only_its_change():
    reviewed = ['Thing/v1.hosts[].description: pattern changed from "^x" to "x"']

    assert problems(CRD, CRD.replace("^x", "x"), reviewed) == []
    unreviewed, stale = problems(CRD, CRD.replace("^x", "y"), reviewed)
    assert unreviewed.startswith("since 1.0") and stale.startswith("reviewed, but")


@pytest.mark.parametrize(
    "file, message",
    [
        ("crds/kafkausers.ottla.dev.yaml", "KafkaUser/v1alpha1.spec: removed"),
        ("tests/released-crds/0.3.0.json", "no file for 0.3.0."),
    ],
)
def test_a_deleted_file_fails_the_check_without_git(tmp_path, file, message):
    for directory in ("crds", "tools", "tests/released-crds"):
        shutil.copytree(ROOT / directory, tmp_path / directory)
    for name in ("Cargo.toml", "CHANGELOG.md"):
        shutil.copy(ROOT / name, tmp_path)
    (tmp_path / file).unlink()

    done = subprocess.run([sys.executable, tmp_path / "tools/crd_compatibility.py"], capture_output=True, text=True)

    assert done.returncode == 1 and message in done.stdout + done.stderr
