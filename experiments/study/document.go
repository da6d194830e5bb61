package study

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"

	"granary/prod/textfile"
)

// document is the text of a study file. It knows where each value stands, and collects the problems of the file.
type document struct {
	name     string
	text     []byte
	lines    map[string]int // by path, such as "clients.0.rate"
	strings  []stringValue  // all string values outside [sweep], in the order of the text
	problems []problem
}

// stringValue is a string of the file, and the place of its literal.
type stringValue struct {
	unstable.Range
	text string
}

type problem struct {
	line int // 0 if the problem concerns the whole file
	text string
}

// durationPath matches the settings that are durations. The decoder would reject a number there without its line.
var durationPath = regexp.MustCompile(`^(duration|warmup|timeout|schedule_start|clients\.\d+\.pause)$`)

// indexValues fills d.lines and d.strings. The text must be valid TOML.
func (d *document) indexValues() {
	d.lines = map[string]int{}
	var p unstable.Parser
	var visit func(n *unstable.Node, path string, line int)
	visit = func(n *unstable.Node, path string, line int) {
		if n.Raw.Length > 0 {
			line = p.Shape(n.Raw).Start.Line
		}
		if n.Kind == unstable.KeyValue {
			for key := n.Key(); key.Next(); {
				path, line = joinPath(path, string(key.Node().Data)), p.Shape(key.Node().Raw).Start.Line
				d.lines[path] = cmp.Or(d.lines[path], line)
			}
			visit(n.Value(), path, line)
			return
		}
		d.lines[path] = line
		d.require(n.Kind == unstable.String || !durationPath.MatchString(path), path,
			`a duration is a string with a unit, such as "30s"`)
		if n.Kind == unstable.String && !strings.HasPrefix(path, "sweep.") {
			d.strings = append(d.strings, stringValue{n.Raw, string(n.Data)})
		}
		for i, child := 0, n.Children(); child.Next(); i++ {
			if n.Kind == unstable.Array {
				visit(child.Node(), joinPath(path, i), line)
			} else {
				visit(child.Node(), path, line)
			}
		}
	}

	table, lengths := "", map[string]int{} // the current table, and the lengths of the arrays of tables
	for p.Reset(d.text); p.NextExpression(); {
		e := p.Expression()
		if e.Kind == unstable.KeyValue {
			visit(e, table, 0)
			continue
		}
		table = ""
		for key := e.Key(); key.Next(); {
			table = joinPath(table, string(key.Node().Data))
			if e.Kind == unstable.ArrayTable && key.IsLast() {
				lengths[table]++
			}
			line := p.Shape(key.Node().Raw).Start.Line
			d.lines[table] = cmp.Or(d.lines[table], line)
			if lengths[table] > 0 {
				table = joinPath(table, lengths[table]-1)
				d.lines[table] = cmp.Or(d.lines[table], line)
			}
		}
	}
}

func joinPath(path string, element any) string {
	return strings.TrimPrefix(fmt.Sprint(path, ".", element), ".")
}

// require records a problem unless ok is true, and returns ok. The problem gets the line of the value at path or, if
// the file omits that value, the line of the table that would contain it.
func (d *document) require(ok bool, path, format string, args ...any) bool {
	if ok {
		return true
	}
	for path != "" && d.lines[path] == 0 {
		path = path[:max(strings.LastIndex(path, "."), 0)]
	}
	d.problems = append(d.problems, problem{d.lines[path], fmt.Sprintf(format, args...)})
	return false
}

// accept records err as a problem of the value at path, and reports whether err is nil.
func (d *document) accept(err error, path string) bool { return d.require(err == nil, path, "%v", err) }

// joinProblems returns the problems as one error, in the order of their lines, or nil if there are none.
func (d *document) joinProblems() error {
	slices.SortFunc(d.problems, func(a, b problem) int { return cmp.Or(a.line-b.line, cmp.Compare(a.text, b.text)) })
	var errs []error
	for _, p := range slices.Compact(d.problems) { // the variants of a sweep repeat most problems
		errs = append(errs, fmt.Errorf("%s: %s", strings.TrimSuffix(fmt.Sprint(d.name, ":", p.line), ":0"), p.text))
	}
	return errors.Join(errs...)
}

// goTypeInError matches the end of the decoder's message about a value of the wrong type, which names Go types.
var goTypeInError = regexp.MustCompile(`cannot (?:decode|store) (?:TOML |a |an )?([a-z ]+?) in(?:to)? .*`)

// decode decodes text, which has the same lines as d.text, and reports whether that succeeded.
func (d *document) decode(text []byte, into any) bool {
	err := toml.NewDecoder(bytes.NewReader(text)).DisallowUnknownFields().Decode(into)
	if unknown, ok := errors.AsType[*toml.StrictMissingError](err); ok {
		for _, e := range unknown.Errors {
			line, _ := e.Position()
			d.problems = append(d.problems, problem{line, fmt.Sprintf(
				"there is no setting %q; docs/reference/studies.md lists them all", strings.Join(e.Key(), "."))})
		}
	} else if e, ok := errors.AsType[*toml.DecodeError](err); ok {
		line, _ := e.Position()
		message := goTypeInError.ReplaceAllString(strings.TrimPrefix(e.Error(), "toml: "),
			"this setting takes no $1; docs/reference/studies.md shows an example")
		d.problems = append(d.problems, problem{line, message + textfile.SyntaxHint(text, line)})
	} else {
		d.accept(err, "")
	}
	return err == nil
}

// variable is an entry of the table [sweep].
type variable struct {
	name   string
	values []any
}

var variableName = regexp.MustCompile(`^[a-z][a-z0-9_]*$`)

// readSweep returns the variables of the file, in the order of their lines.
func (d *document) readSweep(table map[string]any) (variables []variable) {
	for _, name := range slices.Sorted(maps.Keys(table)) {
		values, _ := table[name].([]any)
		path, labels := "sweep."+name, map[string]bool{}
		for _, v := range values {
			labels[formatValue(v)] = true
		}
		d.require(len(values) > 0 && len(labels) == len(values), path, "%s must be a list of different values", name)
		d.require(!containsTable(values), path, "a value must not be a table; use a variable for each of its settings")
		d.require(variableName.MatchString(name), path, "the name %q may have only a to z, digits and _", name)
		d.require(!isColumnName(name), path, "%q is a column of the results; choose another name", name)
		variables = append(variables, variable{name, values})
	}
	slices.SortStableFunc(variables, func(a, b variable) int {
		return d.lines["sweep."+a.name] - d.lines["sweep."+b.name]
	})
	return variables
}

func containsTable(value any) bool {
	_, isTable := value.(map[string]any)
	list, _ := value.([]any)
	return isTable || slices.ContainsFunc(list, containsTable)
}

// formatValue returns the value of a variable as it appears inside strings, and in the results.
func formatValue(value any) string {
	switch v := value.(type) {
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64)
	case []any:
		return strings.Trim(fmt.Sprint(v), "[]")
	}
	return fmt.Sprint(value)
}

// reference matches a variable in a string, and an escaped dollar sign. Any other dollar sign is text.
var reference = regexp.MustCompile(`\$(\$|\{[^}]*\}|[A-Za-z_]\w*)`)

// substitute returns the text with the variables in its strings replaced by values. A string that consists of one
// variable is replaced as a whole, and so takes the type of the value. All lines keep their numbers.
func (d *document) substitute(values map[string]any) (text []byte) {
	unused, end := maps.Clone(values), uint32(0)
	for _, r := range d.strings {
		if !reference.MatchString(r.text) {
			continue
		}
		var whole any
		expanded := reference.ReplaceAllStringFunc(r.text, func(match string) string {
			if match == "$$" {
				return "$"
			}
			name := strings.Trim(match, "${}")
			value, ok := values[name]
			if !ok {
				line := 1 + bytes.Count(d.text[:r.Offset], []byte("\n"))
				d.problems = append(d.problems, problem{line, fmt.Sprintf(
					"[sweep] has no variable %q; for a dollar sign, write $$", name)})
			}
			if match == r.text {
				whole = value
			}
			delete(unused, name)
			return formatValue(value)
		})
		if whole == nil {
			whole = expanded
		}
		literal, _ := json.Marshal(whole) // for strings, numbers and lists, JSON is also TOML
		lineEnds := bytes.Repeat([]byte("\n"), bytes.Count(d.text[r.Offset:r.Offset+r.Length], []byte("\n")))
		text = slices.Concat(text, d.text[end:r.Offset], literal, lineEnds)
		end = r.Offset + r.Length
	}
	for name := range unused {
		d.require(false, "sweep."+name, `the variable is not used; write "$%s" where its value belongs`, name)
	}
	return append(text, d.text[end:]...)
}
