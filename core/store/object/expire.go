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
	// the current upload.
	expirePageRows = 1000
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
	// Traffic is the estimated number of bytes that ExpirePage exchanged with each replica.
	Traffic int64 `cbor:"-"`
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
	traffic int64 // see estimateTraffic
	skipped bool  // the item had changed, or the request failed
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
	scanPhaseVersions // among the objects, after a version of a key that did not fit on one page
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
		switch from[0] {
		case scanPhaseObjects:
			return w.scanObjects(r, from[1:])
		case scanPhaseVersions:
			return w.resumeVersions(r, from[1:])
		}
		return w.scanUploads(r, from[1:])
	})
}

// endPageIfFull reports whether the page must end before the given row, and if so records that row as the next
// cursor.
func (w *lifecycleScan) endPageIfFull(kind byte, sort []byte) bool {
	if w.rows < w.s.expirePageRows {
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
		return failed == nil && w.next[0] != scanPhaseVersions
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
		w.evaluateVersion(evaluator, k, v)
	}
	first := len(w.expired)
	if current.Versioning == bucket.Unversioned {
		add(current)
	} else if err := w.forEachVersion(r, nullSortKey(k), add); err != nil {
		return err
	}
	switch evaluator.CurrentAction() {
	case lifecycle.Expire:
		if len(w.expired) > first && w.expired[first].class != "" && w.expired[first].head == newest.head() {
			w.expired = slices.Delete(w.expired, first, first+1) // expiration takes precedence over a transition
		}
		e := expiredItem{key: k, head: current.head(), traffic: estimateTraffic(current.Size)}
		if w.b.Versioning == bucket.Unversioned {
			e.size = current.Size
		}
		w.expired = append(w.expired, e)
	case lifecycle.RemoveMarker:
		w.expired = append(w.expired, expiredItem{key: k, name: newest.s3VersionID(), head: newest.head(),
			loneMarker: true, traffic: estimateTraffic(0)})
	}
	return nil
}

// forLifecycle returns the properties of the version that lifecycle rules depend on.
func (v version) forLifecycle() lifecycle.Version {
	tags, _ := tagging.Parse(TaggingOf(v.Headers))
	return lifecycle.Version{Marker: v.State == stateMarker, Size: v.Size, Tags: tags,
		Modified: modifiedTime(v.Modified, v.Stamp)}
}

// evaluateVersion adds the next older version of a key to its evaluator, and collects it if it has expired as a
// noncurrent version or is due for a transition.
func (w *lifecycleScan) evaluateVersion(evaluator *lifecycle.Evaluator, k Key, v version) {
	class := ""
	if !evaluator.Add(v.forLifecycle()) || v.Lock.checkDelete(w.s.readClocks(), false) != nil {
		if class = evaluator.TargetClass(); class == "" || !w.s.needsTransition(v, class) {
			return
		}
	}
	w.expired = append(w.expired, expiredItem{key: k, name: v.s3VersionID(), head: v.head(), size: v.Size,
		class: class, traffic: estimateTraffic(v.Size)})
}

// resumeVersions evaluates the versions of a key that follow the sort key after.
//
// The rules depend on the date of the next newer version, and on the number of newer versions up to a small bound.
// These versions are read again rather than remembered in the cursor, because clients may have deleted them since.
func (w *lifecycleScan) resumeVersions(r *replica.Reader, after []byte) error {
	k := objectKeyOf(after)
	w.next = slices.Concat([]byte{scanPhaseObjects}, []byte(k), []byte{0})
	var newer []version // oldest first
	err := w.s.rows.scanLiveVersions(r, after, towardNewer, func(v version) bool {
		newer = append(newer, v)
		return len(newer) <= lifecycle.NoncurrentKeptMax
	})
	null, _, nullErr := w.s.rows.versions.Get(r, nullSortKey(k))
	if err := errors.Join(err, nullErr); err != nil {
		return err
	}
	if v := null.Winner; v.isListable() && !v.isListedAfter(after) {
		i := 0
		for i < len(newer) && v.newerThan(newer[i]) {
			i++
		}
		newer = slices.Insert(newer, i, v)
	}

	evaluator := w.b.Lifecycle.NewEvaluator(w.s.lifecycleDay, w.now, string(k))
	for _, v := range slices.Backward(newer) {
		evaluator.Add(v.forLifecycle())
	}
	return w.forEachVersion(r, after, func(v version) { w.evaluateVersion(evaluator, k, v) })
}

// isListedAfter reports whether the version's age places it after a sort key of its object key.
func (v version) isListedAfter(sort []byte) bool {
	return bytes.Compare(v.orderKey().sortKey(objectKeyOf(sort)), sort) > 0
}

// forEachVersion calls f for the versions of a key that follow the sort key after, newest first, until the page
// is full. The null version is stored first regardless of its age, so it is held back until its turn.
func (w *lifecycleScan) forEachVersion(r *replica.Reader, after []byte, f func(version)) error {
	k := objectKeyOf(after)
	null, _, err := w.s.rows.versions.Get(r, nullSortKey(k))
	if err != nil {
		return err
	}
	held := null.Winner.isListable() && null.Winner.isListedAfter(after)
	seen, full := 0, false
	err = w.s.rows.scanLiveVersions(r, after, towardOlder, func(v version) bool {
		if held && null.Winner.newerThan(v) {
			f(null.Winner)
			held = false
		}
		f(v)
		w.rows++
		seen++
		// If the page ended after the first version, a delete marker would appear to be the only one.
		full = seen > 1 && w.endPageIfFull(scanPhaseVersions, v.sortKey(k))
		return !full
	})
	if held && !full {
		f(null.Winner)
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
			open.traffic = estimateTraffic(open.size)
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
	done := ExpirationStats{Next: page.next}
	done.Traffic, err = s.expireItems(rpc.WithPriority(ctx, rpc.Background), b, page.expired)
	done.addItems(page.expired)
	return done, err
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
var methodPreviewExpiration = rpc.NewMethod[previewRequest, ExpirationStats]("object.lifecycle_preview", rpc.Meta)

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
