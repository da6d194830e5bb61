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
	// expireRows is how many rows one page of a walk reads, and some more to the end of a key or an upload.
	expireRows = 1000
	// expireMax bounds what one page finds. More versions of a key wait for the next pass.
	expireMax = 10_000
	// expireTasks is how much expires at a time.
	expireTasks = 16
	// expirePages is how many pages one answer about a replica covers.
	expirePages = 100
)

// Expired counts what the lifecycle rules of a bucket say is to go, of a part of it.
type Expired struct {
	Objects  int64 `cbor:"1,keyasint,omitempty"`
	Versions int64 `cbor:"2,keyasint,omitempty"` // also delete markers
	Uploads  int64 `cbor:"3,keyasint,omitempty"`
	Bytes    int64 `cbor:"4,keyasint,omitempty"` // that come free
	// Next is where the next part begins; nil: that was the last one.
	Next []byte `cbor:"5,keyasint,omitempty"`
}

// expiring is one thing that is to go.
type expiring struct {
	key     Key
	name    string       // of a version that goes for good; empty: the object is deleted
	head    replica.Head // the state that was judged
	last    bool         // the version is a delete marker that nothing is behind
	upload  *UploadID    // nil: it is no upload
	size    int64        // bytes that come free
	ignored bool
}

// walk is a walk over the rows of a bucket at a replica: those of objects, then those of uploads.
type walk struct {
	s    *Store
	b    *bucket.Bucket
	now  time.Time
	rows int
	due  []expiring
	next []byte
}

// The first byte of a place in a walk; a sort key follows.
const (
	walkObjects = iota
	walkUploads
)

// PrefixOf returns the hash prefix of a bucket, which says where its objects are.
func PrefixOf(b bucket.BucketID) layout.Prefix { return layout.PrefixOf(pkOf(b)) }

// plan returns the replicas of a bucket that may be read, and the plan of the read.
func (s *Store) plan(b bucket.BucketID) ([]rt.NodeID, migration.Plan, error) {
	view, err := s.topology.View(PrefixOf(b))
	if err != nil {
		return nil, migration.Plan{}, err
	}
	return view.ReadSet().Nodes, view.Plan(), nil
}

// page reads the next part of a bucket.
//
// Errors: migration.ErrOldLayout, migration.ErrSyncing.
func (s *Store) page(b *bucket.Bucket, now time.Time, from []byte, plan migration.Plan) (*walk, error) {
	w := &walk{s: s, b: b, now: now}
	return w, s.tables.Local(pkOf(b.ID), func(r *replica.Reader) error {
		if err := migration.AdmitRead(s.env, r.Records(), plan); err != nil {
			return err
		}
		if len(from) == 0 {
			from = []byte{walkObjects}
		}
		if from[0] == walkObjects {
			return w.objects(r, from[1:])
		}
		return w.uploads(r, from[1:])
	})
}

// full reports whether the page ends before a row, and notes where the next one begins.
func (w *walk) full(kind byte, sort []byte) bool {
	if w.rows < expireRows && len(w.due) < expireMax {
		return false
	}
	w.next = append([]byte{kind}, sort...)
	return true
}

// objects judges objects with their versions.
func (w *walk) objects(r *replica.Reader, from []byte) error {
	w.next = []byte{walkUploads}
	var failed error
	err := w.s.rows.objects.Scan(r, from, nil, func(sort []byte, o objectRow) bool {
		if len(w.b.Lifecycle) == 0 || w.full(walkObjects, sort) {
			return false
		}
		w.rows++
		if o.Winner.kept() || o.Winner.exists() {
			failed = w.object(r, Key(sort), o.Winner)
		}
		return failed == nil
	})
	return errors.Join(err, failed)
}

// object judges an object.
func (w *walk) object(r *replica.Reader, k Key, current version) error {
	judged := w.b.Lifecycle.Object(w.s.lifecycleDay, w.now, string(k))
	var newest version // its own row: the object row has another head if the version was restored
	add := func(v version) {
		if newest.State == 0 {
			newest = v
		}
		tags, _ := tagging.Parse(TaggingOf(v.Headers))
		due := judged.Add(lifecycle.Version{Marker: v.State == marker, Size: v.Size, Tags: tags,
			Modified: v.Stamp.Time()})
		if due && len(w.due) < expireMax && v.Lock.mayGo(w.s.now(), false) == nil {
			w.due = append(w.due, expiring{key: k, name: v.name(), head: v.head(), size: v.Size})
		}
	}
	if current.Kept == bucket.Unversioned {
		add(current)
	} else if err := w.versions(r, k, add); err != nil {
		return err
	}
	switch judged.Newest() {
	case lifecycle.Expire:
		e := expiring{key: k, head: current.head()}
		if w.b.Versioning == bucket.Unversioned {
			e.size = current.Size
		}
		w.due = append(w.due, e)
	case lifecycle.Drop:
		w.due = append(w.due, expiring{key: k, name: newest.name(), head: newest.head(), last: true})
	}
	return nil
}

// versions calls f for the versions of a key, the newest first. The null version has the first row, wherever
// it belongs.
func (w *walk) versions(r *replica.Reader, k Key, f func(version)) error {
	var null *version
	prefix := escapeKey(k)
	err := w.s.rows.versions.Scan(r, prefix, after(prefix), func(_ []byte, o objectRow) bool {
		w.rows++
		v := o.Winner
		if !v.kept() {
			return true
		}
		if v.Kept != bucket.Versioned {
			null = &v
			return true
		}
		if null != nil {
			if a, b := null.order(), v.order(); bytes.Compare(a[:], b[:]) > 0 {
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

// uploads judges uploads in progress, whose parts follow them.
func (w *walk) uploads(r *replica.Reader, from []byte) error {
	var open *expiring
	var began, last time.Time
	end := func() {
		if open != nil && w.b.Lifecycle.DueUpload(w.s.lifecycleDay, w.now, string(open.key), began, last) {
			w.due = append(w.due, *open)
		}
		open = nil
	}
	err := w.s.rows.uploads.Scan(r, from, nil, func(sort []byte, u uploadRow) bool {
		if k, id, ok := splitUpload(sort); ok {
			if end(); w.full(walkUploads, sort) {
				return false
			}
			if u.open() {
				open, began, last = &expiring{key: k, upload: &id}, u.Created.Time(), u.Created.Time()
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

// count adds what is to go.
func (e *Expired) count(due []expiring) {
	for _, one := range due {
		switch {
		case one.ignored:
			continue
		case one.upload != nil:
			e.Uploads++
		case one.name != "":
			e.Versions++
		default:
			e.Objects++
		}
		e.Bytes += one.size
	}
}

// Expire deletes what the lifecycle rules of a bucket say is to go, of the next part of it. This node must be
// a replica. What was changed or replaced since stays. Two nodes that do it at once do no harm.
//
// Errors: migration.ErrOldLayout and migration.ErrSyncing of a node that does not have all objects,
// *quorum.Error. Some may be gone by then.
func (s *Store) Expire(ctx context.Context, b *bucket.Bucket, now time.Time, from []byte) (Expired, error) {
	_, plan, err := s.plan(b.ID)
	if err != nil {
		return Expired{}, err
	}
	page, err := s.page(b, now, from, plan)
	if err != nil {
		return Expired{}, err
	}
	err = rt.Each(ctx, s.env, "expire", expireTasks, len(page.due), func(ctx context.Context, i int) error {
		return s.expire(ctx, b, &page.due[i])
	})
	done := Expired{Next: page.next}
	if err == nil {
		done.count(page.due)
	}
	return done, err
}

// expire deletes one thing, if it still is as it was judged.
func (s *Store) expire(ctx context.Context, b *bucket.Bucket, e *expiring) (err error) {
	ctx, cancel := s.env.WithTimeout(ctx, replica.WriteTimeout)
	defer cancel()
	switch {
	case e.upload != nil:
		err = s.Abort(ctx, b.ID, e.key, *e.upload)
	case e.name != "":
		err = s.expireVersion(ctx, b, e)
	default:
		err = s.removeIf(ctx, b, e.key, Condition{ETag: "*", state: e.head}).Err
	}
	for _, changed := range []error{errPassed, ErrNoSuchKey, ErrNoSuchUpload, ErrConflict, ErrLocked,
		bucket.ErrClosed} {
		if errors.Is(err, changed) {
			e.ignored = true
			return nil
		}
	}
	return err
}

// expireVersion deletes a version for good. This replica may not know that it is the newest one again, nor
// all that is behind a delete marker: so a quorum is asked.
func (s *Store) expireVersion(ctx context.Context, b *bucket.Bucket, e *expiring) error {
	v, f, err := s.state(ctx, b.ID, e.key, e.name, objectArgs{})
	if err != nil {
		return err
	}
	f.Close()
	all, err := s.ListVersions(ctx, b.ID, VersionsQuery{Prefix: string(e.key), Max: 2})
	if err != nil {
		return err
	}
	of := slices.DeleteFunc(all.Versions, func(o VersionEntry) bool { return o.Key != e.key })
	if v.head() != e.head || len(of) == 0 || (of[0].Version == e.name) != e.last || e.last && len(of) > 1 {
		return errPassed
	}
	return s.Remove(ctx, b, []Removal{{Key: e.key, Version: e.name}})[0].Err
}

type expiringRequest struct {
	Bucket     bucket.BucketID   `cbor:"1,keyasint"`
	Versioning bucket.Versioning `cbor:"2,keyasint,omitempty"`
	Rules      lifecycle.Rules   `cbor:"3,keyasint,omitempty"`
	Now        int64             `cbor:"4,keyasint"` // ms since the Unix epoch
	From       []byte            `cbor:"5,keyasint,omitempty"`
	Plan       migration.Plan    `cbor:"6,keyasint"`
}

// methodExpiring goes from the node that previews a lifecycle to a replica of the bucket: it counts what
// would go.
var methodExpiring = rpc.NewMethod[expiringRequest, Expired]("object.expiring", rpc.Meta)

func (s *Store) handleExpiring(ctx context.Context, _ rt.NodeID, req *expiringRequest) (*Expired, error) {
	b := &bucket.Bucket{ID: req.Bucket, Versioning: req.Versioning, Lifecycle: req.Rules}
	resp := &Expired{Next: req.From}
	for range expirePages {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		page, err := s.page(b, time.UnixMilli(req.Now).UTC(), resp.Next, req.Plan)
		if err != nil {
			return nil, err
		}
		resp.count(page.due)
		if resp.Next = page.next; page.next == nil {
			break
		}
	}
	return resp, nil
}

// Expiring counts what Expire would delete, of a large part of a bucket, as one of its replicas sees it.
//
// Errors: *quorum.Error if none answers.
func (s *Store) Expiring(ctx context.Context, b *bucket.Bucket, now time.Time, from []byte) (Expired,
	error) {
	nodes, plan, err := s.plan(b.ID)
	if err != nil {
		return Expired{}, err
	}
	failed := &quorum.Error{Op: "preview", Subject: fmt.Sprintf("lifecycle of bucket %q", b.Name)}
	req := &expiringRequest{Bucket: b.ID, Versioning: b.Versioning, Rules: b.Lifecycle, Now: now.UnixMilli(),
		From: from, Plan: plan}
	for _, node := range s.topology.Nearest(nodes) {
		resp, err := methodExpiring.Call(ctx, s.endpoint, node, req)
		if err == nil {
			return *resp, nil
		}
		failed.Causes = append(failed.Causes, quorum.Cause{Node: s.topology.Describe(node), Err: err})
	}
	return Expired{}, failed
}
