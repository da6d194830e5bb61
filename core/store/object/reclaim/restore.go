package reclaim

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
)

const (
	// restorePageRows is the number of content rows per listing. It is small because they include inline payloads.
	restorePageRows = 256
	// restoreTasks is the number of references that are restored at a time, so that their commits share syncs.
	restoreTasks = 32
)

// referenceRestorer is the inverse of the orphan scan, and runs in the same job. It reads the block lists of all
// buckets, and stores the references to this node's files that are missing here.
//
// A block list and its references are in different partitions. If a node's metadata goes back in time and no other
// replica has its partitions, objects on other nodes stay readable, but nothing keeps their files on this one.
type referenceRestorer struct {
	config Config
	// requested counts the requests for a pass, and finished is its value at the start of the last complete pass.
	requested, finished atomic.Int64

	// The remaining fields describe the current pass, and are used only by the job.
	serving   int64             // the value of requested at its start
	remaining []bucket.BucketID // the buckets that have failed so far
	restored  int64             // references
}

// RestoreReferences starts a search for the references that this node has lost. It does not block.
func (r *Reclaimer) RestoreReferences() {
	if r.Orphans.gc.WriteMax > 0 { // otherwise the job does not run
		r.Orphans.restorer.requested.Add(1)
		r.Orphans.job.Wake()
	}
}

// IsRestoringReferences reports whether such a search is unfinished. Until then, the absence of a reference is no
// reason to remove a file.
func (r *Reclaimer) IsRestoringReferences() bool { return r.Orphans.restorer.isPending() }

func (rr *referenceRestorer) isPending() bool { return rr.finished.Load() < rr.requested.Load() }

// continuePass works on the buckets that remain. Those that fail are kept for the next call, and the first error is
// returned.
func (rr *referenceRestorer) continuePass(ctx context.Context, j *job.Job) (failed error) {
	if requested := rr.requested.Load(); rr.serving != requested {
		buckets, err := rr.config.ListBuckets(ctx)
		if err != nil {
			return fmt.Errorf("list the buckets to restore block references: %w", err)
		}
		rr.serving, rr.remaining = requested, buckets
		j.BeginPass(0)
	}

	rr.remaining = slices.DeleteFunc(rr.remaining, func(b bucket.BucketID) bool {
		err := rr.restoreBucket(ctx, j, b)
		failed = cmp.Or(failed, err)
		return err == nil
	})
	if failed != nil {
		return fmt.Errorf("this node frees no blocks until it has checked the references of %d more buckets: %w",
			len(rr.remaining), failed)
	}

	rr.config.Env.Info("finished the search for lost block references", "restored", rr.restored)
	rr.restored = 0
	rr.finished.Store(rr.serving)
	return nil
}

// restoreBucket restores the references of a bucket's block lists. These include open uploads, and garbage that has not
// been freed yet, whose references are released again with it or by the orphan scan.
func (rr *referenceRestorer) restoreBucket(ctx context.Context, j *job.Job, b bucket.BucketID) error {
	req := table.ListRequest{
		Subject: "block lists of bucket " + b.String(),
		PK:      model.PartitionKeyOf(b),
		Max:     rr.config.Env.BatchLimit("reference restore: rows per page", restorePageRows),
	}
	for {
		began := rr.config.Env.Now()
		page, err := table.ListRows(ctx, rr.config.Tables, rr.config.Rows.Contents, req, table.ReadOptions{})
		if err != nil {
			return err
		}
		refs, err := rr.selectLocalRefs(b, page.Items)
		if err != nil {
			return err
		}

		var restored atomic.Int64
		err = rr.config.Blocks.Pacer().Each(ctx, "restore references", restoreTasks, len(refs),
			func(ctx context.Context, i int) error {
				wasLost, err := rr.config.Blocks.Local.RestoreReference(ctx, refs[i].Hash, refs[i].Ref)
				if wasLost {
					restored.Add(1)
				}
				return err
			})
		rr.restored += restored.Load()
		j.AddDone(int64(len(refs)))
		if err != nil {
			return err
		}
		if !page.More {
			return nil
		}

		req.From = page.Next
		work := job.Work{Took: rr.config.Env.Now() - began, Yield: job.YieldToClients, Charge: job.ChargeNothing}
		if err := j.Rest(ctx, work); err != nil {
			return err
		}
	}
}

// selectLocalRefs returns the references that content rows imply, for the blocks of which this node is a replica.
func (rr *referenceRestorer) selectLocalRefs(b bucket.BucketID,
	rows []table.ListItem[model.ContentRow]) (refs []local.BlockRef, err error) {
	for _, row := range rows {
		for _, ref := range ReferencesOf(b, row.Sort, row.Value) {
			view, err := rr.config.Topology.View(layout.PrefixOf(ref.Hash[:]))
			if err != nil {
				return nil, err
			}
			if slices.Contains(view.Targets(), rr.config.Env.Self()) {
				refs = append(refs, ref)
			}
		}
	}
	return refs, nil
}

// ReferencesOf returns the block references that a bucket's content row implies, given its sort key. An inline payload
// and a malformed row imply none.
func ReferencesOf(b bucket.BucketID, sort []byte, row model.ContentRow) (refs []local.BlockRef) {
	owner, ok := model.OwnerOfSortKey(sort)
	if !ok || len(row.Hashes)%model.HashLen != 0 {
		return nil
	}
	ref := block.Ref{Owner: owner, Bucket: b, Key: string(model.ObjectKeyOf(sort))}
	for hash := range slices.Chunk(row.Hashes, model.HashLen) {
		refs = append(refs, local.BlockRef{Hash: block.Hash(hash), Ref: ref})
	}
	return refs
}
