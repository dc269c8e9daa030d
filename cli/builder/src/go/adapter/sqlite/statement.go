package sqlite

import (
	"database/sql/driver"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// A statement has what the driver must know about SQL text.
type statement struct {
	text string
	// Without comments. See https://sqlite.org/tokenreq.html.
	tokens []string
}

func isNameByte(b byte) bool {
	return b == '_' || b == '$' || b >= 0x80 || '0' <= b && b <= '9' || 'a' <= b|0x20 && b|0x20 <= 'z'
}

// nextToken returns the length of the first token, and whether it is neither space nor a comment.
func nextToken(text string) (length int, significant bool) {
	until := func(from int, end string) int {
		_, rest, _ := strings.Cut(text[from:], end)
		return len(text) - len(rest)
	}
	switch first := text[0]; {
	case strings.HasPrefix(text, "--"):
		return until(2, "\n"), false
	case strings.HasPrefix(text, "/*"):
		return until(2, "*/"), false
	case strings.HasPrefix(text, "\uFEFF"):
		return 3, false
	case first == '\'' || first == '"' || first == '`':
		return until(1, text[:1]), true
	case first == '[':
		return until(1, "]"), true
	case first == '?':
		return len(text) - len(strings.TrimLeft(text[1:], "0123456789")), true
	case first == ':' || first == '@' || isNameByte(first):
		for length = 1; length < len(text) && isNameByte(text[length]); length++ {
		}
		return length, true
	}
	return 1, !strings.Contains(" \t\n\f\r", text[:1])
}

func split(script string) (all []statement) {
	var current statement
	for start, at := 0, 0; at < len(script); {
		length, significant := nextToken(script[at:])
		token := script[at : at+length]
		at += length
		ends := token == ";" && !current.isOpenTrigger()
		if significant && !ends {
			current.tokens = append(current.tokens, token)
		}
		if ends || at == len(script) {
			if len(current.tokens) > 0 {
				all = append(all, statement{script[start:at], current.tokens})
			}
			current, start = statement{}, at
		}
	}
	return all
}

func (s statement) word(i int) string {
	if i < 0 || i >= len(s.tokens) {
		return ""
	}
	return strings.ToUpper(s.tokens[i])
}

// The body of a trigger has semicolons too.
func (s statement) isOpenTrigger() bool {
	isTrigger := s.word(0) == "CREATE" && (s.word(1) == "TRIGGER" || strings.HasPrefix(s.word(1), "TEMP") && s.word(2) == "TRIGGER")
	return isTrigger && (s.word(len(s.tokens)-2) != ";" || s.word(len(s.tokens)-1) != "END")
}

// verb is the first word, or that of the statement after a WITH clause.
func (s statement) verb() string {
	if s.word(0) != "WITH" {
		return s.word(0)
	}
	depth := 0
	for i := range s.tokens {
		switch word := s.word(i); word {
		case "(":
			depth++
		case ")":
			depth--
		case "SELECT", "VALUES", "INSERT", "REPLACE", "UPDATE", "DELETE":
			if depth == 0 {
				return word
			}
		}
	}
	return ""
}

// pragma returns the name and the first token of the value of a pragma of the main database.
func (s statement) pragma() (name, value string) {
	switch {
	case s.word(0) != "PRAGMA":
		return "", ""
	case s.word(1) == "MAIN" && s.word(2) == ".":
		return identifier(s.word(3)), s.word(5)
	}
	return identifier(s.word(1)), s.word(3)
}

// identifier gives equal names the same spelling.
func identifier(token string) string { return strings.ToUpper(unquoted(token)) }

func unquoted(token string) string { return strings.Trim(token, "'\"`[]") }

// levelsAfter follows a successful statement's effect on the open savepoints, where "" stands for BEGIN.
func (s statement) levelsAfter(levels []string) []string {
	last := len(s.tokens) - 1
	name := identifier(s.word(last))
	latest := len(levels) - 1
	for latest > 0 && levels[latest] != name {
		latest--
	}
	switch verb := s.word(0); {
	case verb == "BEGIN":
		return []string{""}
	case verb == "SAVEPOINT":
		return append(levels, name)
	case verb == "RELEASE":
		return levels[:max(latest, 0)]
	case verb == "ROLLBACK" && (s.word(last-1) == "TO" || s.word(last-2) == "TO"):
		return levels[:latest+1]
	case verb == "COMMIT" || verb == "END" || verb == "ROLLBACK":
		return nil
	}
	return levels
}

// SQLite's default for SQLITE_MAX_VARIABLE_NUMBER.
const parametersMax = 32766

// parameters returns the name of each parameter as SQLite numbers them, or "" for a positional one.
func (s statement) parameters() (names []string) {
	seen := map[string]bool{}
	for _, token := range s.tokens {
		switch {
		case token == "?":
			names = append(names, "")
		case token[0] == '?':
			number, _ := strconv.Atoi(token[1:])
			names = append(names, make([]string, max(min(number, parametersMax)-len(names), 0))...)
		case len(token) > 1 && strings.Contains(":@$", token[:1]) && !seen[token]:
			names, seen[token] = append(names, token), true
		}
	}
	return names
}

// bind orders the arguments, and converts them to nil, int64, float64, string or []byte.
func (s statement) bind(args []driver.NamedValue) ([]driver.Value, error) {
	names := s.parameters()
	if len(names) != len(args) {
		return nil, fmt.Errorf("the statement has %d parameters, but got %d arguments", len(names), len(args))
	}
	values := make([]driver.Value, len(names))
	for i, name := range names {
		at := argumentFor(name, i, args)
		if at < 0 || at >= len(args) {
			return nil, fmt.Errorf("the parameter %s has no argument", name)
		}
		values[i] = storedValue(args[at].Value)
		if err := checkText(values[i], at+1); err != nil {
			return nil, err
		}
	}
	return values, nil
}

func checkText(value driver.Value, ordinal int) error {
	if text, ok := value.(string); ok && !utf8.ValidString(text) {
		return fmt.Errorf("argument %d is not valid UTF-8; pass it as []byte", ordinal)
	}
	return nil
}

func argumentFor(name string, position int, args []driver.NamedValue) int {
	if name == "" {
		return position
	}
	// To SQLite, $2 is only a name, and the first parameter if it comes first.
	if number, err := strconv.Atoi(name[1:]); err == nil {
		return number - 1
	}
	at := slices.IndexFunc(args, func(arg driver.NamedValue) bool { return arg.Name == name[1:] })
	if at < 0 && args[position].Name == "" {
		return position
	}
	return at
}

func storedValue(value driver.Value) driver.Value {
	switch value := value.(type) {
	case bool:
		if value {
			return int64(1)
		}
		return int64(0)
	case time.Time:
		return value.Format("2006-01-02 15:04:05.999999999-07:00")
	case []byte:
		if value == nil {
			return nil
		}
	}
	return value
}

// ParseTime accepts the dates of https://sqlite.org/lang_datefunc.html, which are in UTC unless they have an offset.
func ParseTime(text string) (time.Time, bool) {
	for _, clock := range []string{" 15:04:05Z07:00", " 15:04:05", " 15:04Z07:00", " 15:04", ""} {
		if parsed, err := time.ParseInLocation(time.DateOnly+clock, strings.Replace(text, "T", " ", 1), time.UTC); err == nil {
			return parsed, true
		}
	}
	return time.Time{}, false
}
