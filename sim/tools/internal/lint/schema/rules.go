package schema

import (
	"fmt"
	"slices"
	"strings"
)

// Rules are the hand-written corrections to Discover. rules.txt describes their syntax.
type Rules struct {
	renamed map[string]string   // from the name in the source to the name in the schema
	skipped map[string][]string // names and paths, by class of entry
	pinned  []string
}

// ParseRules parses the contents of rules.txt.
func ParseRules(text string) (Rules, error) {
	r := Rules{renamed: map[string]string{}, skipped: map[string][]string{}}
	for _, line := range contentLines(text) {
		switch f := strings.Fields(line); {
		case f[0] == "rename" && len(f) == 3:
			r.renamed[f[2]] = f[1]
		case f[0] == "skip" && len(f) > 2:
			r.skipped[f[1]] = append(r.skipped[f[1]], f[2:]...)
		case f[0] == "pin" && len(f) > 1:
			r.pinned = append(r.pinned, f[1:]...)
		default:
			return r, fmt.Errorf("malformed rule %q", line)
		}
	}
	return r, nil
}

// contentLines returns the lines of text that are neither empty nor comments.
func contentLines(text string) []string {
	return slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool {
		return strings.TrimSpace(line) == "" || line[0] == '#'
	})
}

// recordedName returns the name under which the schema lists a package, or a dotted name within one.
func (r Rules) recordedName(name string) string {
	if old, ok := r.renamed[name]; ok {
		return old
	}
	if dot := strings.LastIndexByte(name, '.'); dot >= 0 {
		return r.recordedName(name[:dot]) + name[dot:]
	}
	return name
}

// skips reports whether a rule excludes an entry's name, a source file or a directory above it.
func (r Rules) skips(class, subject string) bool {
	return slices.ContainsFunc(r.skipped[class], func(rule string) bool {
		prefix, isPattern := strings.CutSuffix(rule, "*")
		return subject == rule || strings.HasPrefix(subject, rule+"/") ||
			(isPattern && strings.HasPrefix(subject, prefix))
	})
}
