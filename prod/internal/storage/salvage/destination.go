package salvage

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
	"unicode"

	"granary/core/store/object/model"
	"granary/prod/internal/system/durable"
)

const (
	// tempName is the file that is being written. It gets its real name only once it is complete.
	tempName = "object.tmp"
	// partialSuffix marks an incomplete object, and the manifest of a run that has not finished.
	partialSuffix = ".partial"
	// depthMax is the number of path elements into which a key is split. It keeps paths within PATH_MAX.
	depthMax = 64
	// nameAttemptsMax is the number of names that are tried for one path element.
	nameAttemptsMax = 100
)

var errNoName = errors.New("the destination accepts no name for this key")

// destination is the folder that receives the files. Only its owner can read them.
type destination struct {
	root     *os.Root
	manifest *os.File
	summary  Summary

	// Keys arrive in order, so most files go into the same directory as their predecessor.
	lastElements []string
	lastDir      string
}

// CheckDestination fails unless a folder is missing or empty.
func CheckDestination(folder string) error {
	entries, err := os.ReadDir(folder)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != "lost+found" }) {
		return fmt.Errorf("the destination %s is not empty: name a new folder", folder)
	}
	return err
}

func createDestination(folder string) (*destination, error) {
	if err := cmp.Or(CheckDestination(folder), os.MkdirAll(folder, 0o700)); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(folder)
	if err != nil {
		return nil, err
	}
	d := &destination{root: root}
	if d.manifest, err = d.createFile(ManifestName + partialSuffix); err != nil {
		return nil, errors.Join(err, root.Close())
	}
	return d, nil
}

func (d *destination) createFile(name string) (*os.File, error) {
	return d.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
}

// finish closes the destination. The manifest gets its final name unless the run has failed with err, and
// only once all files are durable, because the operator may erase the sources next.
func (d *destination) finish(err error) error {
	defer d.root.Close()
	if err = cmp.Or(err, durable.SyncFileSystem(d.manifest), d.manifest.Close()); err == nil {
		if err := d.root.Rename(ManifestName+partialSuffix, ManifestName); err != nil {
			return err
		}
		return durable.SyncDir(d.root.Name())
	}
	if durable.IsOutOfSpace(err) {
		return fmt.Errorf("the destination is full: %w\nThe %d files written so far are complete. Use a larger disk, "+
			"or divide the buckets among several with --bucket", err, d.summary.Recovered+d.summary.Stale)
	}
	return err
}

// writeObject writes the file of an entry, and updates the entry with the outcome. It returns only the errors that
// would affect other objects too.
func (d *destination) writeObject(ctx context.Context, e *Entry, extents iter.Seq[model.SalvagedExtent]) (err error) {
	if folder, ok := strings.CutSuffix(e.Key, "/"); ok && *e.Size == 0 && !e.Noncurrent {
		e.Path, err = d.makeDirs(splitKey("objects", e.Bucket, folder))
	} else {
		if err = d.writeTemp(ctx, e, extents); err == nil && e.Result != Lost {
			e.Path, err = d.placeTemp(e)
		}
		if e.Path == "" {
			err = cmp.Or(err, d.root.Remove(tempName))
		}
	}
	if errors.Is(err, syscall.EFBIG) || errors.Is(err, syscall.EMLINK) || errors.Is(err, errNoName) {
		e.Result, e.Reason = Lost, "try another file system as the destination: "+err.Error()
		return nil
	}
	return err
}

func (d *destination) writeTemp(ctx context.Context, e *Entry, extents iter.Seq[model.SalvagedExtent]) (err error) {
	f, err := d.createFile(tempName)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, f.Close()) }()
	for x := range extents {
		if x.Err != nil {
			e.addMissing(x)
		} else {
			_, err = f.WriteAt(x.Data, x.Offset)
		}
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
	}

	if slices.Contains(e.Missing, [2]int64{0, *e.Size}) {
		e.Result, e.Missing = Lost, nil
	} else if e.Result == Partial {
		return f.Truncate(*e.Size)
	}
	return nil
}

func splitKey(folder, bucket, key string) []string {
	return append([]string{folder, bucket}, strings.SplitN(key, "/", depthMax)...)
}

// placeTemp moves the temporary file to an unused path that resembles the entry's key.
func (d *destination) placeTemp(e *Entry) (string, error) {
	folder, name := "objects", e.Key
	if e.Noncurrent {
		ext := path.Ext(name)
		folder, name = "versions", strings.TrimSuffix(name, ext)+"@"+e.VersionID+ext
	}
	if e.Result == Partial {
		folder, name = "partial", name+partialSuffix
	}
	elements := splitKey(folder, e.Bucket, name)
	dir, err := d.makeDirs(elements[:len(elements)-1])
	if err != nil {
		return "", err
	}

	_ = d.root.Chtimes(tempName, e.Modified, e.Modified) // some file systems refuse, and the manifest has the time
	return claimName(dir, elements[len(elements)-1], e.Key, func(name string) error {
		if _, err := d.root.Lstat(name); !errors.Is(err, fs.ErrNotExist) {
			return cmp.Or(err, fs.ErrExist)
		}
		return d.root.Rename(tempName, name)
	})
}

// makeDirs creates nested directories, and returns the path of the innermost.
func (d *destination) makeDirs(elements []string) (dir string, err error) {
	if slices.Equal(elements, d.lastElements) {
		return d.lastDir, nil
	}
	for _, element := range elements {
		dir, err = claimName(dir, element, element, func(name string) error {
			if info, err := d.root.Lstat(name); err == nil && info.IsDir() {
				return nil
			}
			return d.root.Mkdir(name, 0o700)
		})
		if err != nil {
			return "", err
		}
	}
	d.lastElements, d.lastDir = elements, dir
	return dir, nil
}

// claimName calls create with paths in dir until one is both unused and valid. The rules for valid and equal
// names depend on the file system. identity distinguishes the elements that compete for a name.
func claimName(dir, element, identity string, create func(name string) error) (string, error) {
	for attempt := range nameAttemptsMax {
		name := path.Join(dir, fileName(element, identity, attempt))
		err := create(name)
		if err == nil {
			return name, nil
		}
		rejections := []error{fs.ErrExist, fs.ErrNotExist, syscall.EINVAL, syscall.EILSEQ, syscall.ENAMETOOLONG}
		if !slices.ContainsFunc(rejections, func(r error) bool { return errors.Is(err, r) }) {
			return "", err
		}
	}
	return "", errNoName
}

// fileName returns a name for an element of a key. The first attempt is the element itself, if that is safe. Any other
// name contains a hash, so that it does not take the name of another key by accident, and keeps the extension.
func fileName(element, identity string, attempt int) string {
	const stemMax, extensionMax = 100, 16
	isUnsafe := func(r rune) bool { return r == '/' || unicode.IsControl(r) }
	if attempt == 0 && element != "" && element != "." && element != ".." && !strings.ContainsFunc(element, isUnsafe) {
		return element
	}

	element = strings.Map(func(r rune) rune {
		if isUnsafe(r) || strings.ContainsRune(`\:*?"<>|`, r) || (attempt > 1 && r > unicode.MaxASCII) {
			return '_'
		}
		return r
	}, strings.TrimRight(element, ". "))
	ext := path.Ext(element)
	if len(ext) > extensionMax {
		ext = ""
	}
	stem := strings.ToValidUTF8(element[:min(stemMax, len(element)-len(ext))], "")
	sum := sha256.Sum256(append([]byte(identity), byte(attempt)))
	return fmt.Sprintf("%s~%x%s", cmp.Or(stem, "_"), sum[:4], ext)
}
