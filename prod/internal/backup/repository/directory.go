package repository

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/kopia/kopia/repo/blob"

	"granary/prod/internal/system/durable"
)

const tempPrefix = ".granary-tmp-"

// directory is the backend for a file system. It works relative to an open directory, so that it never writes to the
// mount point of a disk that has been detached, and follows no symbolic link out of the destination.
type directory struct {
	layout
	root     *os.Root
	lock     io.Closer // nil for a reader
	limiter  *rateLimiter
	uid, gid int          // the owner of root
	folders  sync.RWMutex // held exclusively while a folder may be removed
}

func openDirectory(o Options, create bool, limiter *rateLimiter) (backend, error) {
	location := o.Location
	if create {
		_, err := os.Stat(filepath.Dir(filepath.Clean(location)))
		if err == nil {
			err = durable.MkdirAll(location)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	root, err := os.OpenRoot(location)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: the directory does not exist; check that its disk is mounted", ErrNoRepository)
	} else if err != nil {
		return nil, err
	}
	d := &directory{root: root, limiter: limiter}
	if err := d.claimRoot(o.ReadOnly); err != nil {
		return nil, errors.Join(err, root.Close())
	}
	if d.layout, err = detectLayout(root.FS()); err != nil {
		return nil, errors.Join(err, d.close())
	}
	return d, nil
}

// claimRoot finds the owner of the destination, and locks it unless it is only read.
func (d *directory) claimRoot(readOnly bool) error {
	info, err := d.root.Stat(".")
	if err != nil {
		return err
	}
	stat := info.Sys().(*syscall.Stat_t)
	d.uid, d.gid = int(stat.Uid), int(stat.Gid)
	if readOnly {
		return nil
	}
	f, err := d.root.Open(".")
	if err != nil {
		return err
	}
	d.lock, err = lockFile(f)
	if err != nil && !errors.Is(err, ErrLocked) { // some network file systems cannot lock a directory
		d.lock, err = lockName(fmt.Sprint(stat.Dev, stat.Ino))
	}
	return err
}

func (d *directory) close() error {
	if d.lock == nil {
		return d.root.Close()
	}
	return errors.Join(d.lock.Close(), d.root.Close())
}

func translateNotExist(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return blob.ErrBlobNotFound
	}
	return err
}

func (d *directory) size(_ context.Context, id blob.ID) (int64, error) {
	info, err := d.root.Stat(d.path(id))
	if err != nil {
		return 0, translateNotExist(err)
	}
	return info.Size(), nil
}

func (d *directory) read(ctx context.Context, id blob.ID, offset int64, p []byte) error {
	f, err := d.root.Open(d.path(id))
	if err != nil {
		return translateNotExist(err)
	}
	defer f.Close()
	_, err = io.ReadFull(d.limiter.limitReader(ctx, io.NewSectionReader(f, offset, int64(len(p)))), p)
	return err
}

func (d *directory) write(ctx context.Context, id blob.ID, _ int64, open func() io.Reader) error {
	temp := tempPrefix + rand.Text()
	f, err := d.root.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	d.inheritOwner(temp)
	if _, err = io.Copy(f, d.limiter.limitReader(ctx, open())); err == nil {
		err = durable.SyncFile(f)
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = d.installFile(temp, d.path(id))
	}
	if err != nil {
		d.root.Remove(temp) // otherwise Prune removes it
	}
	return err
}

func (d *directory) installFile(temp, name string) error {
	d.folders.RLock()
	defer d.folders.RUnlock()
	if err := d.root.MkdirAll(path.Dir(name), 0o700); err != nil {
		return err
	}
	for folder := path.Dir(name); folder != "."; folder = path.Dir(folder) {
		d.inheritOwner(folder)
	}
	if err := d.root.Rename(temp, name); err != nil {
		return err
	}
	return d.syncParents(name)
}

// inheritOwner gives a file of root to the owner of the destination, whose next run could not read it otherwise. It
// ignores errors, because some file systems have no owners.
func (d *directory) inheritOwner(name string) {
	if d.uid != 0 && os.Geteuid() == 0 {
		d.root.Lchown(name, d.uid, d.gid)
	}
}

// syncParents syncs every folder above a file, because the process that created one may have been killed.
func (d *directory) syncParents(name string) error {
	for name != "." {
		name = path.Dir(name)
		folder, err := d.root.Open(name)
		if err != nil {
			return err
		}
		err = errors.Join(durable.SyncFile(folder), folder.Close())
		// Some network file systems cannot sync a directory.
		if err != nil && !errors.Is(err, syscall.EINVAL) && !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
	}
	return nil
}

func (d *directory) remove(_ context.Context, id blob.ID) error {
	d.folders.Lock()
	defer d.folders.Unlock()
	name := d.path(id)
	err := d.root.Remove(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	err = d.syncParents(name)
	d.root.Remove(path.Dir(name)) // fails unless the folder is empty
	return err
}

func (d *directory) list(ctx context.Context, prefix blob.ID) (blobs []blob.Metadata, err error) {
	d.folders.RLock()
	defer d.folders.RUnlock()

	// A prune may remove anything beside a reader, but only leases disappear beside a writer. A writer must not take
	// a partial listing for the whole index, or it would remove packs that are in use.
	ignoreRemoval := func(err error) error {
		if isReader := d.lock == nil; isReader || prefix == leasePrefix {
			return ignoreNotFound(translateNotExist(err))
		}
		return err
	}
	err = fs.WalkDir(d.root.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		if name == "." {
			return err
		} else if err != nil {
			return ignoreRemoval(err)
		}
		if entry.IsDir() {
			if !d.mayHoldPrefix(name, prefix) {
				return fs.SkipDir
			}
			return ctx.Err()
		}
		id := blobIDOfPath(name)
		if !strings.HasPrefix(string(id), string(prefix)) || d.path(id) != name {
			return nil
		}
		info, err := entry.Info()
		if err == nil {
			blobs = append(blobs, blob.Metadata{BlobID: id, Length: info.Size(), Timestamp: info.ModTime()})
		}
		return ignoreRemoval(err)
	})
	return blobs, err
}

func (d *directory) isEmpty(context.Context) (bool, error) {
	entries, err := fs.ReadDir(d.root.FS(), ".")
	return !slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return e.Name() != "lost+found" && !strings.HasPrefix(e.Name(), tempPrefix)
	}), err
}

// removeTempFiles removes the files of writes that were interrupted before a given time.
func (d *directory) removeTempFiles(before time.Time) (freedBytes int64, err error) {
	entries, err := fs.ReadDir(d.root.FS(), ".")
	for _, e := range entries {
		info, infoErr := e.Info()
		if infoErr == nil && strings.HasPrefix(e.Name(), tempPrefix) && info.ModTime().Before(before) {
			err = errors.Join(err, d.root.Remove(e.Name()))
			freedBytes += info.Size()
		}
	}
	return freedBytes, err
}
