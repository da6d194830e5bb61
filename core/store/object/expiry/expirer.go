package expiry

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// Topology provides the placement and proximity of replicas, and the names of nodes for messages.
type Topology interface {
	View(layout.Prefix) (migration.View, error)
	Describe(rt.NodeID) string
	Nearest([]rt.NodeID) []rt.NodeID
}

// Objects carries out what a scan has found due. object.Lifecycle implements it. The scan reads one replica, which may
// be stale, so each method checks at a quorum that its subject is unchanged.
type Objects interface {
	// ListVersionRange returns the versions of a key that a quorum has between two positions, newest first.
	ListVersionRange(ctx context.Context, b bucket.BucketID, k model.Key,
		newest, oldest model.VersionOrder) ([]model.Version, error)
	// ExpireObject deletes the current object of a key if its row still has the given head.
	ExpireObject(ctx context.Context, b *bucket.Bucket, k model.Key, head replica.Head) error
	// ExpireVersions permanently deletes noncurrent versions of a key, or else a delete marker that is its only
	// version.
	ExpireVersions(ctx context.Context, b *bucket.Bucket, k model.Key, versions []model.VersionRef,
		loneMarker bool) []error
	// NeedsTransition reports whether a transition to a storage class would change a version.
	NeedsTransition(v model.Version, class string) bool
	// TransitionVersion moves a version to a storage class.
	TransitionVersion(ctx context.Context, b *bucket.Bucket, k model.Key, v model.VersionRef, class string) error
}

// Uploads ends the multipart uploads that a scan has found due. object.Uploads implements it.
type Uploads interface {
	// LastPartTime returns the time of the latest part of an upload that a quorum has, or the zero time.
	LastPartTime(ctx context.Context, b bucket.BucketID, k model.Key, id model.UploadID) (time.Time, error)
	// AbortUpload aborts a multipart upload. It does not check that the upload is still due.
	AbortUpload(ctx context.Context, b bucket.BucketID, k model.Key, id model.UploadID) error
}

// Config holds the dependencies and settings of an Expirer. All fields except Day are required.
type Config struct {
	Env      rt.Env
	Store    *replica.Store
	Rows     *model.Tables
	Objects  Objects
	Uploads  Uploads
	Topology Topology
	Endpoint *rpc.Endpoint
	// CheckRules returns an error unless the rules of the given copy of a bucket are still in force. It is called
	// concurrently, before each batch of deletions.
	CheckRules func(context.Context, *bucket.Bucket) error
	// Day is the length of a day in lifecycle rules.
	Day lifecycle.DayLength
}

// Expirer applies lifecycle rules to the buckets of which this node is a replica. It is safe for concurrent use.
type Expirer struct {
	Config
	// PageRows is the number of rows that one page of a scan reads. A page may read more to finish the current upload.
	// Only tests change it.
	PageRows int
}

// New returns a node's Expirer and registers its RPC handler.
func New(c Config) *Expirer {
	x := &Expirer{Config: c, PageRows: c.Env.BatchLimit("lifecycle: rows per page", 1000)}
	rpc.Handle(c.Endpoint, methodPreviewExpiration, x.handlePreviewExpiration)
	return x
}

// previewPages is the number of pages that a replica scans per preview request.
const previewPages = 100

// Stats counts the objects, versions and uploads that lifecycle rules expire or transition in one
// scanned range of a bucket.
type Stats struct {
	Objects  int64 `cbor:"1,keyasint,omitempty"`
	Versions int64 `cbor:"2,keyasint,omitempty"` // includes delete markers
	Uploads  int64 `cbor:"3,keyasint,omitempty"`
	Bytes    int64 `cbor:"4,keyasint,omitempty"` // space freed, in bytes
	// Transitions counts the versions that move to another storage class, and TransitionBytes is their size.
	Transitions     int64 `cbor:"6,keyasint,omitempty"`
	TransitionBytes int64 `cbor:"7,keyasint,omitempty"`
	// Traffic is the estimated number of bytes that ExpirePage exchanged with each replica.
	Traffic int64 `cbor:"-"`
	// ObjectsLeft is the approximate number of current objects that follow the page of ExpirePage.
	ObjectsLeft int64 `cbor:"-"`
	// Next is the cursor at which the scan resumes, or nil if the scan is complete.
	Next []byte `cbor:"5,keyasint,omitempty"`
}

// addItems adds the expired items to the totals, except items that were skipped.
func (s *Stats) addItems(due []expiredItem) {
	for _, item := range due {
		switch {
		case item.skipped:
			continue
		case item.class != "":
			s.Transitions, s.TransitionBytes = s.Transitions+1, s.TransitionBytes+item.size
			continue
		case item.upload != nil:
			s.Uploads++
		case item.name != "":
			s.Versions++
		default:
			s.Objects++
		}
		s.Bytes += item.size
	}
}

// readReplicasAndPlan returns the readable replicas of a bucket and the layout plan under which they must admit the
// read.
func (expirer *Expirer) readReplicasAndPlan(b bucket.BucketID) ([]rt.NodeID, migration.Plan, error) {
	view, err := expirer.Topology.View(model.HashPrefixOf(b))
	if err != nil {
		return nil, migration.Plan{}, err
	}
	return view.ReadSet().Nodes, view.Plan(), nil
}

// ExpirePage scans the page of a bucket that starts at cursor from and deletes the objects, versions and uploads
// that its lifecycle rules have expired. It also carries out the transitions that are due. This node must be a
// replica of the bucket. Items modified or overwritten since the scan are skipped, and concurrent calls on
// different nodes are safe.
//
// Errors: migration.ErrOldLayout or migration.ErrSyncing if this node lacks some of the bucket's rows;
// that of Config.CheckRules or *quorum.Error, after which some items may already be deleted.
func (expirer *Expirer) ExpirePage(ctx context.Context, b *bucket.Bucket, now time.Time, from []byte) (Stats, error) {
	_, plan, err := expirer.readReplicasAndPlan(b.ID)
	if err != nil {
		return Stats{}, err
	}
	page, err := expirer.scanLifecyclePage(b, now, from, plan)
	if err != nil {
		return Stats{}, err
	}

	ctx = rpc.WithPriority(ctx, rpc.Background)
	confirmErr := page.confirmItems(ctx)
	done := Stats{Next: page.next, ObjectsLeft: expirer.countObjectsFrom(b.ID, page.next)}
	done.Traffic, err = expirer.expireItems(ctx, b, page.expired)
	done.addItems(page.expired)
	return done, cmp.Or(err, confirmErr)
}

// countObjectsFrom counts a bucket's current objects from a scan cursor on, using the digests of their rows.
func (expirer *Expirer) countObjectsFrom(b bucket.BucketID, cursor []byte) (n int64) {
	if len(cursor) == 0 || cursor[0] == scanPhaseUploads {
		return 0
	}
	// The next page reports any failure of the store.
	_ = expirer.Store.ViewLocal(model.PartitionKeyOf(b), func(r *replica.Reader) error {
		n = expirer.Store.LocalUsage(r, replica.Object, cursor[1:], nil).Count
		return nil
	})
	return n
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
var methodPreviewExpiration = rpc.NewMethod[previewRequest, Stats]("object.lifecycle_preview", rpc.Meta)

func (expirer *Expirer) handlePreviewExpiration(ctx context.Context, _ rt.NodeID, req *previewRequest) (*Stats,
	error) {
	b := &bucket.Bucket{ID: req.Bucket, Versioning: req.Versioning, Lifecycle: req.Rules}
	resp := &Stats{Next: req.From}
	for range previewPages {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		page, err := expirer.scanLifecyclePage(b, time.UnixMilli(req.Now).UTC(), resp.Next, req.Plan)
		if err != nil {
			return nil, err
		}
		resp.addItems(page.expired)
		resp.Next = page.next
		if page.next == nil {
			break
		}
	}
	return resp, nil
}

// PreviewExpiration counts the items that ExpirePage would delete, without deleting them. Each call covers up to
// 100 pages starting at cursor from, as seen by one replica.
//
// Errors: *quorum.Error if no replica responds.
func (expirer *Expirer) PreviewExpiration(ctx context.Context, b *bucket.Bucket, now time.Time, from []byte) (Stats,
	error) {
	nodes, plan, err := expirer.readReplicasAndPlan(b.ID)
	if err != nil {
		return Stats{}, err
	}
	failed := &quorum.Error{Op: "preview", Subject: fmt.Sprintf("lifecycle of bucket %q", b.Name)}
	req := &previewRequest{
		Bucket:     b.ID,
		Versioning: b.Versioning,
		Rules:      b.Lifecycle,
		Now:        now.UnixMilli(),
		From:       from,
		Plan:       plan,
	}
	if b.Trash {
		req.Rules = b.Lifecycle.WithTrash()
	}
	for _, node := range expirer.Topology.Nearest(nodes) {
		resp, err := methodPreviewExpiration.Call(ctx, expirer.Endpoint, node, req)
		if err == nil {
			return *resp, nil
		}
		failed.Causes = append(failed.Causes, quorum.ReplicaCause{Node: expirer.Topology.Describe(node), Err: err})
	}
	return Stats{}, failed
}
