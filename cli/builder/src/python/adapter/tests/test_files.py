"""A file that stands for the replicated database, beside a real one."""

import random
import sqlite3

import pytest
from euston import _file, testing
from test_services import SCHEMA, STEPS, outcome

TABLES = """
CREATE TABLE a (id INTEGER PRIMARY KEY, at marked(3), plain TEXT);
CREATE TABLE b (a REFERENCES a ON DELETE CASCADE, at TEXT);
CREATE VIEW v AS SELECT at AS renamed FROM a;
INSERT INTO a VALUES (1, 'x', 'y'), (2, NULL, 'z'), (3, 7, '');
INSERT INTO b VALUES (1, 'w');
"""
QUERIES = [
    "SELECT * FROM a WHERE plain != :name",
    "SELECT b.at, A.at AS other, a.at || '' AS at FROM A JOIN b ON a.id >= b.a -- end",
    'SELECT plain AS "p [marked]", renamed FROM a, v;',
    "WITH c AS (SELECT at AS x FROM a) SELECT x FROM c",
    "DELETE FROM a RETURNING id, at",
    "SELECT * FROM b",
]


def both(**options):
    testing.reset(None)
    connections = _file.connect("default", False, "app.db", **options), sqlite3.connect(":memory:", **options)
    for connection in connections:
        connection.executescript("PRAGMA synchronous = OFF;" + SCHEMA + TABLES)
    return connections


@pytest.mark.parametrize("seed", range(5))
def test_transactions_behave_as_in_a_file(seed):
    choose = random.Random(seed).choice
    ours, theirs = both(isolation_level=choose(["", None]))
    for _ in range(200):
        step, name = choose(STEPS), choose("abcd")
        assert outcome(ours, step, name) == outcome(theirs, step, name), step


def test_converters_apply_to_the_same_columns_and_foreign_keys_are_off(monkeypatch):
    monkeypatch.setitem(sqlite3.converters, "MARKED", lambda data: [data])
    ours, theirs = both(detect_types=sqlite3.PARSE_DECLTYPES | sqlite3.PARSE_COLNAMES)
    for query in QUERIES:
        assert outcome(ours, query, "") == outcome(theirs, query, ""), query


def test_factories_keep_their_methods():
    class Cursor(sqlite3.Cursor):
        def execute(self, sql):
            return super().execute(sql.replace("%s", "plain"))

    class Connection(sqlite3.Connection):
        def __init__(self, *args, **options):
            super().__init__(*args, **options)
            self.row_factory, self.text_factory = sqlite3.Row, bytes

    for connection in both(factory=Connection):
        assert isinstance(connection, Connection)
        assert dict(connection.cursor(Cursor).execute("SELECT %s FROM a").fetchone()) == {"plain": b"y"}


def test_what_the_node_cannot_do_fails_by_name():
    ours, theirs = both()
    ours.create_function("lower", 1, str.casefold)
    assert ours.execute("SELECT 'lower(' AS lower").fetchall() == [("lower(",)]
    with pytest.raises(sqlite3.NotSupportedError, match="LOWER"):
        ours.execute("SELECT lower('Ä')")
    with pytest.raises(sqlite3.NotSupportedError, match="backup"):
        ours.backup(theirs)
    with pytest.raises(sqlite3.OperationalError, match="readonly"):
        _file.connect("default", True, "app.db").execute("DELETE FROM a")
