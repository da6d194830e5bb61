package wal

import (
	"errors"
	"os"

	"granary/prod/internal/system/durable"
)

// Resume opens an existing log for appending, so that the caller need not apply its records first. It calls f like
// Replay. The last segment that was begun becomes the current one.
//
// The result is nil if the log cannot be continued, because the segment after applied is empty, or a file is missing or
// has an odd size. The caller must then apply the records, and use Create.
//
// Errors: those of Replay.
func Resume(dir durable.Dir, path string, id, applied uint64, sync bool,
	f func(segment uint64, record []byte) error) (*Log, error) {
	found, err := Replay(dir, path, id, applied, f)
	if err != nil || len(found.contents[0]) == 0 {
		return nil, err
	}
	current := found.contents[found.Last-applied-1]
	l := &Log{segmentID: segmentID{id, found.Last}, dir: dir, path: path, sync: sync, used: int64(len(current))}

	for i, name := range FilePaths(path) {
		stat, err := dir.Stat(name)
		isReusable := err == nil && stat.Size%zerosSize == 0
		if !isReusable {
			return nil, l.Close()
		}
		l.sizes[i] = stat.Size
		if l.files[i], err = dir.OpenFile(name, os.O_RDWR, 0); err != nil {
			return nil, l.Close() // Create needs no permission for the old files
		}
	}

	// The last record may be in the page cache only, and must be durable before anything builds on it. If the previous
	// process ended because its sync failed, the kernel even takes those pages for clean, so the caller has
	// evicted them. They are also written again, for the systems on which an eviction has no effect.
	file := l.files[l.number%2]
	_, err = file.WriteAt(current, 0)
	if err == nil && sync {
		err = durable.SyncData(file)
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}
