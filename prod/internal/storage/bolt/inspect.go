package bolt

import (
	"cmp"
	"errors"
	"fmt"
	"os"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
	"granary/prod/internal/storage/wal"
)

// ErrOutdated means that a store is readable, but lacks writes that it had committed.
var ErrOutdated = errors.New("the metadata store lacks writes that it had committed")

// LogState describes what the write-ahead log of an open store has made durable. The files alone cannot show that a
// log is missing or truncated, so the caller keeps this state elsewhere and passes it to ViewFile after a crash.
type LogState struct {
	ID      uint64   // changes at every Open that does not resume the log; 0 means no log
	Segment uint64   // the last segment with a record
	Sizes   [2]int64 // of the log files, in bytes
	// End is the size of that segment after its last commit that was more than bookkeeping, or 0. Damage to the last
	// records would otherwise pass for an interrupted append. Options.LogAdvanced does not announce its changes.
	End int64
}

// LogState returns the current state of the log. Options.LogAdvanced announces its changes.
func (s *Store) LogState() LogState {
	s.commitMu.Lock() // so that the sizes are durable
	defer s.commitMu.Unlock()
	state := LogState{ID: s.position.log, Segment: s.loggedSegment, End: s.loggedEnd}
	for i, path := range wal.FilePaths(s.path) {
		state.Sizes[i], _ = fileSize(s.dir, path) // an unknown size is 0, which promises nothing
	}
	return state
}

// checkFiles returns ErrOutdated unless the store at path, which has the given log, has reached the state.
func (s LogState) checkFiles(path string, log previousLog) error {
	at := log.start
	if s.ID == 0 || s.ID != at.log || s.Segment <= at.applied {
		return nil
	}
	if s.Segment > at.applied+2 {
		return fmt.Errorf("%w: it is older than its write-ahead log", ErrOutdated)
	}
	for n := at.applied + 1; n <= s.Segment; n++ {
		file := wal.FilePaths(path)[n%2]
		size, err := fileSize(byPath, file)
		if err != nil {
			return err
		}
		isTruncated := size < s.Sizes[n%2]
		isOld := n == s.Segment && log.Last < n
		if isTruncated || isOld {
			return fmt.Errorf("%w: the write-ahead log %s is missing, truncated or old", ErrOutdated, file)
		}
		if n == s.Segment && log.Last == n && log.LastSize < s.End {
			return fmt.Errorf("%w: the last %d bytes of the write-ahead log %s are damaged", ErrOutdated,
				s.End-log.LastSize, file)
		}
	}
	return nil
}

// ViewOptions configures ViewFile.
type ViewOptions struct {
	// Options provides Encryption, LockTimeout, Interrupt, ValueDir and VerifyBytes. The links between the pages are
	// verified beforehand in a file of up to VerifyBytes. kv.ScanUnordered verifies them in any file.
	Options
	// Log, unless zero, is a state that the store had reached.
	Log LogState
	// SkipValueFiles makes Ascend omit the records whose values are in value files. AscendKeys still lists them,
	// and kv.ScanUnordered gives them a nil value.
	SkipValueFiles bool
}

// ViewFile calls visit with the content of a store that is not open, including any log left by a crash. Unlike
// CheckFile, it reads no records by itself. It modifies nothing. A file whose creation was interrupted is empty, and
// visit is not called for it. A log that is damaged or partly unreadable is left out.
//
// Errors: ErrDamaged, errors of visit and the file system; otherwise ErrOutdated or wal.ErrUnreadable, after visit
// has been called.
func ViewFile(path string, opts ViewOptions, visit func(kv.Reader) error) error {
	size, err := fileSize(byPath, path)
	if err != nil {
		return err
	}
	if size == 0 {
		return nil
	}
	return withPageFile(byPath, path, os.O_RDONLY, opts.LockTimeout, func(p *pageFile) error {
		log, logErr := readPreviousLog(p.tx.DB(), byPath, path)
		if errors.Is(logErr, wal.ErrDamaged) {
			log.writes, logErr = overlay.NewLayer(), fmt.Errorf("%w: %v", ErrOutdated, logErr)
		} else if errors.Is(logErr, wal.ErrUnreadable) {
			log.writes = overlay.NewLayer()
		} else if logErr != nil {
			return logErr
		}
		if size < p.tx.Size() {
			return newDamageError(fmt.Sprintf("it has only %d of its %d bytes", size, p.tx.Size()))
		}
		if first, _ := p.tx.Cursor().First(); first == nil {
			return nil
		}
		p.interrupt = opts.Interrupt
		_, err := openBucket(p.tx)
		if err == nil && size <= opts.VerifyBytes {
			_, err = p.findFreePages()
		}
		if err != nil {
			return err
		}

		recent := pendingWrites{active: log.writes}
		r := newCheckReader(p.treeFile, recent, newValueFileCache(byPath, path), opts.Options)
		r.skipReferences = opts.SkipValueFiles
		defer r.close()
		defer r.files.closeAll()
		r.files.dir = cmp.Or(opts.ValueDir, r.files.dir)
		if err := cmp.Or(visit(r), logErr); err != nil {
			return err
		}
		return opts.Log.checkFiles(path, log)
	})
}

// ValueFilePaths returns the paths of the value files beside the store at path, without the files of other programs.
func ValueFilePaths(path string) (paths []string, err error) {
	ids, err := listValueFiles(byPath, path+ValueDirSuffix)
	for _, id := range ids {
		paths = append(paths, id.pathIn(path+ValueDirSuffix))
	}
	return paths, err
}
