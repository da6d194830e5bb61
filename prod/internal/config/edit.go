package config

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
)

// ErrNotEditable means that a configuration file is written in a way that SetDisks cannot change.
var ErrNotEditable = errors.New("the section [data] cannot be edited automatically")

// FormatList returns a list of strings in the syntax of the configuration file, which --set accepts too.
func FormatList(items []string) string { return keySpec{target: &items}.formatTOML() }

// SetDisks returns the text of a configuration file in which data.disks has the given entries, and data.block_dir is
// absent. All other lines stay as they are, including comments.
//
// Errors: ErrNotEditable, or a syntax error in the text.
func SetDisks(text string, disks []string) (string, error) {
	want := map[string]any{}
	if err := toml.Unmarshal([]byte(text), &want); err != nil {
		return "", err
	}
	data, isTable := want["data"].(map[string]any)
	if !isTable {
		data = map[string]any{}
		want["data"] = data
	}
	var entries []any
	for _, disk := range disks {
		entries = append(entries, disk)
	}
	data["disks"] = entries
	delete(data, "block_dir")

	// TOML has many ways to write a table, so the result is checked instead of each of them being handled.
	edited := replaceDiskLines(text, FormatList(disks))
	got := map[string]any{}
	if toml.Unmarshal([]byte(edited), &got) != nil || !reflect.DeepEqual(got, want) {
		return "", ErrNotEditable
	}
	return edited, nil
}

// replaceDiskLines removes the settings data.disks and data.block_dir from a valid document, and writes data.disks
// after the last setting of its section.
func replaceDiskLines(text, list string) string {
	if text != "" && !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	lines := slices.Collect(strings.Lines(text))
	last, setting := -1, "" // the last line of the section, and the text that follows it

	var p unstable.Parser
	p.Reset([]byte(text))
	for table := ""; p.NextExpression(); {
		e := p.Expression()
		name, line := dottedKey(&p, e.Key())
		first := line - 1
		end := findExpressionEnd(lines, first)
		if e.Kind != unstable.KeyValue {
			table, name = name+".", ""
		}

		key, isData := strings.CutPrefix(table+name, "data.")
		if !isData {
			continue
		}
		if key == "disks" || key == "block_dir" {
			clear(lines[first:end])
		}
		last, setting = end-1, "disks = "
		if table == "" {
			setting = "data.disks = "
		}
	}

	if last < 0 {
		return fmt.Sprintf("%s\n[data]\ndisks = %s\n", text, list)
	}
	lines[last] += setting + list + "\n"
	return strings.Join(lines, "")
}

// findExpressionEnd returns the index of the line after the setting or header that begins at lines[first].
func findExpressionEnd(lines []string, first int) int {
	end := first + 1
	for end < len(lines) && toml.Unmarshal([]byte(strings.Join(lines[first:end], "")), new(map[string]any)) != nil {
		end++
	}
	return end
}
