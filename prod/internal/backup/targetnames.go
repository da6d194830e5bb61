package backup

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"sync"
)

// targetNames adapts names to a file system that forbids some characters, or that does not distinguish all names, such
// as exFAT. A name that it cannot store is escaped in a way that depends on that name alone, so that a later restore
// finds the file again.
type targetNames struct {
	dir          fs.FS
	isRestricted bool // the characters of restrictedName are refused or dropped
	ignoresCase  bool

	listings map[string]map[string]bool // the exact names in the folders above the latest file
}

var (
	restrictedName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`[\x00-\x1f"*:<>?\\|]|[. ]$`) })
	// escapedName matches the results of escapeForTarget. Such names are themselves escaped, to avoid collisions.
	escapedName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?i)%=[0-9a-f]{16}`) })
)

// probeTarget finds out how a file system treats names, by creating empty files. If it can create none, the files
// that are restored will report why.
func probeTarget(root *os.Root) *targetNames {
	n, probe := &targetNames{dir: root.FS()}, tempName("")
	if root.WriteFile(probe, nil, 0o600) != nil {
		return n
	}
	defer root.Remove(probe)
	n.ignoresCase = n.exists(strings.ToUpper(probe))

	const unusual = `:?\`
	n.isRestricted = root.WriteFile(probe+unusual, nil, 0o600) != nil
	root.Remove(probe + unusual)
	return n
}

// escapeForTarget keeps the beginning of a name and its extension, so that programs still recognize the file.
func escapeForTarget(name string) string {
	const stemMax, extensionMax = 200, 16
	safe := restrictedName().ReplaceAllString(name, "_")
	extension := path.Ext(safe)
	if len(extension) > extensionMax {
		extension = ""
	}
	stem := strings.ToValidUTF8(safe[:min(len(safe)-len(extension), stemMax)], "")
	return fmt.Sprintf("%s%%=%.8x%s", stem, sha256.Sum256([]byte(name)), extension)
}

func (n *targetNames) exists(name string) bool {
	_, err := fs.Lstat(n.dir, name)
	return err == nil
}

// resolvePath returns the path under which a file or folder is stored, or can be created now.
func (n *targetNames) resolvePath(name string) (resolved string, err error) {
	if !n.isRestricted && !n.ignoresCase {
		return name, nil
	}
	resolved = "."
	for segment := range strings.SplitSeq(name, "/") {
		escaped := path.Join(resolved, escapeForTarget(segment))
		isForbidden := n.isRestricted && restrictedName().MatchString(segment)
		mustEscape := isForbidden || escapedName().MatchString(segment) || n.exists(escaped)
		if !mustEscape {
			if mustEscape, err = n.isTakenByOther(resolved, segment); err != nil {
				return "", err
			}
		}
		resolved = path.Join(resolved, segment)
		if mustEscape {
			resolved = escaped
		}
	}
	return resolved, nil
}

// isTakenByOther reports whether a name leads to an entry of a folder that is spelled differently.
func (n *targetNames) isTakenByOther(folder, name string) (bool, error) {
	if n.listings[folder][name] || !n.exists(path.Join(folder, name)) {
		return false, nil
	}
	if n.listings[folder] == nil {
		entries, err := fs.ReadDir(n.dir, folder)
		if err != nil {
			return false, err
		}
		listings := map[string]map[string]bool{folder: {}}
		for _, e := range entries {
			listings[folder][e.Name()] = true
		}
		for above := folder; above != "."; {
			above = path.Dir(above)
			listings[above] = n.listings[above]
		}
		n.listings = listings
	}
	return !n.listings[folder][name], nil
}

// noteCreated must follow the creation of a resolved path.
func (n *targetNames) noteCreated(resolved string) {
	for ; resolved != "."; resolved = path.Dir(resolved) {
		if listing := n.listings[path.Dir(resolved)]; listing != nil {
			listing[path.Base(resolved)] = true
		}
	}
}
