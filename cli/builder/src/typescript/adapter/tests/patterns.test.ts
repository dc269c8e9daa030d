// The choice of date patterns. tests/frameworks/node/compiled compares it with Node.js, on CLDR's data.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Patterns } from "../process/intl/patterns.ts";
import { optionsOf } from "../process/intl/skeletons.ts";

const [N, TWO] = ["numeric", "2-digit"];
const german = new Patterns({
  dateFormat: { long: "d. MMMM y", short: "dd.MM.yy" },
  timeFormat: { medium: "HH:mm:ss", short: "HH:mm" },
  dateTimeFormatAtTime: { full: "{1} 'um' {0}", long: "{1} 'um' {0}", medium: "{1}, {0}", short: "{1}, {0}" },
  availableFormats: { H: "HH 'Uhr'", Hm: "HH:mm", MMM: "LLL", h: "h a", hm: "h:mm a", yMd: "d.M.y" },
  appendItems: {},
});

test("a pattern has the wanted widths, unless the locale declares others", () => {
  for (const [options, expected, hour = "H"] of [
    [{ hour: N, minute: N }, "HH:mm"],
    [{ hour: N, minute: TWO }, "H:mm"],
    [{ month: "long" }, "LLLL"],
    [{ year: N, month: "long", day: N, hour: N, timeZoneName: "long" }, "d. MMMM y 'um' HH 'Uhr' zzzz"],
    [{ hour: TWO, minute: TWO, second: TWO, fractionalSecondDigits: 2 }, "HH:mm:ss,SS"],
    [{ timeStyle: "short" }, "hh:mm a", "h"],
  ] as const) assert.equal(german.choose(options, hour, ","), expected);
});

test("every set of fields gets a pattern with exactly those", () => {
  const all = Object.entries({ weekday: "long", era: "short", year: N, month: "short", day: N, dayPeriod: "short", hour: N, minute: N, second: N, timeZoneName: "short" });
  for (let bits = 1; bits < 2 ** all.length; bits++) {
    const options = Object.fromEntries(all.filter((_, index) => bits & (1 << index)));
    assert.deepEqual(Object.keys(optionsOf(german.choose(options, "h", ","))), Object.keys(options));
  }
});
