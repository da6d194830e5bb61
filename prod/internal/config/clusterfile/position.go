package clusterfile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2/unstable"
)

// keyPositions maps the dotted keys of a valid TOML document to their positions. The tables of an array are
// numbered.
func keyPositions(raw []byte) map[string]position {
	w := &keyPositionScanner{keys: map[string]position{}, count: map[string]int{}}
	for i, c := range raw {
		if c == '\n' {
			w.lines = append(w.lines, i+1)
		}
	}

	w.p.Reset(raw)
	prefix := ""
	for w.p.NextExpression() {
		switch e := w.p.Expression(); e.Kind {
		case unstable.Table:
			name, _ := w.recordKey("", e)
			prefix = name + "."
		case unstable.ArrayTable:
			prefix = w.recordArrayTable(w.recordKey("", e)) + "."
		case unstable.KeyValue:
			w.recordValue(prefix, e)
		}
	}
	return w.keys
}

type keyPositionScanner struct {
	p     unstable.Parser
	lines []int // start offsets of lines 2, 3, …
	keys  map[string]position
	count map[string]int // number of elements in each array of tables
}

// recordKey records the position of an expression's key, and returns its dotted name and position. A dot
// inside a quoted part is replaced with a question mark, which occurs in no valid key.
func (s *keyPositionScanner) recordKey(prefix string, e *unstable.Node) (name string, at position) {
	name = prefix
	for it := e.Key(); it.Next(); {
		n := it.Node()
		if at.line == 0 {
			at = s.positionAt(int(n.Raw.Offset))
		} else {
			name += "."
		}
		name += strings.ReplaceAll(string(n.Data), ".", "?")
	}
	if _, ok := s.keys[name]; !ok {
		s.keys[name] = at
	}
	return name, at
}

// recordArrayTable records the next table of an array and returns its numbered name.
func (s *keyPositionScanner) recordArrayTable(name string, at position) string {
	name, s.count[name] = fmt.Sprintf("%s.%d", name, s.count[name]), s.count[name]+1
	s.keys[name] = at
	return name
}

// recordValue records the key of a key-value expression and the keys of any inline tables in its value.
func (s *keyPositionScanner) recordValue(prefix string, e *unstable.Node) {
	name, at := s.recordKey(prefix, e)
	switch v := e.Value(); v.Kind {
	case unstable.InlineTable:
		s.recordInlineTable(name, v)
	case unstable.Array:
		for it := v.Children(); it.Next(); {
			if table := it.Node(); table.Kind == unstable.InlineTable {
				s.recordInlineTable(s.recordArrayTable(name, at), table)
			}
		}
	}
}

func (s *keyPositionScanner) recordInlineTable(name string, table *unstable.Node) {
	for it := table.Children(); it.Next(); {
		s.recordValue(name+".", it.Node())
	}
}

func (s *keyPositionScanner) positionAt(offset int) position {
	i, found := slices.BinarySearch(s.lines, offset)
	if found {
		i++
	}
	begin := 0
	if i > 0 {
		begin = s.lines[i-1]
	}
	return position{i + 1, offset - begin + 1}
}
