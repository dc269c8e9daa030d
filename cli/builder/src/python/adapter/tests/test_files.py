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


def test_a_write_that_starts_with_a_cte_needs_no_commit():
    for connection in both():
        connection.execute("WITH x AS (SELECT 'kept') INSERT INTO t (name) SELECT * FROM x")
        connection.rollback()
        assert connection.execute("SELECT name FROM t").fetchall() == [("kept",)]


def test_a_transaction_follows_one_that_a_trigger_has_ended(monkeypatch):
    def like_the_node(*args, execute=testing.LocalSession.execute):
        try:
            return execute(*args)
        except sqlite3.IntegrityError as error:
            raise sqlite3.OperationalError(str(error)) from None

    monkeypatch.setattr(testing.LocalSession, "execute", like_the_node)
    for connection in both():
        connection.execute("CREATE TRIGGER guard BEFORE DELETE ON a BEGIN SELECT RAISE(ROLLBACK, 'refused'); END")
        with pytest.raises(sqlite3.DatabaseError, match="refused"):
            connection.execute("DELETE FROM a")
        connection.execute("INSERT INTO t (name) VALUES ('undone')")
        connection.rollback()
        assert connection.execute("SELECT * FROM t").fetchall() == []


def test_a_row_factory_applies_when_a_row_is_fetched():
    for connection in both():
        cursor = connection.execute("SELECT id FROM a")
        assert cursor.fetchone() == (1,)
        cursor.row_factory = lambda *args: dict(sqlite3.Row(*args))
        assert cursor.fetchone() == {"id": 2}
        cursor.row_factory = None
        assert cursor.fetchall() == [(3,)]


def test_executemany_discards_earlier_rows_and_keeps_lastrowid():
    for connection in both():
        insert = "INSERT INTO t (name) VALUES (?)"
        cursor = connection.execute(insert, "a").executemany(insert, "bc")
        assert (cursor.lastrowid, cursor.rowcount) == (1, 2)
        assert cursor.execute("SELECT * FROM t").executemany(insert, []).fetchall() == []


def test_parameters_end_at_their_length():
    class Longer:
        def __len__(self):
            return 1

        def __getitem__(self, index):
            return "ab"[index]

    for connection in both():
        assert connection.execute("SELECT ?", Longer()).fetchall() == [("a",)]


def test_a_failing_trace_callback_does_not_stop_its_statement():
    for connection in both():
        connection.set_trace_callback(int)
        assert connection.execute("DELETE FROM a").rowcount == 3


@pytest.mark.parametrize(
    "sql",
    [
        "INSERT INTO a (id) VALUES (1)",
        "INSERT INTO a (id) VALUES ('text')",
        "INSERT INTO k VALUES (1, 1, 2)",
        "INSERT INTO k VALUES (2, 2, 1)",
        "INSERT INTO k VALUES (2, 2, NULL)",
        "INSERT INTO k VALUES (2, 2, -1)",
        "INSERT INTO b VALUES (9, '')",
        "SELECT * FROM absent",
    ],
)
def test_errors_have_the_same_extended_codes(sql):
    codes = []
    for connection in both():
        connection.executescript("PRAGMA foreign_keys = ON; CREATE TABLE k (x, y, z NOT NULL UNIQUE CHECK (z > 0), PRIMARY KEY (y, x)); INSERT INTO k VALUES (1, 1, 1)")
        with pytest.raises(sqlite3.Error) as raised:
            connection.execute(sql)
        codes.append((raised.value.sqlite_errorname, raised.value.sqlite_errorcode))
    assert codes[0] == codes[1]
