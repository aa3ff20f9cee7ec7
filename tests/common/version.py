"""The version in Cargo.toml, which the manual and the examples use, and the tag of the images under test."""

import os
import tomllib
from pathlib import Path

SOURCE_VERSION = tomllib.loads((Path(__file__).parents[2] / "Cargo.toml").read_text())["workspace"]["package"]["version"]
IMAGE_TAG = os.environ.get("OTTLA_VERSION", SOURCE_VERSION)
