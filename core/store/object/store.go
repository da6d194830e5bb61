package object

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/s3/lifecycle"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Topology is what objects need to know of the cluster.
type Topology interface {
	View(layout.Prefix) (migration.View, error)
	Describe(rt.NodeID) string
	Nearest([]rt.NodeID) []rt.NodeID
	// RetentionTime reads the compliance clock, and RetentionEnd tells what it will show at a date.
	RetentionTime() time.Duration
	RetentionEnd(time.Time) (time.Duration, error)
}

// Config is what a node's object store is made of. All fields are needed but for the last one.
type Config struct {
	Env      rt.Env
	Tables   *table.Tables
	Rows     *Rows
	Blocks   *block.Store
	Clock    *hlc.Clock
	Topology Topology
	Endpoint *rpc.Endpoint
	Group    *rt.Group // of the node
	Jobs     *job.Registry
	// BlockSize is the size of the blocks that new objects are cut into, in bytes, at most block.SizeMax; 0
	// means that.
	BlockSize int64
	// LifecycleDay is the day that lifecycle rules count in.
	LifecycleDay lifecycle.Day
}

// Store is one node's way to the objects of the cluster. Safe for concurrent use.
type Store struct {
	env    rt.Env
	tables *table.Tables
	rows   *Rows
	blocks *block.Store
	clock  *hlc.Clock
	group  *rt.Group
	copies *limit.Semaphore

	topology Topology
	endpoint *rpc.Endpoint
	gc       table.GC
	releases *releases
	lookUps  *lookUps
	versions *versionJob

	blockSize    int64
	lifecycleDay lifecycle.Day
}

// copiesMax is how many copies pass content through a node at once. They hold memory for reading while they
// wait for memory for writing, and the other way round; being few, they cannot use up either.
const copiesMax = 8

// New returns a node's object store and registers what its replicas answer.
func New(c Config) *Store {
	s := &Store{env: c.Env, tables: c.Tables, rows: c.Rows, blocks: c.Blocks, clock: c.Clock, group: c.Group,
		copies: limit.NewSemaphore(c.Env, copiesMax).Sparing(1), blockSize: c.BlockSize,
		lifecycleDay: c.LifecycleDay}
	if s.blockSize == 0 {
		s.blockSize = block.SizeMax
	}
	s.topology, s.endpoint, s.gc = c.Topology, c.Endpoint, c.Tables.GC()
	s.gc.ReadMax = cmp.Or(s.gc.ReadMax, table.RequestMax)
	s.releases, s.lookUps = newReleases(s, c.Jobs), newLookUps(s, c.Jobs)
	s.versions = newVersionJob(s, c.Jobs)
	s.rows.freed = s.releases.add
	s.rows.now = s.now
	rpc.Handle(c.Endpoint, methodLookUp, s.handleLookUp)
	rpc.Handle(c.Endpoint, methodExpiring, s.handleExpiring)
	c.Tables.RegisterFetch(fetchObject, s.fetchObject)
	c.Tables.RegisterFetch(fetchVersion, s.fetchVersion)
	c.Tables.RegisterFetch(fetchSegment, s.fetchSegment)
	c.Tables.RegisterFetch(fetchUpload, s.fetchUpload)
	c.Tables.RegisterFetch(fetchParts, s.fetchParts)
	c.Tables.PruneFetch(fetchObject, func(f *table.Fetched) { s.pruneContent(f, s.rows.objects) })
	c.Tables.PruneFetch(fetchVersion, func(f *table.Fetched) { s.pruneContent(f, s.rows.versions) })
	// A block list must not come to a replica without what owns it, which might be gone there.
	c.Tables.PruneFetch(fetchSegment, func(f *table.Fetched) {
		table.Prune(f, s.rows.contents, func([]byte) bool { return false })
	})
	return s
}

// Start begins the background work: freeing space, and finishing changes of versions.
func (s *Store) Start() {
	s.releases.job.Start(s.group, s.releases.step)
	s.versions.job.StartEvery(s.group, s.versions.pause, s.versions.pass)
	if s.gc.WriteMax > 0 {
		s.lookUps.job.StartEvery(s.group, s.around(2*s.gc.ReadMax), s.lookUps.pass)
	}
}

// CheckKey says whether k may name an object.
//
// Errors: ErrBadKey.
func CheckKey(k Key) error {
	if len(k) == 0 || len(k) > KeyMax {
		return fmt.Errorf("object key of %d bytes: %w: want 1 to %d", len(k), ErrBadKey, KeyMax)
	}
	if !utf8.ValidString(string(k)) {
		return fmt.Errorf("object key %.80q: %w: not UTF-8", string(k), ErrBadKey)
	}
	return nil
}

func (s *Store) newID() (id [16]byte) {
	r := s.env.Rand("object/id")
	a, b := r.Uint64(), r.Uint64()
	for i := range 8 {
		id[i], id[8+i] = byte(a>>(8*i)), byte(b>>(8*i))
	}
	return id
}

// commit writes a version of an object, with rows that belong to it, as one row batch: the last step of every
// write.
func (s *Store) commit(ctx context.Context, w objectWrite, v version, with []replica.Row,
	ahead *table.Speculative) (Info, error) {
	info, err := s.commitWith(ctx, w, v, with, ahead,
		func(version) ([]replica.Row, error) { return nil, nil })
	return info, doubted("object "+quote(w.key), err)
}

// commitWith is commit with rows that depend on the stamped version.
func (s *Store) commitWith(ctx context.Context, w objectWrite, v version, with []replica.Row,
	ahead *table.Speculative, also func(version) ([]replica.Row, error)) (info Info, err error) {
	v.Class = class(v.Headers)
	if v.Lock, err = s.lockOf(v.Lock, w.Lock); err != nil {
		return Info{}, err
	}
	if v.tried == nil {
		v.tried = &restamped{}
	}
	err = planned(w.versioning, w.Condition.IsSet(), func(as bucket.Versioning) (err error) {
		if v.Lock != (Lock{}) {
			as = bucket.Versioned // without a row of its own, the next write would replace it
		}
		v.Kept = as
		info, err = s.commitAs(ctx, w, v, with, ahead, also)
		return err
	})
	return info, err
}

// commitAs is commitWith for a versioning of the bucket.
func (s *Store) commitAs(ctx context.Context, w objectWrite, v version, with []replica.Row,
	ahead *table.Speculative, also func(version) ([]replica.Row, error)) (Info, error) {
	b, k := w.bucket, w.key
	rows := func(stamped version, state func(Key, version) ([]replica.Row, error)) ([]replica.Row, error) {
		if stamped.EncryptedSums != nil {
			stamped.Checksums = nil
		}
		rows, err := also(stamped)
		if err != nil {
			return nil, err
		}
		last, err := state(k, stamped)
		return append(rows, last...), err
	}
	if w.Condition.IsSet() {
		if ahead != nil { // a proposal may be decided at once
			if _, err := ahead.Ready.Get(ctx); err != nil {
				return Info{}, err
			}
		}
		written, err := s.writeIf(ctx, b, k, w.Condition, v, func(v version) ([]replica.Row, error) {
			stamped, err := rows(v, s.rowsOf)
			return append(slices.Clone(with), stamped...), err
		})
		v.ID, v.Stamp, v.Chain, v.Kept = written.ID, written.Stamp, written.Chain, written.Kept
		return v.info(k), err
	}
	stamp, err := s.tables.WriteOne(ctx, table.Write{Subject: "object " + quote(k), PK: pkOf(b),
		Began: v.Began, Speculative: ahead,
		Items: []table.Item{{With: with, Voted: func(stamp hlc.Stamp) ([]replica.Row, error) {
			return rows(v.at(replica.Head{Stamp: stamp}), func(k Key, v version) ([]replica.Row, error) {
				return v.tried.rows(s, k, v)
			})
		}}}})
	return v.at(replica.Head{Stamp: stamp}).info(k), err
}

// doubted is the error of a commit that some replicas refused because it came too late, or because the
// bucket's versioning is changing: others may have it.
func doubted(subject string, err error) error {
	var r *replica.Refusal
	_, changing := bucket.PlannedAs(err)
	if errors.As(err, &r) && (r.Code == replica.RefusedLate || changing) {
		return &quorum.Error{Op: "write", Subject: subject, Unknown: true,
			Causes: []quorum.Cause{{Node: "a replica", Err: r}}}
	}
	return err
}

// save writes unvoted rows of a bucket as one batch.
func (s *Store) save(ctx context.Context, b bucket.BucketID, subject string, rows ...replica.Row) error {
	_, err := s.tables.WriteOne(ctx, table.Write{Subject: subject, PK: pkOf(b),
		Items: []table.Item{{With: rows}}})
	return err
}

// saveList writes a segment of a block list before the row that will name its owner.
func (s *Store) saveList(ctx context.Context, ref block.Ref, segment int, c contentRow) error {
	row, err := s.rows.contents.Row(contentSort([]byte(ref.Key), ref.Owner, segment), c)
	if err != nil {
		return err
	}
	_, err = s.tables.WriteOne(ctx, table.Write{Subject: "block list of " + quote(Key(ref.Key)),
		PK: pkOf(ref.Bucket), Began: c.Began, Items: []table.Item{{With: []replica.Row{row}}}})
	return err
}
