"""Dates and times with SQLite's own functions, in place of the Python functions that Django would register."""

from __future__ import annotations

from typing import Any

from django.db import NotSupportedError
from django.db.backends.sqlite3 import operations
from django.db.backends.utils import split_tzname_delta
from django.db.models import functions

from .zones import offset_template

Sql = tuple[str, tuple[Any, ...]]

# Each uses its operand, {}, once or more. A doubled % is Django's escape.
THURSDAY = "date({0}, '-3 days', 'weekday 4')"
EXTRACTS = {
    **{name: f"strftime('%%{code}', {{0}})" for name, code in zip(("year", "month", "day", "hour", "minute", "second"), "YmdHMS")},
    "quarter": "(strftime('%%m', {0}) + 2) / 3",
    "week_day": "strftime('%%w', {0}) + 1",
    "iso_week_day": "(strftime('%%w', {0}) + 6) %% 7 + 1",
    "week": f"(strftime('%%j', {THURSDAY}) + 6) / 7",
    "iso_year": f"strftime('%%Y', {THURSDAY})",
}
DATE_STARTS = {
    "year": "date({0}, 'start of year')",
    "quarter": "date({0}, 'start of month', -((strftime('%%m', {0}) - 1) %% 3) || ' months')",
    "month": "date({0}, 'start of month')",
    "week": "date({0}, '-6 days', 'weekday 1')",
    "day": "date({0})",
}
TIME_STARTS = {"hour": "%%H:00:00", "minute": "%%H:%%M:00", "second": "%%H:%%M:%%S"}
# SQLite would round 23:59:59.9996 up to the next day.
WHOLE = "substr({0}, 1, CASE WHEN substr({0}, 3, 1) = ':' THEN 8 ELSE 19 END)"
FRACTION = "substr({0}, instr({0} || '.', '.'), 7)"
MICROSECONDS = f"(unixepoch({WHOLE}) * 1000000 + CAST(substr({FRACTION} || '000000', 2, 6) AS INTEGER))"
DAY = 86_400_000_000
# For a point in time, or a duration. A date moves only by whole days.
OPERAND = f"iif(typeof({{0}}) = 'text', {MICROSECONDS}, iif(is_date, ({{0}} / {DAY} - ({{0}} < {{0}} / {DAY} * {DAY})) * {DAY}, {{0}}))"
IS_DATE = "(typeof({0}) = 'text' AND length({0}) = 10)"
# Beyond the years 1 to 9999, this raises "integer overflow".
IS_IN_RANGE = "abs(-9223372036854775807 - (m NOT BETWEEN -62135596800000000 AND 253402300799999999))"
REMAINDER = "(m - (m / 1000000 - (m < m / 1000000 * 1000000)) * 1000000)"
TIMESTAMP = f"datetime((m - {REMAINDER}) / 1000000, 'unixepoch') || iif({REMAINDER}, '.' || substr(1000000 + {REMAINDER}, 2), '')"


def fill(template: str, sql: str, params: Any) -> Sql:
    return template.format(sql), tuple(params) * template.count("{0}")


def random_sql(expression: Any, compiler: Any, connection: Any, stock: Any = functions.Random.as_sqlite, **context: Any) -> Any:
    if isinstance(connection.ops, DatabaseOperations):
        return "((random() & 9007199254740991) / 9007199254740992.0)", []
    return stock(expression, compiler, connection, **context)


functions.Random.as_sqlite = random_sql


class DatabaseOperations(operations.DatabaseOperations):  # type: ignore[misc]
    def _local(self, tzname: str | None) -> str:
        if not (tzname and self.connection.timezone) or tzname == self.connection.timezone_name:
            return WHOLE
        if self.connection.timezone_name != "UTC":
            raise NotSupportedError("the replicated database converts times only from UTC; remove TIME_ZONE from DATABASES")
        name, sign, delta = split_tzname_delta(tzname)
        hours, minutes = map(int, (delta or "0:0").split(":"))
        moment = f"unixepoch({WHOLE}) {sign or '+'} {hours * 3600 + minutes * 60}"
        return f"datetime({moment} + {offset_template(name or 'UTC').format(moment)}, 'unixepoch')"

    def _apply(self, template: str, sql: str, params: Any, tzname: str | None = None) -> Sql:
        return fill(template.format(self._local(tzname)), sql, params)

    def datetime_cast_time_sql(self, sql: str, params: Any, tzname: str | None) -> Sql:
        return fill(f"(time({self._local(tzname)}) || {FRACTION})", sql, params)

    def subtract_temporals(self, internal_type: str, lhs: Sql, rhs: Sql) -> Sql:
        left, right = fill(MICROSECONDS, *lhs), fill(MICROSECONDS, *rhs)
        return f"({left[0]} - {right[0]})", left[1] + right[1]

    def combine_duration_expression(self, connector: str, sub_expressions: list[str]) -> str:
        # It checks the arguments.
        super().combine_duration_expression(connector, sub_expressions)
        left, right = sub_expressions
        if connector in "*/":
            return f"({left} {'* 1.0 /' if connector == '/' else '*'} {right})"
        # Each operand must appear once, because its parameters do.
        operands = f"SELECT a, b, {IS_DATE.format('a')} OR {IS_DATE.format('b')} AS is_date FROM (SELECT {left} AS a, {right} AS b)"
        total = f"SELECT {OPERAND.format('a')} {connector} {OPERAND.format('b')} AS m, (typeof(a) = 'text') != (typeof(b) = 'text') AS is_time, is_date"
        return f"(SELECT iif(is_time, iif({IS_IN_RANGE}, substr({TIMESTAMP}, 1, iif(is_date, 10, 26)), NULL), m) FROM ({total} FROM ({operands})))"

    def datetime_extract_sql(self, lookup_type: str, sql: str, params: Any, tzname: str | None = None) -> Sql:
        return self._apply(f"CAST({EXTRACTS[lookup_type.lower()]} AS INTEGER)", sql, params, tzname)

    date_extract_sql = time_extract_sql = datetime_extract_sql

    def date_trunc_sql(self, lookup_type: str, sql: str, params: Any, tzname: str | None = None) -> Sql:
        return self._apply(DATE_STARTS[lookup_type.lower()], sql, params, tzname)

    def time_trunc_sql(self, lookup_type: str, sql: str, params: Any, tzname: str | None = None) -> Sql:
        return self._apply(f"strftime('{TIME_STARTS[lookup_type.lower()]}', {{0}})", sql, params, tzname)

    def datetime_trunc_sql(self, lookup_type: str, sql: str, params: Any, tzname: str | None) -> Sql:
        kind = lookup_type.lower()
        template = f"datetime({DATE_STARTS[kind]})" if kind in DATE_STARTS else f"strftime('%%Y-%%m-%%d {TIME_STARTS[kind]}', {{0}})"
        return self._apply(template, sql, params, tzname)

    def datetime_cast_date_sql(self, sql: str, params: Any, tzname: str | None) -> Sql:
        return self._apply("date({0})", sql, params, tzname)
