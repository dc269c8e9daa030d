package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestAProjectsFlagsAreReadAsACommandLineOrRefused(t *testing.T) {
	for list, want := range map[string]string{
		``: `[] <nil>`,
		`["-tags", "a,b", "--ldflags=-X 'a.b=c d'", "-v"]`: `[-tags=a,b -ldflags=-X 'a.b=c d' -v=true] <nil>`,
		`["-o", "file"]`:          `cannot have "-o"; it accepts -tags, `,
		`["-overlay=file"]`:       `cannot have "-overlay=file"`,
		`["-buildmode=c-shared"]`: `cannot have "-buildmode=c-shared"`,
		`["tags=a"]`:              `cannot have "tags=a"`,
		`["-v", "./cmd"]`:         `cannot have "./cmd"`,
		`["-tags"]`:               `lacks the value of -tags`,
		`-tags=a`:                 `is not a JSON list`,
	} {
		flags, err := parseProjectFlags(list)
		if got := fmt.Sprint(flags.arguments(), err); !strings.Contains(got, want) {
			t.Errorf("%s: %s", list, got)
		}
	}
}

func FuzzAcceptedFlagsSurviveTheirOwnArguments(f *testing.F) {
	random, words := rand.New(rand.NewPCG(8, 4)), strings.Fields("-tags --tags=a -v -o = - -- -ldflags=-s -p -x=")
	for range 200 {
		list, _ := json.Marshal([]string{words[random.IntN(len(words))], words[random.IntN(len(words))]})
		f.Add(string(list))
	}
	f.Fuzz(func(t *testing.T, list string) {
		if flags, err := parseProjectFlags(list); err == nil {
			written, _ := json.Marshal(flags.arguments())
			if again, err := parseProjectFlags(string(written)); err != nil || !slices.Equal(again, flags) {
				t.Errorf("%s: %v, %v", list, again, err)
			}
		}
	})
}
