import contextlib
import datetime
import random
import sqlite3
import zoneinfo

import pytest
from euston import _sql, db, events, kv, testing

SCHEMA = "CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT UNIQUE);"
STEPS = [
    *("BEGIN", "/* ; */ begin immediate;", "COMMIT", "END", "ROLLBACK", "commit()", "rollback()"),
    *("SAVEPOINT a", 'SAVEPOINT "B"', "RELEASE A", "RELEASE SAVEPOINT b", "ROLLBACK TO a", "ROLLBACK TRANSACTION TO SAVEPOINT b"),
    *("INSERT INTO t (name) VALUES (:name)", "-- :x\nINSERT INTO t (name) VALUES (:name || ';:y' || :name) RETURNING id"),
    "INSERT OR ROLLBACK INTO t (name) VALUES (:name)",
    *("UPDATE t SET name = name || id WHERE name = :name", "DELETE FROM t WHERE name = @name", "SELECT * FROM t", "SELECT 1; SELECT 2"),
]


@pytest.fixture(autouse=True)
def local(tmp_path):
    (tmp_path / "10_more.sql").write_text("CREATE INDEX i ON t (name);")
    (tmp_path / "2_table.sql").write_text(SCHEMA)
    return testing.reset(tmp_path)


def outcome(connection, step, name):
    try:
        if step.endswith("()"):
            return getattr(connection, step[:-2])(), connection.in_transaction
        cursor = connection.execute(step, {"name": name})
        return cursor.fetchall(), cursor.description, cursor.rowcount, connection.in_transaction
    except sqlite3.Error as error:
        return type(error), connection.in_transaction


@pytest.mark.parametrize("seed", range(20))
def test_the_driver_behaves_like_sqlite3(seed):
    choose = random.Random(seed).choice
    level = choose(["", None])
    ours, theirs = db.connect(isolation_level=level), sqlite3.connect(":memory:", isolation_level=level)
    ours.execute("PRAGMA synchronous = OFF")
    theirs.executescript(SCHEMA + "CREATE INDEX i ON t (name);")
    for _ in range(200):
        step, name = choose(STEPS), choose("abcd")
        assert outcome(ours, step, name) == outcome(theirs, step, name), step


@pytest.mark.parametrize("seed", range(5))
def test_a_script_is_split_only_between_statements(seed):
    choose = random.Random(seed).choice
    statements = ["SELECT ';', \"a;\", [;];", "SELECT 1 /* ; */;", "SELECT 'it''s;' -- ;\n;", "CREATE TRIGGER x AFTER INSERT ON t BEGIN SELECT 1; END;"]
    for _ in range(100):
        chosen = [choose(statements) for _ in range(4)]
        assert _sql.split(";".join(chosen) + "-- end") == chosen
        with contextlib.suppress(sqlite3.ProgrammingError):
            _sql.analyze("".join(choose("'\"[];:-/* \nWITH(") for _ in range(12)))


def test_a_with_block_commits_or_rolls_back():
    connection = db.connect()
    with connection:
        connection.executemany("INSERT INTO t (name) VALUES (?)", [["kept"]])
    with pytest.raises(db.IntegrityError), connection:
        connection.executemany("WITH x AS (SELECT ?) INSERT INTO t (name) SELECT * FROM x", [["undone"], ["kept"]])
    reader = db.connect()
    reader.row_factory = db.Row
    assert [dict(row) for row in reader.execute("SELECT * FROM t")] == [{"id": 1, "name": "kept"}]


def test_a_transaction_that_sqlite_has_ended_can_be_rolled_back():
    connection = db.connect()
    with pytest.raises(db.IntegrityError), connection:
        connection.execute("INSERT OR ROLLBACK INTO t (name) VALUES ('a'), ('a')")
    connection.execute("INSERT INTO t (name) VALUES ('undone')")
    connection.rollback()
    assert connection.execute("SELECT * FROM t").fetchall() == []


@pytest.mark.parametrize(("value", "error"), [(2**63, OverflowError), ("\ud800", UnicodeError), (object(), db.ProgrammingError)])
def test_a_value_that_would_trap_the_sandbox_raises(value, error):
    with pytest.raises(error):
        db.adapt(value)


def test_stores_and_events_work_without_a_cluster(local):
    store = kv.Store()
    store.set("a", "ü")
    assert (store.get("a"), store.increment("b", 2), list(store.keys()), kv.Store("other").get("a")) == ("ü".encode(), 2, ["a", "b"], None)
    identifier = events.publish("shop.order", {"id": 1}, subject="1")
    assert [(event["id"], event["type"], event["subject"], event["data"]) for event in local.events] == [(identifier, "shop.order", "1", {"id": 1})]


def test_sqlalchemy_commits_and_rolls_back():
    import euston.sqlalchemy  # noqa: F401
    import sqlalchemy

    engine = sqlalchemy.create_engine("sqlite+euston://", connect_args={"check_same_thread": False})
    table = sqlalchemy.Table("t", sqlalchemy.MetaData(), autoload_with=engine)
    with engine.connect() as connection:
        connection.execute(table.insert(), {"name": "kept"})
        connection.commit()
        connection.execute(table.insert(), {"name": "undone"})
    assert db.connect().execute("SELECT name FROM t").fetchall() == [("kept",)]


def test_django_computes_dates_as_its_own_backend_does():
    import django
    from django.conf import settings
    from django.core.management import call_command
    from django.db.models import DateField, F, Max, Min, TextField, TimeField, functions

    databases = {"default": {"ENGINE": "euston.django"}, "stock": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
    settings.configure(DATABASES=databases, INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"], TIME_ZONE="UTC")
    django.setup()
    from django.contrib.auth.models import User

    last = datetime.datetime(2020, 12, 25, 23, 59, 59, 999_999, datetime.UTC)
    moments = [last + datetime.timedelta(days=days, hours=days % 2) for days in [*range(14), *range(14, 1200, 23)]]
    extracts = "year iso_year quarter month week day week_day iso_week_day hour minute second".split()
    columns = [functions.Extract("date_joined", kind) for kind in extracts] + [functions.TruncDate("date_joined")]
    columns += [functions.Trunc("date_joined", kind) for kind in "year quarter month week day hour minute second".split()]
    columns += [functions.Trunc("date_joined", "week", DateField()), functions.Trunc("date_joined", "hour", TimeField())]
    # The second in which Berlin's summer time began, the one before it, and a time before 1970.
    moments += [datetime.datetime.fromtimestamp(moment, datetime.UTC) for moment in (1616893200, 1616893199, -1e8 - 0.25)]
    for zone in (zoneinfo.ZoneInfo("Europe/Berlin"), zoneinfo.ZoneInfo("Australia/Lord_Howe"), datetime.timezone(datetime.timedelta(hours=-2.5))):
        columns += [function("date_joined", tzinfo=zone) for function in (functions.TruncDate, functions.TruncTime, functions.TruncMonth, functions.ExtractHour)]
    age = F("date_joined") - last
    columns += [age, F("date_joined") + datetime.timedelta(microseconds=1), F("date_joined") - datetime.timedelta(days=400.5), F("date_joined") + age]
    day = functions.TruncDate("date_joined")
    for span in (datetime.timedelta(days=days) for days in (0, 1, 1.5, -1.5)):
        columns += [functions.Cast(moved, TextField()) for moved in (day + span, day - span, span + day)]
    results = []
    for alias in databases:
        call_command("migrate", database=alias, verbosity=0)
        User.objects.using(alias).bulk_create(User(username=f"{at}%", date_joined=moment) for at, moment in enumerate(moments))
        results.append(list(User.objects.using(alias).filter(username__endswith="%").order_by("id").values_list("date_joined", *columns)))
    assert len(results[0]) == len(moments) and results[0] == results[1]
    spans = [User.objects.using(alias).aggregate(span=Max("date_joined") - Min("date_joined")) for alias in databases]
    assert spans[0] == spans[1]
    for alias in databases:
        with pytest.raises(django.db.DatabaseError):
            User.objects.using(alias).update(last_login=F("date_joined") + datetime.timedelta(days=3_000_000))
    assert sorted(shuffled := list(User.objects.order_by("?").values_list("id"))) != shuffled
