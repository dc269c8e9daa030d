"""Dates and times with SQLite's own functions, in place of the Python functions that Django would register."""

from __future__ import annotations

from typing import Any

from django.db import NotSupportedError
from django.db.backends.sqlite3 import operations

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


class DatabaseOperations(operations.DatabaseOperations):  # type: ignore[misc]
    def _apply(self, template: str, sql: str, params: Any, tzname: str | None = None) -> Sql:
        if tzname and tzname != self.connection.timezone_name:
            raise NotSupportedError(f"the replicated database cannot convert times to {tzname}; compare with a range, or pass tzinfo=datetime.UTC")
        # SQLite would round 23:59:59.9996 up to the next day.
        operand = f"substr({sql}, 1, CASE WHEN substr({sql}, 3, 1) = ':' THEN 8 ELSE 19 END)"
        return template.format(operand), tuple(params) * 2 * template.count("{0}")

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
