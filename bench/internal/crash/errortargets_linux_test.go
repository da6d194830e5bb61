package crash

import (
	"bytes"
	"errors"
	"io/fs"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"granary/bench/internal/diskmodel"
)

// pageBytes is the size of bbolt's pages, and of the file systems' blocks.
const pageBytes = 4096

// faultTarget is a part of a drive in which a fault can lie.
type faultTarget struct {
	name string
	// operations lists the choices for Fault.Operations.
	operations []diskmodel.Operations
	// skipMax is the largest Fault.Skip. It is small for targets that get few requests.
	skipMax int
	locate  targetLocator
}

// targetLocator returns the ranges of a fault, or none if the drive does not have the target at present.
type targetLocator func(*errorHistory, *rand.Rand) ([]diskmodel.Range, error)

// Patterns for the paths of a node's files: see docs/reference/disk-format.md.
const (
	treePattern = `/node1/metadata\.db$`
	logPattern  = `/node1/metadata\.db-log[01]$`
	// markerPattern matches the small files at the top of the data directory and of a block disk.
	markerPattern = `/(node1|blocks)/([A-Z]+|node\.key|granary\.toml)$`
)

var (
	// Files that are never overwritten meet their write errors in the free space.
	onlyReads     = []diskmodel.Operations{diskmodel.Reads}
	readsOrWrites = []diskmodel.Operations{diskmodel.Reads, diskmodel.Writes, diskmodel.Reads | diskmodel.Writes}
	mostlyWrites  = append([]diskmodel.Operations{diskmodel.Writes, diskmodel.Writes}, readsOrWrites...)
	anyOperations = append([]diskmodel.Operations{diskmodel.Flushes}, readsOrWrites...)
)

var faultTargets = []faultTarget{
	{"bbolt's meta pages", mostlyWrites, 4, newFileLocator(treePattern, locateMetaPages)},
	{"the tree", mostlyWrites, 6, newFileLocator(treePattern, locateTreePages)},
	{"the log", readsOrWrites, 2, newFileLocator(logPattern, locateLogRecords)},
	{"the log's unused end", readsOrWrites, 2, newFileLocator(logPattern, locateLogEnd)},
	{"value files", onlyReads, 3, newFileLocator(`/node1/metadata\.db-values/`, locateWholeFile)},
	{"packs and block files", onlyReads, 3, newFileLocator(`\.pack$|/blocks/[0-9a-f]{2}/`, locateWholeFile)},
	{"the index of the packs", readsOrWrites, 1, newFileLocator(`/packs/INDEX$`, locateWholeFile)},
	{"markers", readsOrWrites, 2, newFileLocator(markerPattern, locateFirstPage)},
	{"snapshots", onlyReads, 1, newFileLocator(`/snapshots?/`, locateWholeFile)},
	{"the free space", mostlyWrites, 20, (*errorHistory).locateFreeSpace},
	{"all files and the free space", mostlyWrites, 30, (*errorHistory).locateDataArea},
	{"the whole drive", anyOperations, 30, (*errorHistory).locateWholeDrive},
}

// drawFault returns a fault in one of the targets that the drive has, and that target's name.
func (h *errorHistory) drawFault(r *rand.Rand) (name string, fault diskmodel.Fault, err error) {
	for len(fault.Ranges) == 0 && err == nil {
		target := pickOne(r, faultTargets...)
		name = target.name
		fault.Operations = pickOne(r, target.operations...)
		// A fault that begins late or ends early hits the middle of an operation, and lets its other steps succeed.
		fault.Skip = pickOne(r, 0, r.IntN(target.skipMax+1))
		fault.Limit = pickOne(r, 0, 0, 1+r.IntN(4))
		fault.Ranges, err = target.locate(h, r)
	}
	return name, fault, err
}

// listFiles returns the paths of the drive's regular files and directories, as far as they can be listed.
func (h *errorHistory) listFiles() (files, dirs []string) {
	_ = filepath.WalkDir(h.disk.Dir, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil: // the node has removed it, or the drive is failing
		case entry.IsDir():
			dirs = append(dirs, path)
		case entry.Type().IsRegular():
			files = append(files, path)
		}
		return nil
	})
	return files, dirs
}

// partLocator returns the ranges of the drive that hold some part of a file.
type partLocator func(path string) ([]diskmodel.Range, error)

// newFileLocator returns a locator for a part of the files whose paths match a pattern. It chooses that part of all
// of them, one extent of it, or one page.
func newFileLocator(pattern string, locatePart partLocator) targetLocator {
	return func(h *errorHistory, r *rand.Rand) ([]diskmodel.Range, error) {
		wanted := regexp.MustCompile(pattern)
		files, _ := h.listFiles()
		files = slices.DeleteFunc(files, func(path string) bool { return !wanted.MatchString(path[len(h.disk.Dir):]) })
		all, err := locateParts(files, locatePart)
		if len(all) == 0 {
			return nil, err
		}
		extent := pickOne(r, all...)
		page := extent.Start + r.Int64N(extent.End-extent.Start)/pageBytes*pageBytes
		choices := [][]diskmodel.Range{all, all, {extent}, {{Start: page, End: page + pageBytes}}}
		return pickOne(r, choices...), nil
	}
}

// locateParts skips the files that the node has removed meanwhile, and the directories of XFS, which does not
// report their extents.
func locateParts(paths []string, locatePart partLocator) (all []diskmodel.Range, err error) {
	for _, path := range paths {
		ranges, err := locatePart(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errors.ErrUnsupported) {
			return nil, err
		}
		all = append(all, ranges...)
	}
	return all, nil
}

func locateWholeFile(path string) ([]diskmodel.Range, error) {
	return diskmodel.LocateFile(path, 0, math.MaxInt64)
}

func locateFirstPage(path string) ([]diskmodel.Range, error) {
	return diskmodel.LocateFile(path, 0, pageBytes)
}

func locateMetaPages(path string) ([]diskmodel.Range, error) {
	return diskmodel.LocateFile(path, 0, 2*pageBytes)
}

func locateTreePages(path string) ([]diskmodel.Range, error) {
	return diskmodel.LocateFile(path, 2*pageBytes, math.MaxInt64)
}

func locateLogRecords(path string) ([]diskmodel.Range, error) {
	used, err := measureUsedLog(path)
	if err != nil {
		return nil, err
	}
	return diskmodel.LocateFile(path, 0, used)
}

func locateLogEnd(path string) ([]diskmodel.Range, error) {
	used, err := measureUsedLog(path)
	if err != nil {
		return nil, err
	}
	return diskmodel.LocateFile(path, used, math.MaxInt64)
}

// measureUsedLog returns the offset of the first page from which a log file has only its preallocated zeros.
func measureUsedLog(path string) (int64, error) {
	log, err := os.ReadFile(path)
	used := int64(len(bytes.TrimRight(log, "\x00")))
	return (used + pageBytes - 1) / pageBytes * pageBytes, err
}

// locateDataArea spares the journal, and the directories of ext4, so that the file system usually keeps running.
func (h *errorHistory) locateDataArea(*rand.Rand) ([]diskmodel.Range, error) {
	_, dirs := h.listFiles()
	used, err := locateParts(dirs, locateWholeFile)
	return diskmodel.Subtract(h.dataArea, used), err
}

// locateFreeSpace does not ask the file system again, because ext4 omits the space that it has set aside for the next
// writes.
func (h *errorHistory) locateFreeSpace(*rand.Rand) ([]diskmodel.Range, error) {
	files, dirs := h.listFiles()
	used, err := locateParts(append(files, dirs...), locateWholeFile)
	return diskmodel.Subtract(h.dataArea, used), err
}

func (*errorHistory) locateWholeDrive(*rand.Rand) ([]diskmodel.Range, error) {
	return []diskmodel.Range{diskmodel.WholeDisk}, nil
}
