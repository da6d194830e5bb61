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
	retired []string // classes and names of entries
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
		case f[0] == "retire" && len(f) > 2:
			r.retired = append(r.retired, strings.Join(f[1:], " "))
		default:
			return r, fmt.Errorf("malformed rule %q", line)
		}
	}
	return r, nil
}

// KeepRetired adds the recorded entries that are retired to found, so that Reconcile does not miss them. It fails for
// a rule whose entry is not recorded, or is still in the source.
func (r Rules) KeepRetired(found, recorded File) error {
	for _, name := range r.retired {
		e, isRecorded := recorded[name]
		if _, isInSource := found[name]; isInSource || !isRecorded {
			return fmt.Errorf("%s cannot be retired: it must be in schema.txt, and no longer in the source", name)
		}
		found[name] = Entry{Value: e.Value}
	}
	return nil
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
