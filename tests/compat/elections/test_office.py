"""The officers' database of each release is migrated, and a skipped migration is noticed.

`test_cluster.py` would notice it too, but needs a whole cluster and names only a failing page.
"""

import inspect
import runpy
import sqlite3
from contextlib import closing

import pytest

from ballot.office import database
from tests.compat.releases import ARCHIVES, archives

COLUMNS = """
select t.name || '.' || c.name from sqlite_master t, pragma_table_info(t.name) c
where t.type = 'table'
"""


def missing_columns(store_class, data):
    """Returns the columns of a new database that the archive's lacks after it was opened."""

    def columns(file):
        store_class(file).close()
        with closing(sqlite3.connect(file)) as db:
            return {name for (name,) in db.execute(COLUMNS)}

    (old,) = data.rglob("office-CA.sqlite")
    return columns(data / "new.sqlite") - columns(old)


@pytest.mark.parametrize("archive", archives("", since="104c51b"))
def test_the_database_gets_all_columns_of_a_new_one(data):
    assert missing_columns(database.OfficeStore, data) == set()


@pytest.mark.parametrize("archive", archives("", after="39bb7efe"))
def test_the_database_still_knows_who_has_no_link(data, expected):
    sealed = expected["votes"]["office"]["sealed"]
    archived = expected["votes"]["meetings"]["archived"]["key"]
    with closing(database.OfficeStore(next(data.rglob("office-CA.sqlite")))) as store:
        unsent = store.unsent_invitations(sealed, store.members(sealed))
        vote = store.archived_vote(archived)
    assert (len(unsent.states), len(unsent.printed)) == (0, 10)
    assert (vote.unsent, vote.no_address) == ((1, 0), 1)


@pytest.mark.parametrize("archive", [ARCHIVES / "104c51b.tar.xz"], ids=["format 1"])
def test_a_skipped_migration_is_noticed(data):
    source, copy = inspect.getsource(database), data / "patched.py"
    assert source.count("[found:]") == 1, "the migration has changed: adapt this patch"
    copy.write_text(source.replace("[found:]", "[found : 2 if found else None]"))
    patched = runpy.run_path(str(copy), run_name=database.__name__)["OfficeStore"]
    assert "officers.email" in missing_columns(patched, data)
