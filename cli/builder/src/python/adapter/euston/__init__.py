"""Euston's services for an application: `db`, `kv` and `events`. Outside a sandbox they use `testing`'s stand-ins."""

from . import db, events, kv
from ._backend import EustonError

__all__ = ["EustonError", "db", "events", "kv"]
