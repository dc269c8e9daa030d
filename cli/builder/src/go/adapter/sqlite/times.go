// How drivers for files recognise times.

package sqlite

import (
	"strings"
	"time"
)

// TimeLayouts starts with the one for writing.
func TimeLayouts() (all []string) {
	for _, clock := range []string{"15:04:05.999999999-07:00", "15:04:05.999999999", "15:04:05", "15:04"} {
		all = append(all, time.DateOnly+" "+clock, time.DateOnly+"T"+clock)
	}
	return append(all, time.DateOnly)
}

// IsTimeType takes a declared type in upper case.
func IsTimeType(declared string) bool {
	return declared == "DATE" || declared == "DATETIME" || declared == "TIMESTAMP"
}

// ParseInUTC differs from time.Parse in never giving a time the local zone.
func ParseInUTC(layout, text string) (time.Time, error) {
	return time.ParseInLocation(layout, text, time.UTC)
}

// TimeOfText uses the first layout that parse accepts.
func TimeOfText(text string, layouts []string, parse func(layout, text string) (time.Time, error)) (time.Time, bool) {
	for _, layout := range layouts {
		if parsed, err := parse(layout, strings.TrimSuffix(text, "Z")); err == nil {
			return parsed, true
		}
	}
	return time.Time{}, false
}

// TimeOfNumber takes a number with 13 digits for milliseconds, and a smaller one for seconds.
func TimeOfNumber(n int64) time.Time {
	if max(n, -n) > 1e12 {
		return time.UnixMilli(n).UTC()
	}
	return time.Unix(n, 0)
}
