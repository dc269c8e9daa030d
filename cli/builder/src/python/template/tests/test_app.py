"""Run with `pytest`, after `pip install pytest -r requirements.txt`. It needs no cluster."""

from app import app
from euston import testing


def test_visits_are_counted():
    testing.reset(migrations="migrations")
    client = app.test_client()
    assert client.post("/visits").text == "Visit 1\n"
    assert client.post("/visits").text == "Visit 2\n"
