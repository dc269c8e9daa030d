// The fields of a date format, as the bits of a number. The build groups a locale's patterns by them, and process/intl selects groups.

/** Options of `DateTimeFormat`, and their letters in a skeleton (UTS #35, part 4). */
const FIELDS = Object.entries({ hour: /[hHkK]/, minute: /m/, second: /s/, dayPeriod: /[bB]/, timeZoneName: /[zZOvVxX]/, era: /G/, year: /[yYuUr]/, month: /[ML]/, day: /d/, weekday: /[Eec]/ });

/** @param {(name: string, letters: RegExp) => unknown} isPresent */
export function fieldBits(isPresent) {
  return FIELDS.reduce((bits, [name, letters], index) => (isPresent(name, letters) ? bits | (1 << index) : bits), 0);
}
