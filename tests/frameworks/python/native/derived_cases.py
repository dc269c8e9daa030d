"""Packages without a recipe. euston.toml names frozenlist (Cython), tiktoken (setuptools-rust) and ujson (C++)."""

import copy
import dataclasses
import datetime
import hashlib
import pickle
import uuid
from collections.abc import Iterator

import brotli
import frozenlist
import jiter
import jsonschema
import nh3
import orjson
import regex
import rpds
import tiktoken
import ujson
from cases import outcome

Rows = Iterator[tuple[object, ...]]
DOCUMENT = '{"a": [1, -2.5e-3, null, true, 9007199254740993, 1e308], "é": "\\ud83d\\ude00\\n"}'


@dataclasses.dataclass
class Order:
    id: uuid.UUID
    at: datetime.datetime


def schemas() -> Rows:
    first = rpds.HashTrieMap({"a": 1})
    yield sorted(first.insert("b", 2).items()), dict(first), outcome(first.remove, "c"), pickle.loads(pickle.dumps(rpds.List([1, 2]))), type(first)
    schema = {"$defs": {"n": {"type": "integer", "minimum": 3}}, "properties": {"a": {"items": {"$ref": "#/$defs/n"}}}, "required": ["b"]}
    yield sorted(error.message for error in jsonschema.Draft202012Validator(schema).iter_errors({"a": [1, "x", 5]}))


def json() -> Rows:
    for loads in (lambda text: jiter.from_json(text.encode()), orjson.loads, ujson.loads):
        yield loads(DOCUMENT), loads(str(2**63 - 1)), outcome(loads, '{"a": '), outcome(loads, "[" * 2000)
    yield jiter.from_json(b'{"a": [1, "tw', partial_mode="trailing-strings"), jiter.from_json(b"1" * 40)
    order = Order(uuid.UUID(int=2**100), datetime.datetime(2040, 2, 29, 1, 2, 3, 4, datetime.timezone.utc))
    yield orjson.dumps({"z": order, "n": [2**40, -(2**63), 0.1, "é€😀"]}, option=orjson.OPT_SORT_KEYS), outcome(orjson.dumps, 2**64), outcome(orjson.dumps, {1})
    yield ujson.dumps([0.1, 1e-7, 2**70, "é/😀"]), outcome(ujson.dumps, object())


def text() -> Rows:
    found = regex.match(r"(?<word>\p{L}+\s?)+(?<n>\d{2})", "Größe κόσμος 42")
    yield found.captures("word"), found.spans("word"), found.lastgroup, found.groupdict(), copy.copy(found).span(), found.detach_string()
    yield regex.search(r"(?:colour){e<=1}", "a color").fuzzy_counts, regex.findall(r"\X", "e\u0301🇩🇪"), regex.sub(r"(?fi)strasse", "-", "Straße")
    yield [one[0] for one in regex.finditer(r"\((?:[^()]|(?R))*\)", "(a(b))(c")], list(regex.splititer(",", "a,b")), outcome(regex.compile, "(")
    html = '<a href="javascript:x()" onclick=y>é</a><script>z</script><b><a href="https://bücher.example/">b'
    yield nh3.clean(html), nh3.clean(html, tags={"a"}, attribute_filter=lambda _tag, _name, value: value.upper()), nh3.clean_text("<&>")
    ranks = {bytes([byte]): byte for byte in range(256)} | {b"ab": 256, b"abc": 257}
    encoding = tiktoken.Encoding("own", pat_str=r"\p{L}+|\s+(?!\S)|.", mergeable_ranks=ranks, special_tokens={"<end>": 258})
    yield encoding.encode("abc abé<end>", allowed_special="all"), encoding.decode([257, 32]), outcome(encoding.decode, [999])


def rows() -> Rows:
    for group in (schemas, json, text):
        yield from group()
    data = "".join(f"the row {number * number} " for number in range(5000)).encode()
    for quality in (1, 5, 11):
        packed = brotli.compress(data, quality=quality)
        yield quality, brotli.decompress(packed) == data, len(packed) < len(data) / 3, outcome(brotli.decompress, packed[:-1])
    yield hashlib.sha256(brotli.compress(data, quality=11)).hexdigest(), brotli.Decompressor().process(b"\x8b\x01\x80text\x03")
    items = frozenlist.FrozenList([1])
    items.freeze()
    yield items, type(items).__module__, outcome(items.append, 2)
