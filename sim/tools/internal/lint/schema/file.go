package schema

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Entry is one fact about a format.
type Entry struct {
	Level int    // the feature level that introduced it; 0 in the result of Discover
	Value string // empty if the entry's name is the whole fact
}

// File holds entries by their class and name, such as "cbor store/object.version.Size".
type File map[string]Entry

const fileHeader = `# Everything that granary stores or sends between nodes. Generated: see README.md.
# Columns, separated by tabs: feature level, class and name, value.
`

// Parse is the inverse of File.String.
func Parse(text string) (File, error) {
	f := File{}
	for _, line := range contentLines(text) {
		number, rest, _ := strings.Cut(line, "\t")
		name, value, _ := strings.Cut(rest, "\t")
		level, err := strconv.Atoi(number)
		if _, repeated := f[name]; err != nil || level < 1 || repeated {
			return nil, fmt.Errorf("the entry %q names no feature level, or is repeated", line)
		}
		f[name] = Entry{level, value}
	}
	return f, nil
}

// String returns the contents of schema.txt.
func (f File) String() string { return fileHeader + f.formatEntries() }

func (f File) formatEntries() string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(f)) {
		fmt.Fprintln(&b, strings.TrimSpace(fmt.Sprintf("%d\t%s\t%s", f[name].Level, name, f[name].Value)))
	}
	return b.String()
}

// ReleaseLine returns the line of released.txt that freezes a level: its number and the SHA-256 of its entries.
func (f File) ReleaseLine(level int) string {
	f = maps.Clone(f)
	maps.DeleteFunc(f, func(_ string, e Entry) bool { return e.Level != level })
	return fmt.Sprintf("%d %x", level, sha256.Sum256([]byte(f.formatEntries())))
}

// VerifyReleased checks the file against the contents of released.txt, and returns the highest released level, or
// 0 if there is none. Without this check, editing or deleting schema.txt would hide a change.
func (f File) VerifyReleased(text string) (released int, err error) {
	for _, line := range contentLines(text) {
		if released++; line != f.ReleaseLine(released) {
			return 0, fmt.Errorf("the entries of the released feature level %d were edited: restore schema.txt",
				released)
		}
	}
	return released, nil
}

// Reconcile returns the file that describes the discovered entries. Unchanged entries keep their level, and the
// others get levelMax, the highest level of the build. It fails if that would alter any level up to released.
func (f File) Reconcile(found File, released, levelMax int) (File, error) {
	var errs []error
	if levelMax < released {
		errs = append(errs, fmt.Errorf("feature level %d is released, but LevelMax is %d", released, levelMax))
	}
	for _, name := range slices.Sorted(maps.Keys(f)) {
		old := f[name]
		switch now, ok := found[name]; {
		case old.Level > released:
		case !ok:
			errs = append(errs, fmt.Errorf("%s was removed from the released level %d", name, old.Level))
		case now.Value != old.Value:
			errs = append(errs, fmt.Errorf("%s was changed from `%s` to `%s` in the released level %d", name,
				old.Value, now.Value, old.Level))
		}
	}
	next := File{}
	for _, name := range slices.Sorted(maps.Keys(found)) {
		e, ok := f[name]
		if !ok || e.Level > levelMax || e.Value != found[name].Value {
			if levelMax <= released && (!ok || e.Level > released) {
				errs = append(errs, fmt.Errorf("%s is new, and needs a feature level above %d", name, released))
			}
			e = Entry{levelMax, found[name].Value}
		}
		next[name] = e
	}
	return next, errors.Join(errs...)
}
