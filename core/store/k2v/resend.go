package k2v

import (
	"bytes"
	"context"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
)

// ResendCounts makes this node send all of its item counts to the index again, in the background. A count is
// otherwise sent only when it changes, so an index that has lost rows would omit their partition keys for good.
// The request does not survive a restart.
func (s *Store) ResendCounts() { s.mustResend.Store(true) }

// markCountsIfRequested marks all counts as dirty if ResendCounts has been called. After an error, the next call
// starts over.
func (s *Store) markCountsIfRequested(ctx context.Context) (err error) {
	if !s.mustResend.Swap(false) {
		return nil
	}
	for from := prefixCount; from != nil; {
		if from, err = s.markCountPage(ctx, from); err != nil {
			s.mustResend.Store(true)
			return err
		}
	}
	return nil
}

// markCountPage marks one page of counts as dirty, starting at the key from. next is the start of the following
// page, or nil.
func (s *Store) markCountPage(ctx context.Context, from []byte) (next []byte, err error) {
	pageSize := s.env.BatchLimit("k2v: counts per flush", indexPageSize)
	err = s.store.Update(ctx, func(w kv.Writer) error {
		var page []dirtyCount
		w.Ascend(from, kv.PrefixEnd(prefixCount), func(key, raw []byte) bool {
			if len(page) == pageSize {
				next = bytes.Clone(key)
				return false
			}
			// A corrupt record would keep all other counts from being sent. The offline check reports it.
			local, err := codec.Load[localCount](raw, kindCount)
			if err == nil {
				page = append(page, dirtyCount{bytes.Clone(key[len(prefixCount):]), local})
			}
			return true
		})

		for _, d := range page {
			if err := d.local.putDirty(w, d.pk, s.nowMillis()); err != nil {
				return err
			}
		}
		return nil
	})
	return next, err
}
