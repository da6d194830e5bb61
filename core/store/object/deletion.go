package object

import (
	"context"

	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// BucketDeleter provides the steps that precede the deletion of a bucket. They read and write rows only, and work while
// the bucket is locked against writes.
type BucketDeleter struct {
	Env    rt.Env
	Tables *table.Tables
	Rows   *model.Tables
	Clock  *hlc.Clock
}

// CheckNoObjects is a bucket.DeletionStep that fails if a read quorum has an object in the bucket. It must
// precede CheckNoVersions, because it completes conditional writes whose version rows are not stored yet.
func (d BucketDeleter) CheckNoObjects(ctx context.Context, b bucket.BucketID, lock *table.Barrier,
	from []byte) (next []byte, err error) {
	if from == nil {
		if err := FinishConditionalWrites(ctx, d.Tables, d.Rows, b, lock); err != nil {
			return nil, err
		}
	}

	next, err = d.checkNoLiveRows(ctx, d.Rows.Objects, b, lock, from)
	if err == nil && from == nil && next != nil {
		// If the dead rows are delete markers, there is no need to keep the bucket locked while scanning them all.
		_, err = d.CheckNoVersions(ctx, b, lock, nil)
	}
	return next, err
}

// CheckNoVersions is a bucket.DeletionStep that fails if a read quorum has a version or a delete marker in the
// bucket.
func (d BucketDeleter) CheckNoVersions(ctx context.Context, b bucket.BucketID, lock *table.Barrier,
	from []byte) (next []byte, err error) {
	return d.checkNoLiveRows(ctx, d.Rows.Versions, b, lock, from)
}

func (d BucketDeleter) checkNoLiveRows(ctx context.Context, of replica.Table[model.ObjectRow], b bucket.BucketID,
	lock *table.Barrier, from []byte) (next []byte, err error) {
	q := table.ListRequest{
		Subject: "objects",
		PK:      model.PartitionKeyOf(b),
		Max:     1,
		Budget:  d.Tables.NewScanBudget(),
		After:   lock,
	}
	if q.From, err = table.ParseListPosition(from); err != nil {
		return nil, err
	}
	page, err := table.ListRows(ctx, d.Tables, of, q, table.ReadOptions{})
	if len(page.Items) > 0 {
		return nil, bucket.ErrBucketNotEmpty
	}
	return page.Next.Encode(), err
}

// abortBatchMax is the number of uploads that AbortUploads aborts per batch.
const abortBatchMax = 100

// AbortUploads is a bucket.DeletionStep that aborts the bucket's multipart uploads, up to 100 per call. Their
// space is freed later, as after AbortUpload.
//
// Errors: *quorum.Error, after which some uploads may have been aborted.
// Cost: 2 round trips, or 1 if there are no uploads.
func (d BucketDeleter) AbortUploads(ctx context.Context, b bucket.BucketID, lock *table.Barrier,
	from []byte) (next []byte, err error) {
	q := table.ListRequest{
		Subject: "uploads",
		PK:      model.PartitionKeyOf(b),
		Budget:  d.Tables.NewScanBudget(),
		After:   lock,
		Max:     d.Env.BatchLimit("bucket deletion: uploads per step", abortBatchMax),
	}
	if q.From, err = table.ParseListPosition(from); err != nil {
		return nil, err
	}

	page, err := table.ListRows(ctx, d.Tables, d.Rows.Uploads, q, table.ReadOptions{})
	if err != nil {
		return nil, err
	}

	ended, err := d.Clock.Now(ctx)
	if err != nil {
		return nil, err
	}

	rows := make([]replica.Row, len(page.Items))
	for i, item := range page.Items {
		up := item.Value
		up.State, up.Ended = model.UploadAborted, ended
		if rows[i], err = d.Rows.Uploads.EncodeRow(item.Sort, up); err != nil {
			return nil, err
		}
	}
	return page.Next.Encode(), d.saveAbortedUploads(ctx, b, rows)
}

// saveAbortedUploads writes the rows of aborted uploads as a read repair, so that replicas accept them
// although the bucket is closed to writes.
func (d BucketDeleter) saveAbortedUploads(ctx context.Context, b bucket.BucketID, rows []replica.Row) error {
	if len(rows) == 0 {
		return nil
	}
	_, err := d.Tables.WriteOne(ctx, table.Write{
		Subject: "end of uploads",
		PK:      model.PartitionKeyOf(b),
		Origin:  replica.ReadRepair,
		Items:   []table.WriteItem{{With: rows}},
	})
	return err
}
