package datadir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"granary/core/rt"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/diskfs"
)

// listingTimeout is long enough for a hard disk to spin up.
const listingTimeout = 15 * time.Second

// hungDirs has the absolute paths of the block directories in which a probe of a starting node is stuck. They count as
// not mounted. Like the blocked thread, an entry belongs to the process, and outlives a restart of the node within it.
var hungDirs sync.Map

func isHungDir(path string) bool {
	_, found := hungDirs.Load(absolutePath(path))
	return found
}

// runUnlessHung waits for work, and reports whether it has ended within the timeout, which each signal on
// progress restarts. Otherwise the directory counts as hung until work has ended, and undo has followed it.
func runUnlessHung(path string, timeout time.Duration, progress <-chan struct{}, work, undo func()) bool {
	if isHungDir(path) {
		return false
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		work()
	}()

	for {
		select {
		case <-done:
			return true
		case <-progress:
		case <-time.After(timeout):
			hungDirs.Store(absolutePath(path), true)
			go func() {
				<-done
				undo()
				hungDirs.Delete(absolutePath(path))
			}()
			return false
		}
	}
}

// SkipHungDisks lets a node start without those of its disks that do not respond. It must precede Inspect. Other
// commands should rather wait than miss a disk, and so does a start without metadata, whose snapshot may be there.
//
// The probe is a write, which no cache can answer.
func SkipHungDisks(opts Options) {
	in := readRecords(opts)
	if info, err := os.Stat(in.filePath(metadataName)); err != nil || info.Size() == 0 {
		return
	}
	var wg sync.WaitGroup
	for _, k := range in.recorded.listDisks(singleDiskPath(opts.Config.Data)) {
		probe := func() {
			_ = diskfs.CheckDrive(k.path, k.id) // opening the disk reports the errors
			_, _ = diskfs.HasBlocks(k.path)     // Inspect repeats this read without a time limit
		}
		wg.Go(func() { runUnlessHung(k.path, in.tuning.DiskTimeout, nil, probe, func() {}) })
	}
	wg.Wait()
}

// warnWhileOpening logs the path of a disk at each interval, until stop is called.
func warnWhileOpening(env rt.Env, root string, interval time.Duration) (stop func()) {
	ctx, stop := context.WithCancel(env.Background())
	go func() {
		for env.Sleep(ctx, interval) == nil {
			env.Warn("still opening a disk, which can take hours if its packs need a scan; if the disk is failing, "+
				"unplug or unmount it and start again without it", "at", root)
		}
	}()
	return stop
}

// SkipHungSnapshots makes ListRestorableSnapshots omit the disks that do not respond, and returns an error that names
// them. A restore must not use it.
func SkipHungSnapshots(c config.Data) error {
	roots := listBlockDirs(c)
	errs := make([]error, len(roots))
	var wg sync.WaitGroup
	for i, root := range roots {
		wg.Go(func() {
			runUnlessHung(root, listingTimeout, nil, func() { diskSnapshot(root).size(nil) }, func() {})
			if isHungDir(root) {
				errs[i] = fmt.Errorf("the disk at %s does not respond, so a snapshot on it is not listed", root)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// findDiskID returns the ID of the disk in a directory, or zero if it is absent, unreadable or hung.
func findDiskID(root string) (id diskfs.ID) {
	if !isHungDir(root) {
		id, _ = diskfs.ReadDiskID(root) // opening the disk reports the error
	}
	return id
}
