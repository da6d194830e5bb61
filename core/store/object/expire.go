package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/s3/lifecycle"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

const (
	// expirePageRows is the number of rows read per page of a lifecycle scan. A page may read more to finish
	// the current key or upload.
	expirePageRows = 1000
	// expirePageItems is the maximum number of expired items per page. Further versions of the same key wait
	// for the next pass.
	expirePageItems = 10_000
	// expireTasks is the number of items deleted concurrently.
	expireTasks = 16
	// previewPages is the number of pages that a replica scans per preview request.
	previewPages = 100
)

// ExpirationStats counts the objects, versions and uploads that lifecycle rules expire or transition in one
// scanned range of a bucket.
type ExpirationStats struct {
	Objects  int64 `cbor:"1,keyasint,omitempty"`
	Versions int64 `cbor:"2,keyasint,omitempty"` // includes delete markers
	Uploads  int64 `cbor:"3,keyasint,omitempty"`
	Bytes    int64 `cbor:"4,keyasint,omitempty"` // space freed, in bytes
	// Transitions counts the versions that move to another storage class, and TransitionBytes is their size.
	Transitions     int64 `cbor:"6,keyasint,omitempty"`
	TransitionBytes int64 `cbor:"7,keyasint,omitempty"`
	// Next is the cursor at which the scan resumes, or nil if the scan is complete.
	Next []byte `cbor:"5,keyasint,omitempty"`
}

// expiredItem is an object, version or multipart upload that a lifecycle rule has expired, or a version that
// is due for a transition.
type expiredItem struct {
	key        Key
	name       string       // version to delete permanently; empty to delete the current object
	head       replica.Head // head of the row when the rules were evaluated
	loneMarker bool         // the version is a delete marker with no older versions
	upload     *UploadID    // nil unless the item is a multipart upload
	size       int64        // bytes freed by the deletion
	// class, if not empty, is the target of a transition of the version called name, which has size bytes.
	class   string
	skipped bool
}

// lifecycleScan evaluates lifecycle rules on one page of a bucket's local rows: first objects, then multipart
// uploads.
type lifecycleScan struct {
	s       *Store
	b       *bucket.Bucket
	now     time.Time
	rows    int
	expired []expiredItem
	next    []byte
}

// Phases of a lifecycle scan. A scan cursor is the phase byte followed by a sort key.
const (
	scanPhaseObjects = iota
	scanPhaseUploads
)

// HashPrefixOf returns the hash prefix of a bucket, which determines the partition that stores its object
// metadata.
func HashPrefixOf(b bucket.BucketID) layout.Prefix { return layout.PrefixOf(pkOf(b)) }

// readReplicasAndPlan returns the readable replicas of a bucket and the layout plan under which they must admit the
// read.
func (s *Store) readReplicasAndPlan(b bucket.BucketID) ([]rt.NodeID, migration.Plan, error) {
	view, err := s.topology.View(HashPrefixOf(b))
	if err != nil {
		return nil, migration.Plan{}, err
	}
	return view.ReadSet().Nodes, view.Plan(), nil
}

// scanLifecyclePage evaluates lifecycle rules on the page of local rows that starts at cursor from.
//
// Errors: migration.ErrOldLayout, migration.ErrSyncing.
func (s *Store) scanLifecyclePage(b *bucket.Bucket, now time.Time, from []byte,
	plan migration.Plan) (*lifecycleScan, error) {
	w := &lifecycleScan{s: s, b: b, now: now}
	return w, s.tables.ViewLocal(pkOf(b.ID), func(r *replica.Reader) error {
		if err := migration.AdmitRead(s.env, r.Records(), plan); err != nil {
			return err
		}
		if len(from) == 0 {
			from = []byte{scanPhaseObjects}
		}
		if from[0] == scanPhaseObjects {
			return w.scanObjects(r, from[1:])
		}
		return w.scanUploads(r, from[1:])
	})
}

// endPageIfFull reports whether the page must end before the given row, and if so records that row as the next
// cursor.
func (w *lifecycleScan) endPageIfFull(kind byte, sort []byte) bool {
	if w.rows < expirePageRows && len(w.expired) < expirePageItems {
		return false
	}
	w.next = append([]byte{kind}, sort...)
	return true
}

// scanObjects evaluates the lifecycle rules on each object and its versions, starting at sort key from.
func (w *lifecycleScan) scanObjects(r *replica.Reader, from []byte) error {
	w.next = []byte{scanPhaseUploads}
	var failed error
	// Skip the keys that no rule matches, which would use up the pages of a preview.
	prefix := []byte(w.b.Lifecycle.CommonPrefix())
	if bytes.Compare(from, prefix) < 0 {
		from = prefix
	}
	err := w.s.rows.objects.Scan(r, from, nil, func(sort []byte, o objectRow) bool {
		if len(w.b.Lifecycle) == 0 || !bytes.HasPrefix(sort, prefix) || w.endPageIfFull(scanPhaseObjects, sort) {
			return false
		}
		w.rows++
		if o.Winner.isListable() || o.Winner.exists() {
			failed = w.evaluateObject(r, Key(sort), o.Winner)
		}
		return failed == nil
	})
	return errors.Join(err, failed)
}

// evaluateObject applies the lifecycle rules to one key and collects its expired object and versions.
func (w *lifecycleScan) evaluateObject(r *replica.Reader, k Key, current version) error {
	evaluator := w.b.Lifecycle.NewEvaluator(w.s.lifecycleDay, w.now, string(k))
	var newest version // taken from the version row, since the object row of a restored version has a different head
	add := func(v version) {
		if newest.State == 0 {
			newest = v
		}
		tags, _ := tagging.Parse(TaggingOf(v.Headers))
		due := evaluator.Add(lifecycle.Version{Marker: v.State == stateMarker, Size: v.Size, Tags: tags,
			Modified: modifiedTime(v.Modified, v.Stamp)})
		if due && len(w.expired) < expirePageItems && v.Lock.checkDelete(w.s.readClocks(), false) == nil {
			w.expired = append(w.expired, expiredItem{key: k, name: v.s3VersionID(), head: v.head(), size: v.Size})
		} else if class := evaluator.TargetClass(); class != "" && w.s.needsTransition(v, class) {
			w.addTransition(expiredItem{key: k, name: v.s3VersionID(), head: v.head(), size: v.Size, class: class})
		}
	}
	first := len(w.expired)
	if current.Versioning == bucket.Unversioned {
		add(current)
	} else if err := w.forEachVersion(r, k, add); err != nil {
		return err
	}
	switch evaluator.CurrentAction() {
	case lifecycle.Expire:
		if len(w.expired) > first && w.expired[first].class != "" && w.expired[first].head == newest.head() {
			w.expired = slices.Delete(w.expired, first, first+1) // expiration takes precedence over a transition
		}
		e := expiredItem{key: k, head: current.head()}
		if w.b.Versioning == bucket.Unversioned {
			e.size = current.Size
		}
		w.expired = append(w.expired, e)
	case lifecycle.RemoveMarker:
		w.expired = append(w.expired, expiredItem{key: k, name: newest.s3VersionID(), head: newest.head(),
			loneMarker: true})
	}
	return nil
}

// addTransition adds a version that is due for a transition, unless the page is full.
func (w *lifecycleScan) addTransition(e expiredItem) {
	if len(w.expired) < expirePageItems {
		w.expired = append(w.expired, e)
	}
}

// forEachVersion calls f for each version of a key, newest first. The null version is stored first regardless
// of its age, so it is held back until its turn.
func (w *lifecycleScan) forEachVersion(r *replica.Reader, k Key, f func(version)) error {
	var null *version
	prefix := escapeKey(k)
	err := w.s.rows.versions.Scan(r, prefix, prefixEnd(prefix), func(_ []byte, o objectRow) bool {
		w.rows++
		v := o.Winner
		if !v.isListable() {
			return true
		}
		if v.Versioning != bucket.Versioned {
			null = &v
			return true
		}
		if null != nil {
			if a, b := null.orderKey(), v.orderKey(); bytes.Compare(a[:], b[:]) > 0 {
				f(*null)
				null = nil
			}
		}
		f(v)
		return true
	})
	if null != nil {
		f(*null)
	}
	return err
}

// scanUploads evaluates the lifecycle rules on incomplete multipart uploads. Each upload row is followed by
// the rows of its parts.
func (w *lifecycleScan) scanUploads(r *replica.Reader, from []byte) error {
	var open *expiredItem
	var began, last time.Time
	end := func() {
		if open != nil && w.b.Lifecycle.ShouldAbortUpload(w.s.lifecycleDay, w.now, string(open.key), began, last) {
			w.expired = append(w.expired, *open)
		}
		open = nil
	}
	err := w.s.rows.uploads.Scan(r, from, nil, func(sort []byte, u uploadRow) bool {
		if k, id, ok := parseUploadSortKey(sort); ok {
			if end(); w.endPageIfFull(scanPhaseUploads, sort) {
				return false
			}
			if u.isOpen() {
				open, began, last = &expiredItem{key: k, upload: &id}, u.Created.Time(), u.Created.Time()
			}
		} else if open != nil && u.Part != nil {
			open.size += u.Part.Size
			if at := u.Part.Stamp.Time(); at.After(last) {
				last = at
			}
		}
		w.rows++
		return true
	})
	end()
	return err
}

// addItems adds the expired items to the totals, except items that were skipped.
func (e *ExpirationStats) addItems(due []expiredItem) {
	for _, item := range due {
		switch {
		case item.skipped:
			continue
		case item.class != "":
			e.Transitions, e.TransitionBytes = e.Transitions+1, e.TransitionBytes+item.size
			continue
		case item.upload != nil:
			e.Uploads++
		case item.name != "":
			e.Versions++
		default:
			e.Objects++
		}
		e.Bytes += item.size
	}
}

// ExpirePage scans the page of a bucket that starts at cursor from and deletes the objects, versions and uploads
// that its lifecycle rules have expired. It also carries out the transitions that are due. This node must be a
// replica of the bucket. Items modified or overwritten since the scan are skipped, and concurrent calls on
// different nodes are safe.
//
// Errors: migration.ErrOldLayout or migration.ErrSyncing if this node lacks some of the bucket's rows;
// *quorum.Error, after which some items may already be deleted.
func (s *Store) ExpirePage(ctx context.Context, b *bucket.Bucket, now time.Time, from []byte) (ExpirationStats, error) {
	_, plan, err := s.readReplicasAndPlan(b.ID)
	if err != nil {
		return ExpirationStats{}, err
	}
	page, err := s.scanLifecyclePage(b, now, from, plan)
	if err != nil {
		return ExpirationStats{}, err
	}
	err = rt.Each(ctx, s.env, "expire", expireTasks, len(page.expired), func(ctx context.Context, i int) error {
		return s.expireItem(ctx, b, &page.expired[i])
	})
	done := ExpirationStats{Next: page.next}
	if err == nil {
		done.addItems(page.expired)
	}
	return done, err
}

// expireItem deletes or transitions one item, unless it has changed since the rules were evaluated.
func (s *Store) expireItem(ctx context.Context, b *bucket.Bucket, e *expiredItem) (err error) {
	timeout := replica.WriteTimeout
	if e.class != "" { // a transition makes a few requests for each part
		timeout *= time.Duration(2 + e.size/PartSizeMin/16)
	}
	ctx, cancel := s.env.WithTimeout(ctx, timeout)
	defer cancel()
	switch {
	case e.class != "":
		err = s.transitionVersion(ctx, b, e)
	case e.upload != nil:
		err = s.AbortUpload(ctx, b.ID, e.key, *e.upload)
	case e.name != "":
		err = s.expireVersion(ctx, b, e)
	default:
		err = s.removeIf(ctx, b, RemoveRequest{Key: e.key, Condition: Condition{ETag: "*", expectedHead: e.head},
			cause: CauseExpiration}).Err
	}
	for _, changed := range []error{errStateChanged, ErrNoSuchKey, ErrNoSuchUpload, ErrConflict, ErrLocked,
		ErrNoSuchVersion, ErrDeleteMarker, bucket.ErrClosed} {
		if errors.Is(err, changed) {
			e.skipped = true
			return nil
		}
	}
	return err
}

// expireVersion permanently deletes an expired version. It first rereads the key's versions at a quorum,
// because this replica may have missed that the version is current again, or that older versions remain
// behind a delete marker.
func (s *Store) expireVersion(ctx context.Context, b *bucket.Bucket, e *expiredItem) error {
	v, f, err := s.readRowState(ctx, b.ID, e.key, e.name, fetchObjectArgs{})
	if err != nil {
		return err
	}
	f.Close()
	q := VersionsQuery{Prefix: string(e.key), ExactKey: true, Max: 2}
	keyVersions, _, err := s.listVersionsAtLeast(ctx, b.ID, q, q.Max)
	if err != nil {
		return err
	}
	if v.head() != e.head || len(keyVersions) == 0 || (keyVersions[0].Version == e.name) != e.loneMarker ||
		e.loneMarker && len(keyVersions) > 1 {
		return errStateChanged
	}
	return s.Remove(ctx, b, []RemoveRequest{{Key: e.key, Version: e.name, cause: CauseExpiration}})[0].Err
}

type previewRequest struct {
	Bucket     bucket.BucketID   `cbor:"1,keyasint"`
	Versioning bucket.Versioning `cbor:"2,keyasint,omitempty"`
	Rules      lifecycle.Rules   `cbor:"3,keyasint,omitempty"`
	Now        int64             `cbor:"4,keyasint"` // ms since the Unix epoch
	From       []byte            `cbor:"5,keyasint,omitempty"`
	Plan       migration.Plan    `cbor:"6,keyasint"`
}

// methodPreviewExpiration asks a replica of a bucket to count the items that a lifecycle configuration would
// expire.
var methodPreviewExpiration = rpc.NewMethod[previewRequest, ExpirationStats]("object.expiring", rpc.Meta)

func (s *Store) handlePreviewExpiration(ctx context.Context, _ rt.NodeID, req *previewRequest) (*ExpirationStats,
	error) {
	b := &bucket.Bucket{ID: req.Bucket, Versioning: req.Versioning, Lifecycle: req.Rules}
	resp := &ExpirationStats{Next: req.From}
	for range previewPages {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		page, err := s.scanLifecyclePage(b, time.UnixMilli(req.Now).UTC(), resp.Next, req.Plan)
		if err != nil {
			return nil, err
		}
		resp.addItems(page.expired)
		if resp.Next = page.next; page.next == nil {
			break
		}
	}
	return resp, nil
}

// PreviewExpiration counts the items that Expire would delete, without deleting them. Each call covers up to
// 100 pages starting at cursor from, as seen by one replica.
//
// Errors: *quorum.Error if no replica responds.
func (s *Store) PreviewExpiration(ctx context.Context, b *bucket.Bucket, now time.Time, from []byte) (ExpirationStats,
	error) {
	nodes, plan, err := s.readReplicasAndPlan(b.ID)
	if err != nil {
		return ExpirationStats{}, err
	}
	failed := &quorum.Error{Op: "preview", Subject: fmt.Sprintf("lifecycle of bucket %q", b.Name)}
	req := &previewRequest{Bucket: b.ID, Versioning: b.Versioning, Rules: b.Lifecycle, Now: now.UnixMilli(),
		From: from, Plan: plan}
	for _, node := range s.topology.Nearest(nodes) {
		resp, err := methodPreviewExpiration.Call(ctx, s.endpoint, node, req)
		if err == nil {
			return *resp, nil
		}
		failed.Causes = append(failed.Causes, quorum.ReplicaCause{Node: s.topology.Describe(node), Err: err})
	}
	return ExpirationStats{}, failed
}
