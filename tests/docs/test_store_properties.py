"""The reference of an object store's properties follows the parser."""

import pytest
import store_properties
from repository import SourceError

pytestmark = pytest.mark.fast

PARSER = 'properties.secret("storage.proxy.password")?;\n'
ROW = '"storage.proxy.password" = ["none", "The password"]\n'


def files(parser, table):
    return {store_properties.SOURCE + "mod.rs": parser, store_properties.TABLE: table}


def test_the_page_shows_which_properties_accept_a_file_and_which_are_ignored(repository):
    [page] = store_properties.reference(repository(files(PARSER, ROW))).values()
    assert "| `storage.proxy.password` | none | yes | The password |" in page
    assert "- `chunk.size`" in page


def test_a_parsed_property_needs_a_row(repository):
    with pytest.raises(SourceError, match="add storage.new,"):
        store_properties.reference(repository(files(PARSER + 'properties.take("storage.new");', ROW)))


def test_a_row_needs_a_parsed_property(repository):
    with pytest.raises(SourceError, match="remove storage.old,"):
        store_properties.reference(repository(files(PARSER, ROW + '"storage.old" = ["none", "Gone"]')))
