package backup

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"

	"granary/prod/internal/backup/contents"
	"granary/prod/internal/system/parallel"
)

// RestoreAll restores every version, item and mail user into a new cluster, whose buckets have been prepared.
func (r *Restore) RestoreAll(ctx context.Context, cluster Cluster) error {
	for _, b := range r.SelectBuckets(Selector{}) {
		target := cluster.OpenBucket(b.Name, "")
		err := parallel.ForEach(ctx, groupByKey(r.readWithoutWithdrawnACLs(ctx, b.Name)),
			func(h *history) int64 { return h.size },
			func(ctx context.Context, h *history) error {
				return r.skipFailure(ctx, cluster, r.restoreHistory(ctx, target, b.Name, h))
			})
		if err == nil {
			err = r.verifyBucket(ctx, target, b.Name)
		}
		if err = r.tolerateDamage(b.Name, err); err != nil {
			return err
		}
		if err := r.skipFailure(ctx, cluster, r.restoreItems(ctx, target, b, contents.Exact)); err != nil {
			return err
		}
	}
	if r.Report.Mail == nil {
		return nil
	}
	return r.restoreMail(ctx, cluster)
}

// restoreHistory writes the versions and delete markers of a key, oldest first, because each write becomes the
// current version.
//
// A version cannot be inserted later, so it stops at any failure that a repeated restore might overcome. It
// passes over the versions that the backup cannot supply: those that are damaged in it, and those that are
// unsaved, because the backup could not read them from the cluster.
func (r *Restore) restoreHistory(ctx context.Context, target Bucket, bucket string, h *history) error {
	isVisible := false // the key has a current object
	for v, err := range h.oldestFirst() {
		if err != nil {
			return err
		}
		if v.Unsaved == "" {
			_, err = r.restoreVersion(ctx, target, v, contents.Exact)
		}

		isUnavailable := v.Unsaved != "" || isDamaged(err) // verifyBucket reports damaged versions
		if isUnavailable {
			// Leaving it out exposes nothing if a newer version follows, or if the key has no current object so
			// far.
			if v.Noncurrent || !isVisible {
				continue
			}

			// The previous version had been replaced, and clients must not be served it as the current one. A
			// delete marker takes the place of the unavailable version, under its identity, so that a repeated
			// restore recognizes it.
			v = &record{Version: contents.Version{Entry: contents.Entry{
				Key:      v.Key,
				ID:       v.ID,
				Write:    v.Write,
				Marker:   true,
				Modified: v.Modified,
				Written:  v.Written,
			}}}
			_, err = r.restoreVersion(ctx, target, v, contents.Exact)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", describeVersion(bucket, v.Entry), err)
		}
		isVisible = !v.Marker
	}
	return nil
}

// verifyBucket reports each saved version that the bucket does not list, and maps the IDs of the others. It also
// covers the work of earlier attempts.
func (r *Restore) verifyBucket(ctx context.Context, target Bucket, bucket string) error {
	saved := newCursor(r.readRecords(ctx, Selector{Bucket: bucket}))
	defer saved.close()
	reportMissing := func(v *record) {
		if v.Unsaved == "" {
			r.Result.Failures.Addf("%s is missing; if granary backup check finds damage, use another copy or run, "+
				"and an empty data directory", describeVersion(bucket, v.Entry))
		}
	}
	for e, err := range target.List(ctx, "") {
		if err != nil {
			return err
		}
		if v := seekRecord(saved, e.Key, e.RestoredWrite, reportMissing); v != nil && v.Marker != e.Marker {
			reportMissing(v)
		} else if v != nil && v.Unsaved == "" {
			if err := r.mapVersion(VersionMapping{bucket, e.Key, v.ID, e.ID}); err != nil {
				return err
			}
		}
	}
	for saved.head != nil {
		reportMissing(saved.pop())
	}
	return saved.err
}

// historyChunk is the number of a key's records that are held uncompressed.
const historyChunk = 2000

// history holds the records of one key, newest first. A key can have millions, so all but the last are compressed.
type history struct {
	chunks [][]byte
	tail   []*record
	size   int64 // of all versions, in bytes
}

func (h *history) addRecord(v *record) error {
	h.tail = append(h.tail, v)
	h.size += v.Size
	if len(h.tail) < historyChunk {
		return nil
	}
	var chunk bytes.Buffer
	w := gzip.NewWriter(&chunk)
	err := errors.Join(json.NewEncoder(w).Encode(h.tail), w.Close())
	h.chunks, h.tail = append(h.chunks, bytes.Clone(chunk.Bytes())), nil
	return err
}

func (h *history) oldestFirst() iter.Seq2[*record, error] {
	return func(yield func(*record, error) bool) {
		for records, next := h.tail, len(h.chunks)-1; ; next-- {
			for _, v := range slices.Backward(records) {
				if !yield(v, nil) {
					return
				}
			}
			if next < 0 {
				return
			}
			records = nil
			chunk, err := gzip.NewReader(bytes.NewReader(h.chunks[next]))
			if err == nil {
				err = json.NewDecoder(chunk).Decode(&records)
			}
			if err != nil {
				yield(nil, err)
				return
			}
		}
	}
}

// groupByKey returns the history of each key. It drops one that an error has cut short.
func groupByKey(records iter.Seq2[*record, error]) iter.Seq2[*history, error] {
	return func(yield func(*history, error) bool) {
		h := &history{}
		for v, err := range records {
			if err == nil && !v.Noncurrent {
				if !yield(h, nil) {
					return
				}
				h = &history{}
			}
			if err == nil {
				err = h.addRecord(v)
			}
			if err != nil {
				yield(nil, err)
				return
			}
		}
		yield(h, nil)
	}
}
