from pathlib import Path

import pytest
from euston import db, testing

PUBLISH = "INSERT INTO euston_events (type, data) VALUES (?, ?)"


def test_events_are_collected_when_their_transaction_commits() -> None:
    local, connection = testing.reset(None), db.connect()
    connection.execute(PUBLISH, ["rolled back", None])
    connection.rollback()
    connection.execute(PUBLISH, ["json", '{"id": 1}'])
    connection.execute("SAVEPOINT a")
    connection.execute(PUBLISH, ["rolled back", None])
    connection.execute("ROLLBACK TO a")
    with pytest.raises(db.Error, match="type must not be empty"):
        connection.execute(PUBLISH, [None, None])
    connection.execute(PUBLISH, ["text", "ü"])
    assert local.events == []
    connection.commit()
    assert db.connect().execute("SELECT * FROM euston_events").fetchall() == []
    assert [(event["type"], event["data"]) for event in local.events] == [("json", {"id": 1}), ("text", "ü")]


@pytest.mark.parametrize(("own", "published"), [("", [42]), ("CREATE TABLE euston_events (type, data, own);", [])])
def test_a_trigger_publishes_unless_the_project_has_a_table_of_that_name(tmp_path: Path, own: str, published: list[int]) -> None:
    trigger = "CREATE TRIGGER g AFTER INSERT ON t BEGIN INSERT INTO euston_events (type, data) VALUES ('t', new.a); END"
    (tmp_path / "1.sql").write_text(f"{own} CREATE TABLE t (a); {trigger}")
    local = testing.reset(tmp_path)
    assert db.connect(isolation_level=None).execute("INSERT INTO t VALUES (42)").rowcount == 1
    assert [event["data"] for event in local.events] == published
