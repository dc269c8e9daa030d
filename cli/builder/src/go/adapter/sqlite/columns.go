// The declared types of a result's columns, by which drivers convert times and booleans. The host reports only names,
// so this follows each column of a valid statement to its table.

package sqlite

import (
	"slices"
	"strings"
)

// A column's name is an identifier. That of an expression has no declared type.
type column struct{ name, declared string }

type relation struct {
	name    string
	columns []column
	// The columns that USING or NATURAL has merged with earlier ones.
	merged []string
}

// A term is a token, or "(" with the terms in those parentheses.
type term struct {
	token string
	inner terms
}

type terms []term

func nest(tokens []string) (all terms, rest []string) {
	for len(tokens) > 0 && tokens[0] != ")" {
		next := term{token: tokens[0]}
		if tokens = tokens[1:]; next.token == "(" {
			next.inner, tokens = nest(tokens)
		}
		all = append(all, next)
	}
	return all, tokens[min(1, len(tokens)):]
}

func (t terms) at(i int) term {
	if i < 0 || i >= len(t) {
		return term{}
	}
	return t[i]
}

func (t terms) name(i int) string { return identifier(t.at(i).token) }
func (t terms) from(i int) terms  { return t[min(i, len(t)):] }

func (t terms) is(i int, words ...string) bool {
	return slices.Contains(words, strings.ToUpper(t.at(i).token))
}

// index returns the length if none of the words occurs. The FROM of IS DISTINCT FROM does not count.
func (t terms) index(words ...string) (i int) {
	for i < len(t) && (!t.is(i, words...) || t.is(i-1, "DISTINCT")) {
		i++
	}
	return i
}

func (t terms) split(separators ...string) (parts []terms) {
	for len(t) > 0 {
		end := t.index(separators...)
		parts, t = append(parts, t[:end]), t.from(end+1)
	}
	return parts
}

func (t terms) isQuery() bool { return t.is(0, "SELECT", "WITH", "VALUES") }

// A scope lists the innermost names first.
type scope struct {
	stored func(table string) []column
	// The tables of WITH and of FROM.
	common, sources []relation
}

func findColumn(columns []column, name string) (column, bool) {
	if at := slices.IndexFunc(columns, func(c column) bool { return c.name == name }); at >= 0 {
		return columns[at], true
	}
	return column{name: name}, false
}

// declaredTypes returns a type, or "", for each of the names that the host has reported.
func declaredTypes(s statement, names []string, stored func(table string) []column) []string {
	all, _ := nest(s.tokens)
	columns, types := scope{stored: stored}.results(all), make([]string, len(names))
	for i, name := range names {
		// The counts differ after a * of a VALUES clause.
		found, _ := findColumn(columns, identifier(name))
		if len(columns) == len(names) {
			found = columns[i]
		}
		types[i] = found.declared
	}
	return types
}

func (s scope) results(t terms) []column {
	if t.is(0, "WITH") {
		end := t.index("SELECT", "VALUES", "INSERT", "REPLACE", "UPDATE", "DELETE")
		for _, table := range t[1:end].split(",") {
			s.common = append([]relation{s.commonTable(table)}, s.common...)
		}
		t = t[end:]
	}
	if at := t.index("RETURNING"); at < len(t) {
		target := t.from(t.index("INTO", "UPDATE", "FROM") + 1)
		if target.is(0, "OR") {
			target = target.from(2)
		}
		if target.is(1, ".") {
			target = target.from(2)
		}
		return s.selected(t[at+1:], []relation{{name: target.name(0), columns: s.table(target)}})
	}
	if !t.is(0, "SELECT") {
		return nil
	}
	t = t[1:t.index("WHERE", "GROUP", "HAVING", "ORDER", "LIMIT", "UNION", "INTERSECT", "EXCEPT")]
	if t.is(0, "DISTINCT", "ALL") {
		t = t[1:]
	}
	from := t.index("FROM")
	return s.selected(t[:from], s.joined(t.from(from+1)))
}

func (s scope) commonTable(t terms) relation {
	if t.is(0, "RECURSIVE") {
		t = t[1:]
	}
	table := relation{name: t.name(0), columns: s.results(t.at(len(t) - 1).inner)}
	if names := t.at(1).inner.split(","); len(t) > 2 {
		for i, name := range names {
			if i == len(table.columns) {
				table.columns = append(table.columns, column{})
			}
			table.columns[i].name = name.name(0)
		}
	}
	return table
}

func (s scope) table(t terms) []column {
	for _, table := range s.common {
		if table.name == t.name(0) {
			return table.columns
		}
	}
	return s.stored(unquoted(t.at(0).token))
}

func (s scope) joined(from terms) (all []relation) {
	isNatural := false
	for _, t := range from.split(",", "JOIN") {
		if t.is(1, ".") {
			t = t.from(2)
		}
		source := relation{name: t.name(0)}
		switch inner := t.at(0).inner; {
		case inner.isQuery():
			source.columns = s.results(inner)
		case inner != nil:
			all = append(all, s.joined(inner)...)
		default:
			source.columns = s.table(t)
		}
		// An alias is the last term before the rest of the join.
		last := t.index("ON", "USING", "NATURAL", "LEFT", "RIGHT", "FULL", "INNER", "CROSS", "INDEXED", "NOT", "WINDOW") - 1
		if last > 0 && !t.is(last, "(") {
			source.name = t.name(last)
		}
		for _, name := range t.at(t.index("USING") + 1).inner {
			source.merged = append(source.merged, identifier(name.token))
		}
		if isNatural {
			for _, earlier := range expand(all, "") {
				source.merged = append(source.merged, earlier.name)
			}
		}
		all, isNatural = append(all, source), t.index("NATURAL") < len(t)
	}
	return all
}

// expand returns the columns of TABLE.*, or of * without a table.
func expand(sources []relation, table string) (all []column) {
	for _, source := range sources {
		for _, one := range source.columns {
			if table != "" && table == source.name || table == "" && !slices.Contains(source.merged, one.name) {
				all = append(all, one)
			}
		}
	}
	return all
}

func (s scope) selected(list terms, sources []relation) (all []column) {
	s.sources = slices.Concat(sources, s.sources)
	for _, t := range list.split(",") {
		last := len(t) - 1
		switch {
		case t.is(last, "*"):
			all = append(all, expand(sources, t.name(last-2))...)
		case t.is(last-1, "AS"):
			all = append(all, column{t.name(last), s.expression(t[:last-1]).declared})
		case last > 0 && !t.is(last-1, ".") && !t.is(last, "(", "ISNULL", "NOTNULL"):
			// Unless the last term is an alias, the others end with an operator, and so have no type.
			all = append(all, column{t.name(last), s.expression(t[:last]).declared})
		default:
			all = append(all, s.expression(t))
		}
	}
	return all
}

func (s scope) expression(t terms) column {
	last := len(t) - 1
	switch inner := t.at(0).inner; {
	case last == 0 && inner.isQuery():
		return column{declared: append(s.results(inner), column{})[0].declared}
	case last == 0 && inner != nil:
		return s.expression(inner)
	case last == 0 && t[0].token[0] != '\'', (last == 2 || last == 4) && t.is(1, ".") && t.is(last-1, "."):
		found, isDeclared := findColumn(expand(s.sources, t.name(last-2)), t.name(last))
		if !isDeclared && t.is(last, "ROWID", "OID", "_ROWID_") {
			found.declared = "INTEGER"
		}
		return found
	}
	return column{}
}
