package contents

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"sync"

	"granary/core/api/admin"
	"granary/core/api/admin/contentapi"
	"granary/core/store/object"
)

const (
	// eagerMax is the size in bytes up to which content is sent without asking whether it is needed.
	eagerMax = 32 << 10
	// itemBatchBytes is the size of keys and values at which a batch of items is sent.
	itemBatchBytes = 1 << 20
)

// Restore writes a version. It calls open for the content any number of times, but never if that is empty.
//
// Exact rebuilds a bucket of a cluster that is being restored, once it has its versioning and object lock. Pass all
// versions and delete markers of a key one at a time, oldest first. After an interruption, pass them all again. Quotas
// do not apply, and Entry.RestoredFrom maps the new version IDs to the old ones.
//
// Missing and Replace are for a bucket in use. Pass only current objects, so that nothing deleted becomes visible.
// Missing writes the object if the key has none, or has this one but has lost its data. Replace also overwrites a
// different one, as a client would. Both drop the ACL, and the lock if the bucket has no object lock. They keep the
// date unless the key has other versions, which an old date could expire.
//
// They also apply the bucket's default retention, unless the saved one is stronger.
// Only Replace compares the content itself, and not just its ETag.
func (b Bucket) Restore(ctx context.Context, v Version, mode Mode, open func() (io.ReadCloser, error)) (Result, error) {
	result, err := b.upload(ctx, v, mode, open)
	if err != nil {
		return result, err
	}
	if mode != Replace || result.Outcome != Unchanged || v.Size == 0 {
		return result, nil
	}

	// The cluster has compared only the metadata, which does not show whether the stored bytes are right.
	saved, err := hashContent(open())
	if err != nil {
		return result, err
	}
	current, content, err := b.ReadCurrent(ctx, v.Key)
	stored, err := hashContent(content, err)
	if err != nil {
		return result, err
	}
	if bytes.Equal(saved, stored) {
		return result, nil
	}
	if current.ETag != v.ETag { // a client has just written it
		return Result{Outcome: Kept}, nil
	}
	return b.upload(ctx, v, object.RestoreRepair, open)
}

// hashContent reads and closes content, unless opening it has failed with err.
func hashContent(content io.ReadCloser, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer content.Close()
	hash := sha256.New()
	_, err = io.Copy(hash, content)
	return hash.Sum(nil), err
}

// upload sends a version to the cluster, as a line of metadata followed by the content. The cluster decides
// whether to write it: the outcome is Unchanged if it has that version already, and Kept if it has another one
// that the mode does not replace. A request whose response was lost can therefore be repeated.
func (b Bucket) upload(ctx context.Context, v Version, mode Mode, open func() (io.ReadCloser, error)) (result Result,
	err error) {
	line, err := v.EncodeLine()
	if err != nil {
		return result, err
	}
	send := func(body io.Reader, dryRun bool) (err error) {
		q := contentapi.RestoreVersionQuery{Bucket: b.Name, BucketID: b.ID, Key: v.Key, Mode: mode, DryRun: dryRun}
		result, err = admin.RestoreVersion.Upload(ctx, b.Client, q, body)
		return err
	}

	err = b.retry(ctx, func() error {
		if v.Size == 0 {
			return send(bytes.NewReader(line), false)
		}

		// A dry run without the content spares a resumed restore from transferring everything again. For a
		// small object, the additional round trip would cost more than it can save.
		if v.Size > eagerMax {
			err := send(bytes.NewReader(line), true)
			if err != nil {
				return err
			}
			if result.Outcome == Unchanged || result.Outcome == Kept {
				return nil
			}
		}

		// Each attempt reads the content from its start. A failure to read the backup is a finalError, which
		// ends the retries, because they are meant for failures of the cluster.
		content, err := open()
		if err != nil {
			return finalError{error: err}
		}
		source := &contentSource{content: content}
		body := io.MultiReader(bytes.NewReader(line), source)

		// A body in memory is sent together with its HTTP header. The limit allows one byte too many, so that
		// overlong content is not silently cut to the expected size.
		if v.Size <= eagerMax {
			buffer := bytes.NewBuffer(make([]byte, 0, len(line)+int(max(v.Size, 0))+bytes.MinRead))
			_, err = buffer.ReadFrom(io.LimitReader(body, int64(len(line))+v.Size+1))
			body = buffer
		}
		if err == nil {
			err = send(body, false)
		}

		// If the backup fails during the request, the request fails too. The cause takes precedence, so that
		// the caller can recognize damage.
		if failure := source.finish(); failure != nil {
			return finalError{error: failure}
		}
		return err
	})
	return result, err
}

// contentSource tells the failures of a backup from those of a request. It also stops an HTTP transport from reading
// the content after the request has returned.
type contentSource struct {
	mu      sync.Mutex
	content io.ReadCloser // nil after finish
	failure error
}

// Read implements io.Reader.
func (s *contentSource) Read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.content == nil {
		return 0, io.ErrClosedPipe
	}
	n, err := s.content.Read(p)
	if err != nil && err != io.EOF {
		s.failure = err
	}
	return n, err
}

// finish closes the content, and returns the error with which it has failed, if any.
func (s *contentSource) finish() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.content.Close()
	s.content = nil
	return s.failure
}

// RestoreItems writes K2V items, given in the order of Items, and counts their outcomes. Missing writes only those that
// have no value. Exact and Replace give each item exactly the saved values. Other items and concurrent writes are left
// alone. If items exceed the cluster's limits on values, it restores the others and then fails.
func (b Bucket) RestoreItems(ctx context.Context, items iter.Seq2[Item, error], mode Mode) (map[Outcome]int, error) {
	r := itemRestore{bucket: b, mode: mode, outcomes: map[Outcome]int{}}
	for item, err := range items {
		if err == nil && !item.Lost {
			err = r.addItem(ctx, item)
		}
		if err != nil {
			return r.outcomes, err
		}
	}
	err := r.sendBatch(ctx)
	if err == nil && r.refused > 0 {
		err = fmt.Errorf("bucket %s has refused %d of the K2V items, such as %s", b.Name, r.refused, r.lastRefusal)
	}
	return r.outcomes, err
}

// itemRestore is the state of a call of RestoreItems.
type itemRestore struct {
	bucket     Bucket
	mode       Mode
	batch      []Item
	batchBytes int

	outcomes    map[Outcome]int
	refused     int
	lastRefusal string
}

func (r *itemRestore) addItem(ctx context.Context, item Item) error {
	r.batch = append(r.batch, item)
	r.batchBytes += len(item.PK) + len(item.SK)
	for _, value := range item.Values {
		r.batchBytes += len(value)
	}
	if len(r.batch) < contentapi.ItemsMax && r.batchBytes < itemBatchBytes {
		return nil
	}
	return r.sendBatch(ctx)
}

func (r *itemRestore) sendBatch(ctx context.Context) error {
	body, err := json.Marshal(r.batch)
	if err != nil {
		return err
	}
	if len(r.batch) == 0 {
		return nil
	}
	r.batch, r.batchBytes = nil, 0
	q := contentapi.RestoreItemsQuery{Bucket: r.bucket.Name, BucketID: r.bucket.ID, Mode: r.mode}
	return r.bucket.retry(ctx, func() error {
		result, err := admin.RestoreItems.Upload(ctx, r.bucket.Client, q, bytes.NewReader(body))
		if err != nil {
			return err
		}
		for outcome, n := range result.Outcomes {
			r.outcomes[outcome] += n
		}
		for _, r.lastRefusal = range result.Refused {
			r.refused++
		}
		return nil
	})
}
