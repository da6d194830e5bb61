package bolt

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keysum"
	"granary/core/lib/kv/overlay"
	"granary/prod/internal/system/durable"
)

// scanTree calls f for every record of the tree, in file order and with its value in the stored form. It verifies the
// links between all pages, and the checksums and the order of all keys. evict is as treeWalk.evicts.
//
// hidesRecords reports a leaf whose count is too low. That is no error, because the tree remains usable, and only the
// layers above can tell what is missing.
//
// Errors: those of treeWalk.run.
// Cost: a sweep of the file for the leaves, and at most one for each level of branches.
func (t treeFile) scanTree(evict bool, f func(key, stored []byte)) (hidesRecords bool, err error) {
	bucket, err := openBucket(t.tx)
	if err != nil {
		return false, err
	}
	roots, err := t.listRoots()
	if err != nil {
		return false, err
	}

	visitRecords := func(leaf rawNode, _ keyRange) error {
		hidesRecords = hidesRecords || !leaf.isCountConfirmed()
		for i := range leaf.count() {
			key, stored := leaf.entry(i)
			if err := keysum.VerifyRecord(key, stored); err != nil {
				return newDamageError(err)
			}
			f(key, stored[keysum.Size:])
		}
		return t.checkInterrupt()
	}
	walk := t.newWalk()
	for _, root := range roots {
		walk.visitLeaf, walk.evicts = nil, evict
		if root == uint64(bucket.Root()) {
			walk.visitLeaf = visitRecords
		}
		if err := walk.run(root); err != nil {
			return false, err
		}
	}

	if bucket.Root() == 0 { // the few records are inside the page that lists the buckets
		err := keysum.Ascend(bucket.Cursor(), nil, nil, func(key, stored []byte) bool { f(key, stored); return true })
		if err != nil {
			return false, newDamageError(err)
		}
	}
	return hidesRecords, nil
}

// checkReader is the kv.Reader for checks of a whole store. It reports errors by panicking, so its user must defer
// recoverCheck, and also close.
type checkReader struct {
	decodingReader
	tree      treeFile
	pending   pendingWrites
	evicts    bool       // see treeWalk.evicts
	readahead *readahead // nil if the file fits into memory
	// observe, unless nil, sees every record of the tree during ScanUnordered, even if a pending write replaces it.
	observe func(key, stored []byte)

	isScanned, hidesRecords bool // results of ScanUnordered
}

var _ kv.UnorderedScanner = (*checkReader)(nil)

// newCheckReader returns a reader of a tree that has a records bucket, and of the writes that the tree lacks.
func newCheckReader(t treeFile, pending pendingWrites, files *valueFileCache, opts Options) *checkReader {
	t.yield = opts.Yield
	r := &checkReader{tree: t, pending: pending, evicts: opts.exceedsMemory(t.tx.Size())}
	if r.evicts {
		r.readahead = newReadahead(opts, func(f func(treeFile)) { f(t) })
	}

	// Some checks skip through the whole store with short scans, which profit from readahead like one long scan.
	tree := &verifyingReader{bucket: t.tx.Bucket(bucketName), readahead: r.readahead, seekWeight: sampleRecords / 4}
	r.decodingReader = decodingReader{
		base:  pending.overlayOn(interruptibleReader{tree, t.checkInterrupt}),
		key:   opts.valueKey(),
		files: files,
	}
	r.onError = func(err error) {
		// A check of the value files has no verdict without them, and must not declare an intact snapshot damaged.
		if durable.IsReadError(err) && !r.skipReferences {
			panic(interruption{err})
		}
	}
	return r
}

func (r *checkReader) close() { r.readahead.stop() }

// ScanUnordered implements kv.UnorderedScanner.
func (r *checkReader) ScanUnordered(f func(key, value []byte)) {
	visit := func(key, stored []byte) {
		if r.isSkipped(stored) {
			f(key, nil)
		} else {
			f(key, r.decodeValue(key, stored))
		}
	}

	replaced := map[string][]byte{}
	r.pending.forEach(func(w overlay.Write) { replaced[string(w.Key)] = w.Value })
	hidesRecords, err := r.tree.scanTree(r.evicts, func(key, stored []byte) {
		if r.observe != nil {
			r.observe(key, stored)
		}
		if _, isReplaced := replaced[string(key)]; !isReplaced {
			visit(key, stored)
		}
	})
	if err != nil {
		panic(interruption{err})
	}
	for key, stored := range replaced {
		if stored != nil {
			visit([]byte(key), stored)
		}
	}
	r.isScanned, r.hidesRecords = true, hidesRecords
}

// ErrRecordsLost means that the store remains usable, but that some of its records are missing or unreadable.
var ErrRecordsLost = errors.New("records of the metadata store are missing or unreadable")

// VerifyOptions configures Store.Verify.
type VerifyOptions struct {
	// CheckRecords, unless nil, judges a snapshot of the store. It should read it with one kv.ScanUnordered, which
	// Verify then shares.
	CheckRecords func(kv.Reader) error
	// FollowReferences makes that reader include the values in value files, at the cost of a seek each. Otherwise it
	// omits them, as with ViewOptions.SkipValueFiles.
	FollowReferences bool
	// CheckValue, unless nil, is then called for each entry of the value files, including obsolete entries.
	CheckValue func(key, value []byte) error
	// Pace, unless nil, is called with the size of each value file that has been read, and may sleep.
	Pace func(ctx context.Context, bytes int64) error
}

// Verify checks the pages and keys of the open store in file order, while commits and views continue. If the tree is
// intact, lookups of absent keys are from then on answered from memory. Any fault ends that until the next Open.
//
// Errors: ErrDamaged, which fails the store; ErrRecordsLost; ErrAbandoned; errors of the context and of the functions
// in opts.
// Cost: see treeFile.scanTree. As during a snapshot, the file cannot reuse its pages meanwhile.
func (s *Store) Verify(ctx context.Context, opts VerifyOptions) error {
	if err := s.commits.Err(); err != nil {
		return err
	}
	last, err := s.verifyTree(ctx, opts)
	if err == nil && opts.CheckValue != nil {
		err = s.verifyValueFiles(ctx, last, opts)
	}

	if err != nil && ctx.Err() == nil && !errors.Is(err, ErrAbandoned) {
		s.DisableKeyFilter()
	}
	if errors.Is(err, ErrDamaged) {
		s.commits.Fail(err)
	}
	return err
}

// lastReferences holds for each value file the reference with the highest offset. If that one is valid, the file has
// been neither truncated nor exchanged for another.
type lastReferences map[fileID]keyedRef

type keyedRef struct {
	key []byte
	valueRef
}

func (l lastReferences) note(key, stored []byte) {
	if ref, ok := decodeValueRef(stored); ok && ref.offset > l[ref.file].offset {
		l[ref.file] = keyedRef{bytes.Clone(key), ref}
	}
}

func (s *Store) verifyTree(ctx context.Context, opts VerifyOptions) (last lastReferences, err error) {
	// The filter must receive the keys of checkpoints before the view is taken. A key is then in the view's tree, in
	// its pending writes, or in a checkpoint that has yet to begin.
	filter := s.filters.begin(s.treeBytes.Load())
	defer s.filters.end(filter)
	snap, pending, err := s.views.acquire()
	if err != nil {
		return nil, err
	}
	defer s.views.release(snap)
	pending.forEach(func(w overlay.Write) { filter.add(w.Key) })

	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer recoverCheck(&err)
	tree, guard := snap.treeFile, s.newGrowthGuard(snap.tx.Size())
	tree.interrupt = func() error { return cmp.Or(ctx.Err(), guard.checkSpace()) }
	last = lastReferences{}
	r := newCheckReader(tree, pending, s.values, s.opts)
	defer r.close()
	r.skipReferences = !opts.FollowReferences
	r.observe = func(key, stored []byte) {
		filter.add(key)
		last.note(key, stored)
	}

	if opts.CheckRecords != nil {
		if err := opts.CheckRecords(r); err != nil {
			return nil, err
		}
	}
	if !r.isScanned {
		r.ScanUnordered(func(_, _ []byte) {})
	}
	if r.hidesRecords {
		return nil, fmt.Errorf("%w: a page counts fewer than it holds", ErrRecordsLost)
	}
	s.filters.publish(filter, snap.generation)
	return last, nil
}

// verifyValueFiles reads each value file from start to end. That can take hours, so it holds no view.
func (s *Store) verifyValueFiles(ctx context.Context, last lastReferences, opts VerifyOptions) error {
	for _, id := range slices.Sorted(maps.Keys(last)) {
		if err := ctx.Err(); err != nil {
			return err
		}
		content, err := s.dir.ReadFile(id.pathIn(s.values.dir))
		if err == nil {
			err = s.verifyValueFile(content, last[id], opts.CheckValue)
		}
		if err != nil && s.isReferenced(id) { // otherwise it has been removed meanwhile
			if durable.IsReadError(err) {
				return err
			}
			return fmt.Errorf("%w: value file %016x: %w", ErrRecordsLost, id, err)
		}
		if opts.Pace != nil {
			if err := opts.Pace(ctx, int64(len(content))); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *Store) verifyValueFile(content []byte, last keyedRef, checkValue func(key, value []byte) error) (err error) {
	hasLast := false
	forEachIntactEntry(last.file, content, func(e overlay.Write, ref valueRef) {
		hasLast = hasLast || (ref == last.valueRef && bytes.Equal(e.Key, last.key))
		if s.key != nil {
			e.Value = s.key.DecryptOrZeros(nil, e.Value, e.Key)
		}
		if err == nil {
			err = checkValue(e.Key, e.Value)
		}
	})
	if !hasLast || !IsValueFileIntact(content) {
		return errValueDamaged
	}
	return err
}

func (s *Store) isReferenced(id fileID) bool {
	s.treeMu.Lock()
	defer s.treeMu.Unlock()
	_, referenced := s.usage[id]
	return referenced
}
