package repair

import (
	"context"
	"slices"

	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// mirrorDeletions removes the local rows that the source of a copy has deleted and purged, and returns the keys of the
// others. missing lists the keys that the source lacks, and differing those whose rows still differ after a pull.
func (s *syncSession) mirrorDeletions(ctx context.Context, missing, differing [][]byte) (left [][]byte, err error) {
	// A row that did not arrive still differs, and must not be mistaken for a deletion.
	differing = slices.DeleteFunc(differing, func(key []byte) bool { return s.notPulled[string(key)] })

	keys := slices.Concat(missing, differing)
	marks, err := s.watermarksToMirror(keys)
	if err != nil {
		return nil, err
	}
	held, unknown, err := s.pullConvertibleRows(ctx, keys, marks)
	if err != nil {
		return nil, err
	}
	isUnknown := func(key []byte) bool { return unknown[string(key)] }
	missing, differing = slices.DeleteFunc(missing, isUnknown), slices.DeleteFunc(differing, isUnknown)

	left, err = s.r.Rows.MirrorDeletions(ctx, missing, differing, marks, held)
	if err != nil {
		return nil, err
	}
	return left, s.pullRows(ctx, differing) // fetch values that the removed rows had masked
}

// lacksOnlyDependents reports whether the row that was just pulled equals the local one. If their digests differ
// nevertheless, the peer lacks some dependents.
func (s *syncSession) lacksOnlyDependents(snap kv.Reader, theirs merkle.Leaf) bool {
	_, row, err := s.r.Rows.Registry().Unseal(theirs.Key, snap.Get(theirs.Key)) // also fails if the row is missing
	return err == nil && merkle.DigestOfRow(theirs.Key, row, false).Sum == s.pulledSums[string(theirs.Key)]
}

// watermarksToMirror returns the source's watermarks for the hash prefixes of the given keys, or 0 where this node is
// in sync. It has seen all deletions there, even if it has missed the last step of a GC round. It may also be the
// source of another copy, which must find either its tombstones or a watermark above them.
func (s *syncSession) watermarksToMirror(keys [][]byte) (map[layout.Prefix]hlc.Stamp, error) {
	marks := map[layout.Prefix]hlc.Stamp{}
	err := s.r.store.View(func(snap kv.Reader) error {
		for _, key := range keys {
			p := rowkey.Prefix(key)
			if _, done := marks[p]; done || s.watermarks[p] == 0 {
				continue
			}
			marks[p] = s.watermarks[p]
			if s.r.inSync(snap, p) && !s.r.mayBeStandIn(p) {
				marks[p] = 0
			}
		}
		return nil
	})
	return marks, err
}

// mayBeStandIn reports whether a hash prefix has an emergency set, whose members need not have been replicas.
func (r *Repairer) mayBeStandIn(p layout.Prefix) bool {
	view, err := r.Topology.View(p)
	return err != nil || slices.ContainsFunc(view.Live, func(set layout.QuorumSet) bool { return set.Emergency })
}

// pullConvertibleRows looks at the source for those of the given rows that may be the result of a conversion; see
// replica.GCHooks.ConvertedFrom. The source may not have made that conversion yet, so the absence of the row alone
// proves no deletion. held lists, for each such key, the heads that the source has in the original row and in the
// converted one. unknown has the keys for which one of the two could not be transferred.
//
// Cost: one pull, if there is such a row under a hash prefix with a watermark.
func (s *syncSession) pullConvertibleRows(ctx context.Context, keys [][]byte,
	marks map[layout.Prefix]hlc.Stamp) (held map[string][]replica.Head, unknown map[string]bool, err error) {
	// A state moves only from the original to the converted row, so reading them in this order cannot miss it.
	var pairs [][]byte
	for _, key := range keys {
		schema, _, err := s.r.Rows.Registry().ParseKey(key)
		if err != nil {
			return nil, nil, err
		}
		if original := schema.ConvertedFrom(key); original != nil && marks[rowkey.Prefix(key)] > 0 {
			pairs = append(pairs, original, key)
		}
	}

	pulled := map[string]pulledRow{}
	s.pulled = pulled
	err = s.pullRows(ctx, pairs)
	s.pulled = nil

	held, unknown = map[string][]replica.Head{}, map[string]bool{}
	for pair := range slices.Chunk(pairs, 2) {
		original, converted := pulled[string(pair[0])], pulled[string(pair[1])]
		held[string(pair[1])] = []replica.Head{original.head, converted.head}
		unknown[string(pair[1])] = original.skipped || converted.skipped
	}
	return held, unknown, err
}

// pulledRow describes a row of the peer. It is zero if the peer lacks the row.
type pulledRow struct {
	head    replica.Head
	skipped bool // either node could not read the row
}

// recordPulledRows adds the rows of a pull to s.pulled, unless that is nil.
func (s *syncSession) recordPulledRows(keys [][]byte, got *pullResponse) {
	if s.pulled == nil {
		return
	}
	for i, b := range got.Batches {
		switch {
		case b.Skipped:
			s.pulled[string(keys[i])] = pulledRow{skipped: true}
		case b.Next == 0 && len(b.Rows) > 0:
			head, err := s.headOf(b.Rows[len(b.Rows)-1]) // the row follows its dependents
			s.pulled[string(keys[i])] = pulledRow{head: head, skipped: err != nil}
		}
	}
}

func (s *syncSession) headOf(row replica.Row) (replica.Head, error) {
	schema, err := s.r.Rows.Registry().Schema(row.Table)
	if err != nil {
		return replica.Head{}, err
	}
	state, err := schema.State(row.Value)
	return state.Head, err
}
