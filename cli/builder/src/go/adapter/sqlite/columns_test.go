package sqlite

import (
	"math/rand/v2"
	"strings"
	"testing"
)

func storedColumns(table string) []column {
	return map[string][]column{"t": {{"A", "date"}, {"B", "boolean"}}, "u": {{"A", "text"}}}[table]
}

func TestAColumnIsFollowedToItsTable(t *testing.T) {
	for text, want := range map[string]string{
		"SELECT t.a, u.a FROM t AS u, u t":                              "text date",
		"SELECT b a, a + 1 AS b FROM t":                                 "boolean ",
		"SELECT * FROM u JOIN t USING (a)":                              "text boolean",
		"SELECT * FROM (SELECT b FROM t), (SELECT a FROM u)":            "boolean text",
		"WITH u(b, a) AS (SELECT * FROM t) SELECT a, b FROM u":          "boolean date",
		"INSERT OR IGNORE INTO main.t SELECT a, 1 FROM u RETURNING *":   "date boolean",
		"UPDATE OR FAIL t SET a = u.a FROM u RETURNING b, (SELECT t.a)": "boolean date",
	} {
		if got := strings.Join(declaredTypes(split(text)[0], []string{"x", "y"}, storedColumns), " "); got != want {
			t.Errorf("%s: got %q", text, got)
		}
	}
}

func addRandom(f *testing.F, start string, parts []string) {
	random := rand.New(rand.NewPCG(8, 3))
	for range 500 {
		text := start
		for range random.IntN(14) {
			text += parts[random.IntN(len(parts))]
		}
		f.Add(text)
	}
}

func FuzzEachColumnHasAStoredTypeOrNone(f *testing.F) {
	for _, start := range []string{"select ", "with "} {
		addRandom(f, start, strings.SplitAfter("select from t a * . , ( ) as with join using natural returning into distinct ", " "))
	}
	f.Fuzz(func(t *testing.T, script string) {
		for _, s := range split(script) {
			if types := declaredTypes(s, []string{"a"}, storedColumns); len(types) != 1 || !strings.Contains("date boolean text INTEGER", types[0]) {
				t.Errorf("got %q", types)
			}
		}
	})
}
