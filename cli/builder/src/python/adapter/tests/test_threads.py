"""The parts of process mode that share the node's tokens and transactions among threads, with mocks for the node and the extension."""

import asyncio
import contextvars
import importlib
import os
import sys
from types import SimpleNamespace
from unittest import mock

import pytest
from euston import db
from euston_guest import phase, process


class Database:
    def __init__(self, _label):
        self.connection = None

    def execute(self, sql, _parameters):
        return self.execute_converted(sql, [])

    def execute_converted(self, _sql, _values):
        return [], []


@pytest.fixture
def guest(monkeypatch):
    """Its function `load` imports a module of process mode."""
    bindings, native = mock.Mock(), mock.Mock(STATEMENTS=range(2, 9))
    stores = SimpleNamespace(Database=Database, Bucket=object, convert=list)
    mocks = {"euston_guest.process.bindings": bindings, "euston_guest.process.native": native, "euston_guest.stores": stores}
    monkeypatch.setattr(phase, "is_build", False)
    with mock.patch.dict(sys.modules, mocks), mock.patch.dict(vars(process)):
        yield SimpleNamespace(server=bindings.server, native=native.NATIVE, load=lambda name: importlib.import_module(f"{process.__name__}.{name}"))


def test_a_response_continues_if_a_wait_for_the_body_has_taken_its_token(guest):
    exchange, flow = guest.load("wsgi").WsgiExchange(mock.Mock(has_body=True)), guest.server.Flow
    guest.server.respond.return_value, guest.server.status.return_value = flow.FULL, flow.OPEN
    guest.server.read.side_effect = [SimpleNamespace(data=b"", is_last=False), SimpleNamespace(data=b"second", is_last=True)]
    # The node reports both changes before the first wait, so they are one token.
    guest.native.wait_for_token.side_effect = [None, AssertionError("no further token comes")]
    write = exchange.start_response("200 OK", [])
    write(b"first")
    write(exchange.next_part())
    guest.server.write.assert_called_once_with(exchange.id, b"second", False)


def test_the_loop_takes_tokens_only_for_the_asgi_server(guest):
    reader, writer = os.pipe()
    os.close(writer)
    guest.native.token_descriptor.return_value, guest.native.take_tokens.return_value = reader, (7).to_bytes(4, sys.byteorder)
    with asyncio.Runner(loop_factory=guest.load("loop").Loop) as runner:
        runner.run(asyncio.sleep(0.01))
        guest.native.take_tokens.assert_not_called()
        selector, reported = runner.get_loop()._selector, asyncio.Event()
        selector.claim_tokens()
        selector.listeners[7] = reported.set
        assert runner.run(asyncio.wait_for(reported.wait(), 60))


@pytest.fixture
def connection(guest, monkeypatch):
    monkeypatch.setattr(db, "current", guest.load("services").ProcessBackend)
    yield (connection := db.connect())
    connection.close()


def test_a_transaction_that_another_request_ends_meanwhile_is_not_the_callers(guest, connection):
    exchanges, owner = guest.load("exchange"), contextvars.Context()
    owner.run(exchanges.CURRENT.set, exchanges.Exchange(mock.Mock()))
    owner.run(connection.execute, "BEGIN")

    def open_after_a_thread_switch():
        del connection._open
        owner.run(connection.commit)
        return connection._open()

    connection._open = open_after_a_thread_switch
    assert not connection.in_transaction


def test_a_statement_outside_a_transaction_holds_its_connection_until_it_has_ended(connection, monkeypatch):
    monkeypatch.setattr("threading.active_count", lambda: 2)
    session, obstacles = connection._open(), []
    execute = session.execute_now

    def execute_before_a_thread_switch(*args):
        rows = execute(*args)
        obstacles.append(session.obstacle("BEGIN"))
        return rows

    session.execute_now = execute_before_a_thread_switch
    connection.execute("CREATE TABLE t (a)")
    assert obstacles == [session] and session.obstacle("BEGIN") is None
