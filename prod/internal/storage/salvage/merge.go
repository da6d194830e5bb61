package salvage

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"maps"
	"slices"

	"granary/core/lib/kv"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// A row is a record of the metadata, of which several nodes have replicas. Joining two copies of a row merges
// them, in any order, so that the later changes win. A deleted row remains as a tombstone until that is
// collected.
//
// A store's answer for a key is certain if it is known to be the store's last state. It is not in a gap, a
// range of keys whose pages are damaged, where only leftovers of any age can be found. An answer is intact if
// it is certain and passes its checksum. It is reliable if it also comes from the current store of an in-sync
// replica, and not from a snapshot.

var errRowLost = errors.New("the metadata of this key is lost; it may also have been deleted recently")

// mergedSource implements model.SalvageSource by joining the rows of all nodes.
//
// A node's stores are consulted from the newest to the oldest, and only until one has a reliable answer. Joining
// every snapshot would revive the objects whose tombstones have been collected since.
type mergedSource struct {
	Sources
	logf      func(format string, args ...any)
	registry  replica.Registry
	nodes     [][]*store // the stores of each node, newest first
	reference *store     // the first store with a cluster ID
	blocks    local.Salvager

	proposed     map[string][][]byte // rows of pending conditional writes by local key; nil for a deletion
	proposedKeys []string            // sorted
}

// open opens the newest store of each node.
func (m *mergedSource) open() error {
	m.proposed = map[string][][]byte{}
	for _, n := range m.Nodes {
		var stores []*store
		if n.Store != "" {
			stores = append(stores, &store{path: n.Store, isOutdated: n.Outdated})
		}
		for _, path := range n.Snapshots {
			stores = append(stores, &store{path: path, isSnapshot: true})
		}
		m.nodes = append(m.nodes, stores)

		err := m.openStore(stores[0])
		if _, isIO := errors.AsType[*fs.PathError](err); isIO && !errors.Is(err, fs.ErrPermission) {
			m.logf("  warning: skipped: %v", err)
		} else if err != nil {
			return err
		} else {
			m.readProposals(stores[0])
		}
	}
	m.proposedKeys = slices.Sorted(maps.Keys(m.proposed))
	return nil
}

func (m *mergedSource) close() {
	for _, s := range slices.Concat(m.nodes...) {
		if s.SalvageReader != nil {
			s.Close()
		}
	}
}

// isUsable opens a store on its first use, and reports whether that has succeeded.
func (m *mergedSource) isUsable(s *store) bool {
	if !s.attempted {
		if err := m.openStore(s); err != nil {
			m.logf("  warning: skipped: %v", err)
		}
	}
	return s.SalvageReader != nil
}

// NextKey implements model.SalvageSource.
func (m *mergedSource) NextKey(from []byte) (next []byte) {
	if i, _ := slices.BinarySearch(m.proposedKeys, string(from)); i < len(m.proposedKeys) {
		next = []byte(m.proposedKeys[i])
	}
	for _, stores := range m.nodes {
		for _, s := range stores {
			if !m.isUsable(s) {
				continue
			}
			if key := s.NextKey(from); key != nil && (next == nil || bytes.Compare(key, next) < 0) {
				next = key
			}
			if s.isWhole() {
				break
			}
		}
	}
	return next
}

// readCopies returns the copies of a row in one store that pass their checksums. failed describes any others.
func (s *store) readCopies(schema replica.Schema, key []byte) (rows [][]byte, certain bool, failed error) {
	values, certain, failed := s.Get(key)
	for _, stored := range values {
		if row, err := schema.Unseal(stored); err != nil {
			failed = cmp.Or(failed, fmt.Errorf("%s: %w", s.path, err))
		} else {
			rows = append(rows, row)
		}
	}
	return rows, certain, failed
}

// ReadRow implements model.SalvageSource. It joins all useful copies of a row, because doubtful data is better
// than none. Unless the result equals the join of the reliable copies alone, its field Stale says why it may be
// outdated.
func (m *mergedSource) ReadRow(key []byte) (result model.SalvagedRow) {
	schema, _, err := m.registry.ParseKey(key)
	if err != nil {
		return model.SalvagedRow{Err: err}
	}

	var reliable []byte
	isKnown := false // some store has a reliable answer, which may be that the row does not exist
	inGap := false   // some store has no certain answer
	var joinErr error
	join := func(into []byte, rows ...[]byte) []byte {
		for _, row := range rows {
			if into == nil {
				into = row
			} else if row == nil {
				continue
			} else if joined, err := schema.Join(into, row); err != nil {
				joinErr = err
			} else {
				into = joined
			}
		}
		return into
	}

	// The reliable copies and the doubtful ones are joined separately, the latter in result.Value. That shows
	// afterwards whether the doubtful ones have contributed anything.
	for _, stores := range m.nodes {
		for _, s := range stores {
			if !m.isUsable(s) {
				continue
			}
			rows, certain, err := s.readCopies(schema, key)
			if errors.Is(err, replica.ErrUnsupportedRow) {
				joinErr = err // unlike a corrupt copy, it is probably newer than the others
			}
			intact := certain && err == nil
			if reason := s.staleReason(key, intact); reason == "" {
				reliable = join(reliable, rows...)
				isKnown = true
			} else if len(rows) > 0 || !intact {
				result.Value = join(result.Value, rows...)
				result.Stale = cmp.Or(result.Stale, reason)
			}

			// A corrupt leftover in a gap may be long obsolete, so only the failure of a certain copy is an
			// error.
			inGap = inGap || !certain
			if certain {
				result.Err = cmp.Or(result.Err, err)
			}

			// This node's older stores could only add what it has deleted since.
			if intact && s.coverage.InSync() {
				break
			}
		}
	}

	// If a replica has no row at all, either it has collected the tombstone or it never received the object. The
	// two look alike, so a doubtful copy is kept, and stays marked.
	result.Value = join(result.Value, reliable)
	if reliable != nil && bytes.Equal(result.Value, reliable) {
		result.Stale, result.Err = "", nil
	}

	// A conditional write is first stored as a proposal beside the row. The client may or may not have been
	// told that it succeeded, so it is included, and marked.
	if rows := m.proposed[string(key)]; rows != nil {
		result.Value = join(result.Value, rows...)
		result.Stale = "a conditional write was in progress"
	}

	// Finding nothing in a gap does not show that the row was deleted, unless another replica confirms it.
	if result.Value == nil && inGap && !isKnown {
		result.Err = cmp.Or(result.Err, errRowLost)
	}

	// This comes last, because even a reliable row may be older than a copy that could not be joined with it.
	if joinErr != nil {
		result.Stale = "a copy of its metadata cannot be decoded"
		result.Err = joinErr
	}
	return result
}

// RowCopies implements model.SalvageSource.
func (m *mergedSource) RowCopies(key []byte) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		schema, _, err := m.registry.ParseKey(key)
		if err != nil {
			yield(nil, err)
			return
		}
		yieldAll := func(rows [][]byte) bool {
			return !slices.ContainsFunc(rows, func(row []byte) bool { return !yield(row, nil) })
		}
		if !yieldAll(m.proposed[string(key)]) {
			return
		}

		// Opening a snapshot reads all of it, so every node's newest store comes first.
		for age, more := 0, true; more; age++ {
			more = false
			for _, stores := range m.nodes {
				more = more || age < len(stores)
				if age >= len(stores) || !m.isUsable(stores[age]) {
					continue
				}
				rows, _, err := stores[age].readCopies(schema, key)
				if !yieldAll(rows) {
					return
				}
				if err != nil && !yield(nil, err) {
					return
				}
			}
		}
	}
}

// ReadBlock implements model.SalvageSource. It searches every disk, whatever the layout and the metadata record.
func (m *mergedSource) ReadBlock(h block.Hash) ([]byte, error) {
	var failed error
	content, err := m.blocks.RestoreBlock(h, func(yield func([]byte) bool) {
		offer := func(stored []byte, err error) (needsMore bool) {
			if !errors.Is(err, fs.ErrNotExist) {
				failed = cmp.Or(failed, err)
			}
			if err != nil {
				return true // another disk may have the block
			}
			return yield(stored)
		}
		for _, disk := range m.Disks {
			if !offer(disk.Read(h)) {
				return
			}
		}
		for _, disk := range m.Disks {
			for stored, err := range disk.SearchUnnamed(h) {
				if !offer(stored, err) {
					return
				}
			}
		}
	})
	if err != nil {
		return nil, cmp.Or(failed, err)
	}
	return content, nil
}

// findGaps returns the ranges of the local keys with a prefix for which no replica's last store is intact.
func (m *mergedSource) findGaps(prefix []byte) (gaps []rowkey.Range, reason string) {
	gaps = []rowkey.Range{{Lo: prefix, Hi: kv.PrefixEnd(prefix)}}
	for _, s := range slices.Concat(m.nodes...) {
		switch {
		case s.SalvageReader == nil || !s.covers(prefix):
		case s.isSnapshot:
			reason = cmp.Or(reason, "only a snapshot is left, which lacks all later changes")
		default:
			gaps, reason = intersectRanges(gaps, s.Gaps()), "the metadata is damaged"
		}
	}
	return gaps, cmp.Or(reason, "no source is known to be an in-sync replica; add the disks of other nodes")
}

// intersectRanges returns the intersection of two sorted lists of disjoint ranges.
func intersectRanges(a, b []rowkey.Range) (both []rowkey.Range) {
	for len(a) > 0 && len(b) > 0 {
		if bytes.Compare(a[0].Hi, b[0].Hi) > 0 {
			a, b = b, a
		}
		if lo := max(string(a[0].Lo), string(b[0].Lo)); lo < string(a[0].Hi) {
			both = append(both, rowkey.Range{Lo: []byte(lo), Hi: a[0].Hi})
		}
		a = a[1:]
	}
	return both
}
