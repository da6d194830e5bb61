package repository

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/blob/sharded"
)

const (
	// layoutFile tells the kopia program in which subfolders of a directory the blobs are.
	layoutFile = sharded.ParametersFile
	blobSuffix = ".f"
	// unshardedLength is the length up to which Kopia keeps a blob's name in the top folder.
	unshardedLength = 20
)

// newBackupLayout is the content of layoutFile that granary writes.
const newBackupLayout = `{"default":[1,3],"maxNonShardedLength":20}` + "\n"

// usualLayouts has the contents of layoutFile in a new backup, in a copy by "kopia repository sync-to", and in such a
// copy with --flat.
var usualLayouts = []string{
	newBackupLayout,
	`{"default":[3,3],"maxNonShardedLength":20}` + "\n",
	`{"default":[],"maxNonShardedLength":20}` + "\n",
}

// layout maps blobs to the files of a directory.
type layout struct {
	isDownload  bool // the files have the names of a bucket's objects, and the other fields are unused
	shards      sharded.Parameters
	description []byte // the content that layoutFile should have
}

func parseLayout(description string) (l layout, ok bool) {
	l.description = []byte(description)
	if json.Unmarshal(l.description, &l.shards) != nil || l.shards.UnshardedLength < unshardedLength {
		return l, false
	}
	lengths := slices.Clone(l.shards.DefaultShards)
	for _, override := range l.shards.Overrides {
		lengths = append(lengths, override.Shards...)
	}
	return l, !slices.ContainsFunc(lengths, func(n int) bool { return n < 1 })
}

// detectLayout returns the layout that the files of a directory have. It obeys layoutFile, unless that is unusable, or
// leads to none of the index blobs while another layout does. Only then is it safe to rewrite that file.
func detectLayout(dir fs.FS) (layout, error) {
	exists := func(name string) bool {
		_, err := fs.Stat(dir, name)
		return err == nil
	}
	hasKeys := func(suffix string) bool { return exists(keysBlob+suffix) || exists(keysCopyBlob+suffix) }
	if !hasKeys(blobSuffix) {
		l, _ := parseLayout(usualLayouts[0])
		l.isDownload = hasKeys("")
		return l, nil
	}

	names, err := findIndexFiles(dir)
	if err != nil {
		return layout{}, err
	}
	stored, _ := fs.ReadFile(dir, layoutFile) // repairFile reports a failure
	for _, description := range append([]string{string(stored)}, usualLayouts...) {
		l, ok := parseLayout(description)
		isInPlace := func(name string) bool { return l.path(blobIDOfPath(name)) == name }
		if ok && (len(names) == 0 || slices.ContainsFunc(names, isInPlace)) {
			return l, nil
		}
	}
	return layout{}, fmt.Errorf("%w: %s does not describe the subfolders of files such as %s", ErrDamaged, layoutFile,
		names[0])
}

// indexFolder matches the path, without slashes, of any folder that can hold index blobs or their copies.
var indexFolder = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(c|c?x([nrs]([0-9].*)?)?)$`) })

// findIndexFiles returns the paths of the index blobs and copies whose place depends on the layout.
func findIndexFiles(dir fs.FS) (names []string, err error) {
	err = fs.WalkDir(dir, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return ignoreNotFound(translateNotExist(err))
		}
		id := string(blobIDOfPath(name))
		switch mayBeIndex := indexFolder().MatchString(id); {
		case entry.IsDir() && !mayBeIndex:
			return fs.SkipDir
		case mayBeIndex && len(id) > unshardedLength && blobName().MatchString(id):
			names = append(names, name)
		}
		return nil
	})
	return names, err
}

func blobIDOfPath(name string) blob.ID {
	return blob.ID(strings.TrimSuffix(strings.ReplaceAll(name, "/", ""), blobSuffix))
}

func (l *layout) path(id blob.ID) string {
	if l.isDownload || id == layoutFile {
		return string(id)
	}
	folder, rest := l.shards.GetShardDirectoryAndBlob("", id)
	return path.Join(folder, string(rest)+blobSuffix)
}

// mayHoldPrefix reports whether a folder belongs to the layout, and can have blobs whose names begin with prefix.
func (l *layout) mayHoldPrefix(folder string, prefix blob.ID) bool {
	beginning := string(blobIDOfPath(folder))
	if !strings.HasPrefix(beginning, string(prefix)) && !strings.HasPrefix(string(prefix), beginning) {
		return false
	}
	example := blob.ID(beginning + strings.Repeat("0", nameSizeMax))
	return len(l.shards.Overrides) > 0 || strings.HasPrefix(l.path(example), folder+"/")
}
