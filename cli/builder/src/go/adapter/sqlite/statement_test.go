package sqlite

import (
	"database/sql/driver"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestAScriptIsSplitOnlyBetweenStatements(t *testing.T) {
	for script, want := range map[string]string{
		" ; -- a;\n /* ; ": "",
		"\uFEFFselect ';''', \";\", [;], `;`; delete":                                          "SELECT DELETE",
		"WITH a(b) AS (SELECT 1) UPDATE c; WITH a VALUES 1":                                    "UPDATE VALUES",
		"create temp trigger t begin select case 1 when 1 then 2 end; delete from a; end; end": "CREATE END",
	} {
		var verbs []string
		for _, s := range split(script) {
			verbs = append(verbs, s.verb())
		}
		if got := strings.Join(verbs, " "); got != want {
			t.Errorf("%s: got %q", script, got)
		}
	}
}

func TestTransactionsAreFollowedThroughSavepoints(t *testing.T) {
	for script, want := range map[string]int{
		"begin; savepoint a; release a":                       1,
		"savepoint a; savepoint b; release savepoint \"A\"":   0,
		"savepoint a; savepoint a; release a":                 1,
		"savepoint a; savepoint b; rollback to savepoint [a]": 1,
		"begin; savepoint a; rollback transaction":            0,
		"begin immediate; select 'commit'":                    1,
	} {
		var levels []string
		for _, s := range split(script) {
			levels = s.levelsAfter(levels)
		}
		if len(levels) != want {
			t.Errorf("%s: got %q", script, levels)
		}
	}
}

var twoArguments = []driver.NamedValue{{Name: "a", Value: "first"}, {Name: "b", Value: true}}

func TestArgumentsAreOrderedAsSQLiteNumbersItsParameters(t *testing.T) {
	for text, want := range map[string]string{
		"?, '?', ?":  "[first 1] <nil>",
		"?2, ?1":     "[first 1] <nil>",
		"$2, $1, $2": "[1 first] <nil>",
		"@b, :a":     "[1 first] <nil>",
		":a, :c":     "[] the parameter :c has no argument",
		"$1, $3":     "[] the parameter $3 has no argument",
		"?2, ?":      "[] the statement has 3 parameters, but got 2 arguments",
	} {
		if got := fmt.Sprint(split(text)[0].bind(twoArguments)); got != want {
			t.Errorf("%s: got %s", text, got)
		}
	}
}

func FuzzAStatementSplitsIntoItself(f *testing.F) {
	parts := strings.Split(`;|'|"|[|--|/*|*/|?|9|$|:|é| |(|)|with |create trigger |end|rollback to |release |`+"\n", "|")
	random := rand.New(rand.NewPCG(6, 4))
	for range 500 {
		var script string
		for range random.IntN(12) {
			script += parts[random.IntN(len(parts))]
		}
		f.Add(script)
	}
	f.Fuzz(func(t *testing.T, script string) {
		for _, s := range split(script) {
			s.verb()
			s.levelsAfter(nil)
			s.bind(twoArguments)
			if again := split(s.text); len(again) != 1 || !slices.Equal(again[0].tokens, s.tokens) {
				t.Errorf("%q became %q", s, again)
			}
		}
	})
}
