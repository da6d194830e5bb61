package formatfile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"granary/core/cluster/membership"
	"granary/core/node"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/failpoint"
)

// Name is the name of the file in a data directory.
const Name = "FORMAT"

// Header is the first line of the file.
const Header = "granary data folder\n"

// ErrCorrupt is the case of node.ErrFormat in which the file names no other version.
var ErrCorrupt = fmt.Errorf("%w", node.ErrFormat)

// File is the content of a data directory's FORMAT file, which every command checks before it writes
// anything. The header is followed by lines with a name and a value, in any order:
//
//	granary data folder
//	format 11
//	kind node
//	level 1
//
// The level is at least that of the metadata store. It is never lowered, not even by the restore of an older
// snapshot, because it covers the block disks too.
type File struct {
	node.StoreFormat
	Kind string
	// Creating is set, as the line "state creating", while package provision has not finished with the directory.
	Creating bool
	unknown  string // the lines that a later version has added, which are preserved
}

const creatingLine = "state creating\n"

// parse decodes a FORMAT file, and returns node.ErrFormat unless this version can use the directory.
func parse(text string) (f File, err error) {
	lines, ok := strings.CutPrefix(text, Header)
	if !ok {
		return f, fmt.Errorf("%w: the %s file was not written by granary: %.60q",
			ErrCorrupt, Name, text)
	}
	values, wellFormed := map[string]string{}, strings.HasSuffix(lines, "\n")
	for line := range strings.Lines(lines) {
		switch name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " "); name {
		case "format", "kind", "level":
			_, repeated := values[name]
			values[name], wellFormed = value, wellFormed && !repeated
		default:
			if line == creatingLine {
				f.Creating = true
			} else {
				f.unknown += line
			}
		}
	}
	format, formatErr := strconv.ParseUint(values["format"], 10, 32)
	level, levelErr := strconv.ParseUint(values["level"], 10, 16)
	f.Format = uint32(format)
	f.Level = membership.FeatureLevel(level)
	f.Kind = values["kind"]

	// Another format or level may have other rules, so it is reported in preference to corruption.
	if err := f.Check(membership.LevelMax); formatErr == nil && err != nil {
		return File{}, err
	}
	if !wellFormed || formatErr != nil || levelErr != nil || level == 0 || (f.Kind != KindNode && f.Kind != KindDev) {
		return File{}, fmt.Errorf("%w: corrupt %s file: %.100q", ErrCorrupt, Name, text)
	}
	return f, nil
}

// Encode returns the text of the file.
func (f File) Encode() string {
	text := fmt.Sprintf("%sformat %d\nkind %s\nlevel %d\n%s", Header, f.Format, f.Kind, f.Level, f.unknown)
	if f.Creating {
		text += creatingLine
	}
	return text
}

// Write durably replaces the file in a data directory.
func (f File) Write(dir string) error {
	return durable.WriteFile(filepath.Join(dir, Name), []byte(f.Encode()),
		func(step string) error { return failpoint.Pass("datadir/file-" + step) })
}

// Read reads the file in a data directory. It returns node.ErrFormat unless this version can use the directory.
func Read(dir string) (File, error) {
	raw, err := os.ReadFile(filepath.Join(dir, Name))
	if err != nil {
		return File{}, err
	}
	return parse(string(raw))
}

// ReadKind returns the kind of a data directory, or "" if it has no FORMAT file. It returns node.ErrFormat unless
// this version can use the directory.
func ReadKind(path string) (kind string, err error) {
	f, err := Read(path)
	if errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	return f.Kind, err
}

// updateMu serializes the updates within this process. The directory's lock excludes other processes.
var updateMu sync.Mutex

// Update durably changes the FORMAT file. It writes even an unchanged file, because an earlier attempt
// may have failed between the rename and the sync.
func Update(dir string, change func(*File)) error {
	updateMu.Lock()
	defer updateMu.Unlock()
	f, err := Read(dir)
	if err != nil {
		return err
	}
	change(&f)
	return f.Write(dir)
}

// Kinds of data directories.
const (
	KindNode = "node" // a current or future cluster member
	KindDev  = "dev"  // created by --dev
)
