package daemon

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"granary/core/cluster/membership"
	"granary/core/lib/kv"
	"granary/core/node"
)

// DataFormat is the format of the data directories that this build creates.
const DataFormat = node.DataFormat

const formatHeader = "granary data folder\n"

// errCorruptFormatFile is the case of ErrFormat in which the file names no other version.
var errCorruptFormatFile = fmt.Errorf("%w", ErrFormat)

// formatFile is the content of a data directory's FORMAT file, which every command checks before it writes
// anything. The header is followed by lines with a name and a value, in any order:
//
//	granary data folder
//	format 11
//	kind node
//	level 1
//
// The level is at least that of the metadata store. It is never lowered, not even by the restore of an older
// snapshot, because it covers the block disks too.
type formatFile struct {
	node.StoreFormat
	kind    string
	unknown string // the lines that a later version has added, which are preserved
}

// parseFormatFile decodes a FORMAT file, and returns ErrFormat unless this version can use the directory.
func parseFormatFile(text string) (f formatFile, err error) {
	lines, ok := strings.CutPrefix(text, formatHeader)
	if !ok {
		return f, fmt.Errorf("%w: the %s file was not written by granary: %.60q",
			errCorruptFormatFile, formatName, text)
	}
	values, wellFormed := map[string]string{}, strings.HasSuffix(lines, "\n")
	for line := range strings.Lines(lines) {
		switch name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " "); name {
		case "format", "kind", "level":
			_, repeated := values[name]
			values[name], wellFormed = value, wellFormed && !repeated
		default:
			f.unknown += line
		}
	}
	format, formatErr := strconv.ParseUint(values["format"], 10, 32)
	level, levelErr := strconv.ParseUint(values["level"], 10, 16)
	f.Format, f.Level, f.kind = uint32(format), membership.FeatureLevel(level), values["kind"]

	// Another format or level may have other rules, so it is reported in preference to corruption.
	if err := f.Check(membership.LevelMax); formatErr == nil && err != nil {
		return formatFile{}, err
	}
	if !wellFormed || formatErr != nil || levelErr != nil || level == 0 || f.kind != kindNode && f.kind != kindDev {
		return formatFile{}, fmt.Errorf("%w: corrupt %s file: %.100q", errCorruptFormatFile, formatName, text)
	}
	return f, nil
}

func (f formatFile) encode() string {
	return fmt.Sprintf("%sformat %d\nkind %s\nlevel %d\n%s", formatHeader, f.Format, f.kind, f.Level, f.unknown)
}

func (f formatFile) write(dir string) error {
	return writeDurable(filepath.Join(dir, formatName), f.encode())
}

func readFormatFile(dir string) (formatFile, error) {
	raw, err := os.ReadFile(filepath.Join(dir, formatName))
	if err != nil {
		return formatFile{}, err
	}
	return parseFormatFile(string(raw))
}

// readDataDirKind returns the kind of a data directory, or "" if it has no FORMAT file. It returns ErrFormat unless
// this version can use the directory.
func readDataDirKind(path string) (kind string, err error) {
	f, err := readFormatFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	return f.kind, err
}

// formatFileMu serializes the updates within this process. The directory's lock excludes other processes.
var formatFileMu sync.Mutex

// updateFormatFile durably changes the FORMAT file. It writes even an unchanged file, because an earlier attempt
// may have failed between the rename and the sync.
func updateFormatFile(dir string, change func(*formatFile)) error {
	formatFileMu.Lock()
	defer formatFileMu.Unlock()
	f, err := readFormatFile(dir)
	if err != nil {
		return err
	}
	change(&f)
	return f.write(dir)
}

// raiseLevel locks the programs that do not support a feature level out of the directory.
func (f *dataDir) raiseLevel(level membership.FeatureLevel) error {
	return updateFormatFile(f.path, func(file *formatFile) { file.Level = max(file.Level, level) })
}

// admitStore checks the format of a metadata store that may have been copied from elsewhere, and raises the
// directory's level to the store's.
func (f *dataDir) admitStore(store kv.Store) error {
	var format node.StoreFormat
	err := store.View(func(r kv.Reader) (err error) {
		format, err = node.ReadStoreFormat(r, membership.LevelMax)
		return err
	})
	if err != nil {
		return err
	}
	if file, err := readFormatFile(f.path); err != nil || file.Level >= format.Level {
		return err
	}
	return f.raiseLevel(format.Level)
}
