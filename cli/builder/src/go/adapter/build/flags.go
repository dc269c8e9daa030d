package main

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// It has `flags` of euston.toml, as a JSON list.
const flagsVariable = "EUSTON_BUILD_FLAGS"

// The flags of go build that euston.toml may have. The others select another kind of output, or are the adapter's own.
var (
	valueFlags  = strings.Fields("tags ldflags gcflags asmflags mod modfile pgo p")
	switchFlags = strings.Fields("buildvcs trimpath modcacherw v x")
)

// A buildFlag has no dashes. A switch without a value has "true".
type buildFlag struct{ name, value string }

// The last flag of a name wins.
type buildFlags []buildFlag

func parseFlag(text string) (_ buildFlag, hasValue bool) {
	name, value, hasValue := strings.Cut(text, "=")
	if !hasValue {
		value = "true"
	}
	return buildFlag{strings.TrimPrefix(strings.TrimPrefix(name, "-"), "-"), value}, hasValue
}

var flagPattern = regexp.MustCompile(`"([^"]*)"|'([^']*)'|(\S+)`)

// parseGOFLAGS splits that variable, in which quotes may enclose a whole flag.
func parseGOFLAGS(text string) (flags buildFlags) {
	for _, match := range flagPattern.FindAllStringSubmatch(text, -1) {
		flag, _ := parseFlag(match[1] + match[2] + match[3])
		flags = append(flags, flag)
	}
	return flags
}

// parseProjectFlags reads flagsVariable. As on a command line, a value may also be the next element.
func parseProjectFlags(list string) (flags buildFlags, _ error) {
	var words []string
	if list == "" {
		return nil, nil
	} else if err := json.Unmarshal([]byte(list), &words); err != nil {
		return nil, fmt.Errorf("%s is not a JSON list of strings: %w", flagsVariable, err)
	}
	for at := 0; at < len(words); at++ {
		flag, hasValue := parseFlag(words[at])
		needsValue := slices.Contains(valueFlags, flag.name)
		switch {
		case !strings.HasPrefix(words[at], "-") || !needsValue && !slices.Contains(switchFlags, flag.name):
			return nil, fmt.Errorf("`flags` in euston.toml cannot have %q; it accepts -%s", words[at], strings.Join(slices.Concat(valueFlags, switchFlags), ", -"))
		case needsValue && !hasValue && at+1 == len(words):
			return nil, fmt.Errorf("`flags` in euston.toml lacks the value of %s", words[at])
		case needsValue && !hasValue:
			at++
			flag.value = words[at]
		}
		flags = append(flags, flag)
	}
	return flags, nil
}

// value returns "" for a flag that is not set.
func (flags buildFlags) value(name string) string {
	for _, flag := range slices.Backward(flags) {
		if flag.name == name {
			return flag.value
		}
	}
	return ""
}

func (flags buildFlags) tags() []string {
	return strings.Fields(strings.ReplaceAll(flags.value("tags"), ",", " "))
}

func (flags buildFlags) arguments() (words []string) {
	for _, flag := range flags {
		words = append(words, "-"+flag.name+"="+flag.value)
	}
	return words
}

// keepingNames repeats the linker's flags, but has it write the names of functions, which completeModule needs.
func (flags buildFlags) keepingNames() (repeated buildFlags) {
	for _, flag := range flags {
		if flag.name == "ldflags" {
			repeated = append(repeated, buildFlag{flag.name, flag.value + " -s=false"})
		}
	}
	return repeated
}

var stripOption = regexp.MustCompile(`(^|[\s=])--?s(=true)?(\s|$)`)

func (flags buildFlags) omitsNames() bool { return stripOption.MatchString(flags.value("ldflags")) }
