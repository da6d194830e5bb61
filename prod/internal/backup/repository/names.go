package repository

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

const (
	nameSizeMax = 255
	// folderPathMax is the length of a path after which the rest of a key becomes one name. Only escaping can make a
	// key that long, and the result must stay below PATH_MAX.
	folderPathMax = 2048
	folderSuffix  = "%folder"
)

// generatedName matches every name that escaping can produce. Such names are themselves escaped, to avoid collisions.
var generatedName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^%\.{0,2}$|%(folder|(~|v\d{8}T\d{6}-)[0-9a-f]{32})$`)
})

// Entry is a file in a Tree.
type Entry struct {
	Path     string // BUCKET/KEY, not escaped
	Version  string // empty for a current file, and otherwise unique for the path
	Modified time.Time
	Size     int64
	Content  ContentID
}

// escapeName returns a file name for a segment of a key, followed by suffix.
func escapeName(segment, suffix string) string {
	switch {
	case segment == "" || segment == "." || segment == "..":
		return "%" + segment + suffix
	case len(segment)+len(suffix) > nameSizeMax, !utf8.ValidString(segment), strings.ContainsAny(segment, "/\x00"):
	case strings.HasSuffix(segment, ".kopia-entry"): // the kopia program deletes such files as its placeholders
	case strings.Contains(segment, `..\`), strings.HasSuffix(segment, `\..`): // would leave the folder on Windows
	case strings.Contains(segment, "%") && generatedName().MatchString(segment):
	default:
		return segment + suffix
	}
	beginning := strings.Map(func(c rune) rune {
		if c < ' ' || c == '/' || c == '\\' || c == utf8.RuneError {
			return '_'
		}
		return c
	}, segment[:min(len(segment), 150)])
	return fmt.Sprintf("%s%%~%.16x%s", beginning, sha256.Sum256([]byte(segment)), suffix)
}

// Namer assigns file names to the entries of one tree. The zero value is ready to use. The entries of a bucket must be
// consecutive, and ascend bytewise by key. Only versions may repeat a key.
type Namer struct {
	last    string          // the path of the previous entry
	files   []int           // the lengths of the prefixes of last that are the paths of current files
	current bool            // last has a current entry
	top     map[string]bool // the first segments so far, with their slashes
}

func firstSegment(path string) string {
	if i := strings.IndexByte(path, '/'); i >= 0 {
		return path[:i+1]
	}
	return path
}

// advanceTo checks the order of an entry, and makes it the last one.
func (n *Namer) advanceTo(e Entry) error {
	top := firstSegment(e.Path)
	ordered := !n.top[top] && !n.top[top+"/"]
	if n.top != nil && top == firstSegment(n.last) {
		ordered = e.Path > n.last || (e.Path == n.last && (e.Version != "" || !n.current))
	}
	if !ordered {
		return fmt.Errorf("%q is out of order after %q", e.Path, n.last)
	}
	if n.top == nil {
		n.top = map[string]bool{}
	}
	n.top[top] = true
	n.files = slices.DeleteFunc(n.files, func(size int) bool { return !strings.HasPrefix(e.Path, n.last[:size]) })
	n.current = e.Version == "" || (e.Path == n.last && n.current)
	n.last = e.Path
	return nil
}

// Name returns a relative, slash-separated path that stays within the tree, and collides with no other on a
// case-sensitive file system. isDir is set for an empty current object whose key ends with a slash. DESIGN.md lists
// the names that differ from their keys.
func (n *Namer) Name(e Entry) (path string, isDir bool, err error) {
	if err := n.advanceTo(e); err != nil {
		return "", false, err
	}
	rest := e.Path
	for len(path) < folderPathMax {
		segment, after, ok := strings.Cut(rest, "/")
		if !ok {
			break
		}
		suffix := ""
		if slices.Contains(n.files, len(e.Path)-len(after)-1) || (path == "" && n.top[segment]) {
			suffix = folderSuffix
		}
		path, rest = path+escapeName(segment, suffix)+"/", after
	}
	switch {
	case e.Version != "":
		date := clampTime(e.Modified).Format("20060102T150405")
		return path + escapeName(rest, fmt.Sprintf("%%v%s-%.16x", date, sha256.Sum256([]byte(e.Version)))), false, nil
	case rest == "" && e.Size == 0 && path != "":
		return strings.TrimSuffix(path, "/"), true, nil
	}
	n.files = append(n.files, len(e.Path))
	return path + escapeName(rest, ""), false, nil
}
