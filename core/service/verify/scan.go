package verify

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// scanTimeMax and scanObjectsMax end a page of ScanUnreadable. Each can be exceeded by one batch.
const (
	scanTimeMax    = 3 * time.Second
	scanObjectsMax = 64
)

// UnreadableObject is a version of which some part has no intact copy on the nodes that responded.
type UnreadableObject struct {
	Bucket, Key, Version string
	ID                   object.VersionID
	// ReadFailed is set if a disk has returned a read error for a copy of that part.
	ReadFailed bool
	// Block is the first such block, or nil if the version's rows are affected. Only in that case are the next
	// fields set.
	Block *block.Hash
	// Unanswered is set if a replica did not respond, and UnreadableHere if this node has an unreadable copy.
	Unanswered, UnreadableHere bool
}

// UnlistedBucket is a bucket whose objects could not all be examined.
type UnlistedBucket struct {
	Name  string
	Cause error
}

// ScanPosition is the position at which ScanUnreadable continues. The zero value is the start.
type ScanPosition struct {
	// Bucket is the current bucket, which is finished if Finished is set. Key and Version are its last examined object.
	Bucket, Key, Version string
	Finished             bool
	// Blocks is the number of blocks that have been examined of the next object, if that still has the given ID.
	Blocks int
	ID     object.VersionID
}

// UnreadablePage is a page of ScanUnreadable. It may be empty even if it is not the last.
type UnreadablePage struct {
	Objects  []UnreadableObject
	Unlisted []UnlistedBucket
	Next     *ScanPosition // nil after the last page
}

// ScanUnreadable verifies objects for a few seconds, as a full verification does, and returns every one that is
// unreadable. It keeps no state, so its memory does not depend on their number. It omits K2V items.
//
// Errors: membership.ErrNoLayout; errors of the metadata store and of ctx.
func (v *Verifier) ScanUnreadable(ctx context.Context, from ScanPosition) (*UnreadablePage, error) {
	c := v.Cluster.Status()
	if c.Layout == nil {
		return nil, fmt.Errorf("%w: %s", membership.ErrNoLayout, c.Missing)
	}

	w := &verification{Verifier: v, result: &UnreadablePage{}}
	w.Report, w.At.Name = &Report{Replicas: c.Layout.Params.Replicas}, from.Bucket
	if err := w.collectRemainingBuckets(); err != nil {
		return nil, err
	}
	if from.Bucket != "" && !from.Finished {
		found, err := v.Buckets.Search(bucket.SearchQuery{From: from.Bucket, Limit: 1})
		if err != nil {
			return nil, err
		}
		if len(found) > 0 && found[0].Name == from.Bucket {
			w.At.ID, w.After = found[0].ID, listMarker{from.Key, from.Version}
			w.next = &listMarker{from.Key, from.Version}
		}
	}

	for end := v.Env.Now() + scanTimeMax; ; {
		listing := len(w.page) == 0
		more, err := w.advance(ctx)
		if err != nil || !more {
			return w.result, err
		}
		w.items.pending = false

		// A page that has only been listed is no progress, because the next call would list it again.
		if listing && len(w.page) > 0 {
			if first := w.page[0]; first.ID == from.ID && from.Blocks > 0 {
				first.From, first.blocks = from.Blocks, max(first.blocks, from.Blocks+1)
			}
			continue
		}

		if len(w.page) > 0 && w.page[0].firstLoss != nil { // its other blocks make no difference
			w.page[0].done = true
			w.addFinishedToReport()
		}
		if v.Env.Now() >= end || len(w.result.Objects) >= scanObjectsMax {
			w.result.Next = w.scanPosition()
			return w.result, nil
		}
	}
}

func (vf *verification) scanPosition() *ScanPosition {
	switch {
	case len(vf.page) > 0:
		return &ScanPosition{
			Bucket:  vf.At.Name,
			Key:     vf.After.Key,
			Version: vf.After.Version,
			Blocks:  vf.page[0].From,
			ID:      vf.page[0].ID,
		}
	case vf.next != nil:
		return &ScanPosition{Bucket: vf.At.Name, Key: vf.next.Key, Version: vf.next.Version}
	}
	return &ScanPosition{Bucket: vf.At.Name, Finished: true}
}

// noteLoss records the copies of an object's rows, or of its block h, if they are the first to make it unreadable.
func (vf *verification) noteLoss(o *pendingObject, h *block.Hash, copies []copyResult) {
	if o.redundancy.Copies > 0 || o.firstLoss != nil {
		return
	}
	o.firstLoss = &UnreadableObject{Bucket: vf.At.Name, Key: string(o.Key), Version: o.Version, ID: o.ID, Block: h}
	o.firstLoss.ReadFailed = hasReadError(copies)
	if h == nil {
		o.firstLoss.Unanswered = slices.ContainsFunc(copies, func(c copyResult) bool {
			return c.State == copyUnanswered
		})
		o.firstLoss.UnreadableHere = slices.ContainsFunc(copies, func(c copyResult) bool {
			return (c.State == copyCorrupt || c.ReadFailed) && c.node == vf.Env.Self()
		})
	}
}
