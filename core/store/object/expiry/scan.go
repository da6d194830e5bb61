package expiry

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/s3/lifecycle"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// expiredItem is an object, version or multipart upload that a lifecycle rule has expired, or a version that
// is due for a transition.
type expiredItem struct {
	key        model.Key
	name       string          // version to delete permanently; empty to delete the current object
	head       replica.Head    // head of the row when the rules were evaluated
	loneMarker bool            // the version is a delete marker with no older versions
	upload     *model.UploadID // nil unless the item is a multipart upload
	size       int64           // bytes freed by the deletion
	// class, if not empty, is the target of a transition of the version called name, which has size bytes.
	class   string
	traffic int64 // see estimateTraffic
	skipped bool  // the item had changed, or the request failed

	// confirmItems needs the position and the tags of a noncurrent version, and the start of an upload.
	order model.VersionOrder
	tags  tagging.Set
	began time.Time
}

// lifecycleScan evaluates lifecycle rules on one page of a bucket's local rows: first objects, then multipart
// uploads.
type lifecycleScan struct {
	expirer *Expirer
	b       *bucket.Bucket
	now     time.Time
	rows    int
	expired []expiredItem
	next    []byte
	// newestEvaluated is the position at which the evaluation began, if the page begins among the versions of a key.
	newestEvaluated model.VersionOrder
}

// Phases of a lifecycle scan. A scan cursor is the phase byte followed by a sort key.
const (
	scanPhaseObjects = iota
	scanPhaseUploads
	scanPhaseVersions // among the objects, after a version of a key that did not fit on one page
)

// scanLifecyclePage evaluates lifecycle rules on the page of local rows that starts at cursor from.
//
// Errors: migration.ErrOldLayout, migration.ErrSyncing.
func (expirer *Expirer) scanLifecyclePage(b *bucket.Bucket, now time.Time, from []byte,
	plan migration.Plan) (*lifecycleScan, error) {
	if b.Trash {
		withTrash := *b
		withTrash.Lifecycle = b.Lifecycle.WithTrash()
		b = &withTrash
	}
	s := &lifecycleScan{expirer: expirer, b: b, now: now}
	return s, expirer.Store.ViewLocal(model.PartitionKeyOf(b.ID), func(r *replica.Reader) error {
		if err := migration.AdmitRead(expirer.Env, r.Records(), plan); err != nil {
			return err
		}

		if len(from) == 0 {
			from = []byte{scanPhaseObjects}
		}
		switch from[0] {
		case scanPhaseObjects:
			return s.scanObjects(r, from[1:])
		case scanPhaseVersions:
			return s.ignoreLostRow(s.resumeVersions(r, from[1:]))
		}
		return s.scanUploads(r, from[1:])
	})
}

// ignoreLostRow returns err, unless its cause is a row that is beyond repair. Such a row stays until an operator
// discards it, so it must end only the evaluation of its own key, and not the scan of the bucket.
func (s *lifecycleScan) ignoreLostRow(err error) error {
	if s.expirer.Store.IsBeyondRepair(err) {
		return nil
	}
	return err
}

// scanPastLostRows calls f for the rows of a table from a sort key on, until f returns false. From the first row that
// is beyond repair, it skips the corrupt ones.
func scanPastLostRows[T any](s *lifecycleScan, t replica.Table[T], r *replica.Reader, from []byte,
	f func(sort []byte, row T) bool) error {
	next := bytes.Clone(from)
	err := t.Scan(r, from, nil, func(sort []byte, row T) bool {
		next = append(append(next[:0], sort...), 0)
		return f(sort, row)
	})
	if s.expirer.Store.IsBeyondRepair(err) {
		return t.ScanReadable(r, next, nil, f)
	}
	return err
}

// endPageIfFull reports whether the page must end before the given row, and if so records that row as the next
// cursor.
func (s *lifecycleScan) endPageIfFull(kind byte, sort []byte) bool {
	if s.rows < s.expirer.PageRows {
		return false
	}
	s.next = append([]byte{kind}, sort...)
	return true
}

// scanObjects evaluates the lifecycle rules on each object and its versions, starting at sort key from.
func (s *lifecycleScan) scanObjects(r *replica.Reader, from []byte) error {
	s.next = []byte{scanPhaseUploads}
	var failed error

	// Skip the keys that no rule matches, which would use up the pages of a preview.
	prefix := []byte(s.b.Lifecycle.CommonPrefix())
	if bytes.Compare(from, prefix) < 0 {
		from = prefix
	}
	err := scanPastLostRows(s, s.expirer.Rows.Objects, r, from, func(sort []byte, o model.ObjectRow) bool {
		if len(s.b.Lifecycle) == 0 || !bytes.HasPrefix(sort, prefix) || s.endPageIfFull(scanPhaseObjects, sort) {
			return false
		}
		s.rows++
		if o.Winner.IsListable() || o.Winner.Exists() {
			failed = s.ignoreLostRow(s.evaluateObject(r, model.Key(sort), o.Winner))
		}
		return failed == nil && s.next[0] != scanPhaseVersions
	})
	return errors.Join(err, failed)
}

// evaluateObject applies the lifecycle rules to one key and collects its expired object and versions.
func (s *lifecycleScan) evaluateObject(r *replica.Reader, k model.Key, current model.Version) error {
	evaluator := s.b.Lifecycle.NewEvaluator(s.expirer.Day, s.now, string(k))
	// Taken from the version row, since the object row of a restored version has a different head.
	var newest model.Version
	add := func(v model.Version) {
		if newest.State == 0 {
			newest = v
		}
		s.evaluateVersion(evaluator, k, v)
	}

	first := len(s.expired)
	if current.Versioning == bucket.Unversioned {
		add(current)
	} else if err := s.forEachVersion(r, model.NullSortKey(k), add); err != nil {
		return err
	}

	switch evaluator.CurrentAction() {
	case lifecycle.Expire:
		// The deletion is conditional on the object row, which this replica may have received without the version row.
		if !s.hasExpired(k, current) {
			break
		}
		if len(s.expired) > first && s.expired[first].class != "" && s.expired[first].head == newest.Head() {
			s.expired = slices.Delete(s.expired, first, first+1) // expiration takes precedence over a transition
		}
		e := expiredItem{key: k, head: current.Head(), traffic: estimateTraffic(current.Size)}
		if s.b.Versioning == bucket.Unversioned {
			e.size = current.Size
		}
		s.expired = append(s.expired, e)
	case lifecycle.RemoveMarker:
		s.expired = append(s.expired, expiredItem{
			key:        k,
			name:       newest.S3VersionID(),
			head:       newest.Head(),
			loneMarker: true,
			traffic:    estimateTraffic(0),
		})
	}
	return nil
}

// hasExpired reports whether a rule expires v as the current version of a key.
func (s *lifecycleScan) hasExpired(k model.Key, v model.Version) bool {
	at, _, expires := s.b.Lifecycle.ExpirationTime(s.expirer.Day, string(k), s.lifecycleVersionOf(v))
	return expires && !s.now.Before(at)
}

// lifecycleVersionOf returns the properties of the version that lifecycle rules depend on.
func (s *lifecycleScan) lifecycleVersionOf(v model.Version) lifecycle.Version {
	tags, _ := tagging.Parse(model.HeaderValue(v.Headers, model.HeaderTagging))
	out := lifecycle.Version{
		Marker:   v.State == model.StateMarker,
		Size:     v.Size,
		Tags:     tags,
		Modified: model.ModifiedTime(v.Modified, v.Stamp),
	}
	if s.b.Trash { // a client that may set dates could otherwise backdate a deletion
		out.Written = v.FirstWritten()
	}
	return out
}

// evaluateVersion adds the next older version of a key to its evaluator, and collects it if it has expired as a
// noncurrent version or is due for a transition.
func (s *lifecycleScan) evaluateVersion(evaluator *lifecycle.Evaluator, k model.Key, v model.Version) {
	class, properties := "", s.lifecycleVersionOf(v)
	if !evaluator.Add(properties) || v.Lock.CheckDelete(s.expirer.Rows.ReadClocks(), false) != nil {
		class = evaluator.TargetClass()
		if class == "" || !s.expirer.Objects.NeedsTransition(v, class) {
			return
		}
	}
	s.expired = append(s.expired, expiredItem{
		key:     k,
		name:    v.S3VersionID(),
		head:    v.Head(),
		size:    v.Size,
		class:   class,
		traffic: estimateTraffic(v.Size),
		order:   v.OrderKey(),
		tags:    properties.Tags,
	})
}

// resumeVersions evaluates the versions of a key that follow the sort key after.
//
// The rules depend on the date of the next newer version, and on the number of newer versions up to a small bound.
// These versions are read again rather than remembered in the cursor, because clients may have deleted them since.
func (s *lifecycleScan) resumeVersions(r *replica.Reader, after []byte) error {
	k := model.ObjectKeyOf(after)
	s.next = slices.Concat([]byte{scanPhaseObjects}, []byte(k), []byte{0})
	var newer []model.Version // oldest first
	err := s.expirer.Rows.ScanLiveVersions(r, after, model.TowardNewer, func(v model.Version) bool {
		newer, s.newestEvaluated = append(newer, v), v.OrderKey()
		return len(newer) <= lifecycle.NoncurrentKeptMax
	})
	null, _, nullErr := s.expirer.Rows.Versions.Get(r, model.NullSortKey(k))
	if err := errors.Join(err, nullErr); err != nil {
		return err
	}

	// The null version is stored apart from the others, so it must be inserted according to its age.
	if v := null.Winner; v.IsListable() && !v.IsListedAfter(after) {
		i := 0
		for i < len(newer) && v.NewerThan(newer[i]) {
			i++
		}
		newer = slices.Insert(newer, i, v)
	}

	evaluator := s.b.Lifecycle.NewEvaluator(s.expirer.Day, s.now, string(k))
	for _, v := range slices.Backward(newer) {
		evaluator.Add(s.lifecycleVersionOf(v))
	}
	return s.forEachVersion(r, after, func(v model.Version) { s.evaluateVersion(evaluator, k, v) })
}

// forEachVersion calls f for the versions of a key that follow the sort key after, newest first, until the page
// is full. The null version is stored first regardless of its age, so it is held back until its turn.
func (s *lifecycleScan) forEachVersion(r *replica.Reader, after []byte, f func(model.Version)) error {
	k := model.ObjectKeyOf(after)
	null, _, err := s.expirer.Rows.Versions.Get(r, model.NullSortKey(k))
	if err != nil {
		return err
	}

	held := null.Winner.IsListable() && null.Winner.IsListedAfter(after)
	seen, full := 0, false
	err = s.expirer.Rows.ScanLiveVersions(r, after, model.TowardOlder, func(v model.Version) bool {
		if held && null.Winner.NewerThan(v) {
			f(null.Winner)
			held = false
		}
		f(v)
		s.rows++
		seen++
		// If the page ended after the first version, a delete marker would appear to be the only one.
		full = seen > 1 && s.endPageIfFull(scanPhaseVersions, v.SortKey(k))
		return !full
	})
	if held && !full {
		f(null.Winner)
	}
	return err
}

// scanUploads evaluates the lifecycle rules on incomplete multipart uploads. Each upload row is followed by
// the rows of its parts.
func (s *lifecycleScan) scanUploads(r *replica.Reader, from []byte) error {
	var open *expiredItem
	var began, last time.Time
	end := func() {
		if open != nil && s.b.Lifecycle.ShouldAbortUpload(s.expirer.Day, s.now, string(open.key), began, last) {
			open.traffic, open.began = estimateTraffic(open.size), began
			s.expired = append(s.expired, *open)
		}
		open = nil
	}

	err := scanPastLostRows(s, s.expirer.Rows.Uploads, r, from, func(sort []byte, u model.UploadRow) bool {
		if k, id, ok := model.ParseUploadSortKey(sort); ok {
			end()
			if s.endPageIfFull(scanPhaseUploads, sort) {
				return false
			}
			if u.IsOpen() {
				open = &expiredItem{key: k, upload: &id}
				began = u.Created.Time()
				last = u.Created.Time()
			}
		} else if open != nil && u.Part != nil {
			open.size += u.Part.Size
			if at := u.Part.Stamp.Time(); at.After(last) {
				last = at
			}
		}
		s.rows++
		return true
	})
	end()
	return err
}
