package bolt

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime/debug"
	"slices"
	"syscall"
	"time"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
	"granary/prod/internal/storage/wal"
	"granary/prod/internal/storage/warmup"
	"granary/prod/internal/system/durable"
)

// byPath finds the files of a store that is not open, and so has no open directory.
var byPath durable.Dir

// CheckReport holds the statistics that Check collects from an intact file.
type CheckReport struct {
	Keys      int64
	FileBytes int64 // of the bbolt file and the value files
	// DamagedValues counts the values that are corrupt or missing in their value files. They read as zeros.
	// With Options.TolerateUnreadableValues, it includes those with read errors.
	DamagedValues int64
	// UnusedLogErr is a read error in a part of the log that holds no records.
	UnusedLogErr error
}

// CheckFile verifies a store that is not open, including any log left by a crash. The pages must form one tree
// with ordered keys, and each page must be either used or free exactly once. If so, visit (unless nil) is
// called with the content and may return an error. Check modifies nothing, and uses only the Encryption,
// LockTimeout, ValueDir, TolerateUnreadableValues and Interrupt options.
//
// Errors: ErrDamaged; errors of visit and the file system.
func CheckFile(path string, opts Options, visit func(kv.Reader) error) (CheckReport, error) {
	var report CheckReport
	size, err := fileSize(byPath, path)
	if err == nil && size == 0 {
		err = fs.ErrNotExist
	}
	if err != nil {
		return report, fmt.Errorf("kv: check %s: %w", path, err)
	}
	report.FileBytes = size
	err = withPageFile(byPath, path, os.O_RDONLY, opts.LockTimeout, func(p *pageFile) error {
		log, err := readPreviousLog(p.tx.DB(), byPath, path)
		if err != nil {
			return err
		}
		report.UnusedLogErr = log.UnusedPartErr
		p.interrupt = opts.Interrupt
		c := fullCheck{file: p, log: log.writes, files: newValueFileCache(byPath, path), opts: opts}
		c.files.dir = cmp.Or(opts.ValueDir, c.files.dir)
		return c.run(&report, visit)
	})
	if err != nil {
		return report, fmt.Errorf("kv: check %s: %w", path, err)
	}
	return report, nil
}

// fullCheck verifies the pages, records and value files of a transaction.
type fullCheck struct {
	file  *pageFile
	log   *overlay.Layer
	files *valueFileCache // closed by run
	opts  Options
}

// run fills in the report, and then calls visit unless it is nil. The caller must defer recoverCheck.
func (c fullCheck) run(report *CheckReport, visit func(kv.Reader) error) error {
	defer c.files.closeAll()
	if _, err := openBucket(c.file.tx); err != nil {
		return err
	}
	free, err := c.file.findFreePages()
	if err != nil {
		return err
	}

	r := newCheckReader(c.file.treeFile, pendingWrites{active: c.log}, c.files, c.opts)
	defer r.close()
	var inaccessible error
	var damaged int64
	r.onError = func(err error) {
		damaged++
		isTolerated := c.opts.TolerateUnreadableValues && durable.IsReadError(err)
		if !errors.Is(err, errValueDamaged) && !isTolerated {
			inaccessible = err
		}
	}
	live := liveBytes{}
	r.key, r.observe = nil, func(key, stored []byte) { live.count(key, stored, 1) }
	r.ScanUnordered(func(_, _ []byte) { report.Keys++ })
	report.DamagedValues = damaged

	err = errors.Join(inaccessible, checkUsage(c.file.tx, live, report))
	if c.file.hasFreelist() {
		err = errors.Join(err, c.file.checkFreelist(free))
	}
	if err != nil || visit == nil {
		return err
	}
	r.key, r.observe = c.opts.valueKey(), nil
	err = visit(r)
	return errors.Join(inaccessible, err) // a read can fail although it has succeeded in the first pass
}

// interruptibleReader implements Options.Interrupt. A kv.Reader cannot return an error, and a scan that merely ended
// early would look like missing rows, so it panics with an interruption, which recoverCheck recovers.
type interruptibleReader struct {
	kv.Reader
	interrupt func() error
}

type interruption struct{ cause error }

// Ascend implements kv.Reader.
func (r interruptibleReader) Ascend(start, end []byte, f func(key, value []byte) bool) {
	r.Reader.Ascend(start, end, func(key, value []byte) bool {
		if err := r.interrupt(); err != nil {
			panic(interruption{err})
		}
		return f(key, value)
	})
}

// faultsMax is the maximum number of faults that checkPages reports.
const faultsMax = 100

// checkUsage verifies that the usage table covers all references, so that no value file is removed too early. An
// unreadable table is not a fault, because Open recomputes it.
func checkUsage(tx *bbolt.Tx, live liveBytes, report *CheckReport) error {
	table := readUsageTable(tx)
	for id, n := range live {
		report.FileBytes += table[id].size
		if table != nil && table[id].live < n {
			return newDamageError(fmt.Sprintf("value file %016x has %d live bytes, but %d are recorded", id, n,
				table[id].live))
		}
	}
	return nil
}

// checkPages verifies the structure of a file that has a freelist. It panics on some kinds of corruption.
func checkPages(tx *bbolt.Tx) error {
	var faults []error
	for err := range tx.Check() {
		if len(faults) < faultsMax {
			faults = append(faults, newDamageError(err))
		}
	}
	return errors.Join(faults...)
}

// recoverCheck, when deferred, turns the panic of an interrupted or failed read into an error.
func recoverCheck(err *error) {
	switch v := recover().(type) {
	case nil:
	case interruption:
		*err = v.cause
	default:
		*err = newDamageError(v)
	}
}

// withPageFile calls f with the latest state of a bbolt file that has no writer. bbolt opens it only for
// reading, and flag applies to the descriptor of the pageFile.
func withPageFile(dir durable.Dir, path string, flag int, lockTimeout time.Duration,
	f func(*pageFile) error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer recoverCheck(&err)

	if err := checkMetaPagesReadable(dir, path); err != nil {
		return err
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{OpenFile: dir.OpenFile, ReadOnly: true, Timeout: lockTimeout})
	if err != nil {
		return explainOpenError(err)
	}
	defer db.Close()
	defer recoverCheck(&err)             // once more, because a fault can be explained only while the file is mapped
	defer warmup.Start(path, nil).Stop() // most callers read all pages, in the order of their keys

	return db.View(func(tx *bbolt.Tx) error {
		p, err := openPageFile(dir, tx, flag)
		if err != nil {
			return err
		}
		defer p.Close()
		if err := p.checkRootIsLeaf(); err != nil {
			return err
		}
		return f(p)
	})
}

// checkRootIsLeaf verifies that the page which lists the buckets is a leaf. If a write of it was lost, it may
// still be a page of another type, which bbolt's cursor would follow in circles until the memory is
// exhausted.
func (p *pageFile) checkRootIsLeaf() error {
	header, root := make([]byte, pageHeaderSize), native.Uint64(p.meta[metaRootAt:])
	if err := p.readPage(header, root); err != nil {
		return err
	}
	if native.Uint16(header[pageFlagsAt:]) != leafPage {
		return newDamageError(fmt.Sprintf("the root page %d is not a leaf", root))
	}
	return nil
}

// FilePaths returns the paths of a store's mutable files: the bbolt file, followed by the log files.
func FilePaths(path string) []string { return append([]string{path}, wal.FilePaths(path)...) }

// RemoveFiles deletes the files of a store that is not open. It ignores missing files, and keeps the directory of the
// value files if another program has left something in it.
func RemoveFiles(path string) error {
	values, err := ValueFilePaths(path)
	for _, name := range slices.Concat([]string{path}, values, []string{path + ValueDirSuffix}) {
		if e := os.Remove(name); !errors.Is(e, fs.ErrNotExist) && !errors.Is(e, syscall.ENOTEMPTY) {
			err = errors.Join(err, e)
		}
	}
	return errors.Join(err, wal.RemoveFiles(path))
}

// fileSize returns the size of a file, or 0 if it does not exist.
func fileSize(dir durable.Dir, path string) (int64, error) {
	stat, err := dir.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	return stat.Size, err
}
