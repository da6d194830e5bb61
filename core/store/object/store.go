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

// Topology is the view of the cluster that the object store needs: replica placement, node proximity and the
// compliance clock.
type Topology interface {
	View(layout.Prefix) (migration.View, error)
	Describe(rt.NodeID) string
	Nearest([]rt.NodeID) []rt.NodeID
	// RetentionTime reads the compliance clock. RetentionEnd predicts its value at a given date.
	RetentionTime() time.Duration
	RetentionEnd(time.Time) (time.Duration, error)
}

// Config holds the dependencies and settings of a Store. All fields are required unless they document a zero
// value; LifecycleDay is optional.
type Config struct {
	Env      rt.Env
	Tables   *table.Tables
	Rows     *Tables
	Blocks   *block.Store
	Clock    *hlc.Clock
	Topology Topology
	Endpoint *rpc.Endpoint
	Group    *rt.Group // the node's task group, which runs background work
	Jobs     *job.Registry
	// BlockSize is the block size for new objects, in bytes, at most block.SizeMax. Zero means block.SizeMax.
	BlockSize int64
	// LifecycleDay is the length of a day in lifecycle rules.
	LifecycleDay lifecycle.DayLength
	// CheckUploadFits returns an error that wraps block.ErrDiskFull if the cluster has no room for size bytes of
	// blocks. If it is nil, only the replicas refuse blocks.
	CheckUploadFits func(ctx context.Context, size int64, coded bool) error
	// CheckRowFits, if not nil, returns such an error if the replicas of a partition key are full. Replicas refuse only
	// content, so this keeps empty objects, copies, uploads and needless delete markers from using up their reserve.
	CheckRowFits func(pk []byte) error
	// IsBlockLost, if not nil, reports whether every member has searched all its disks for a block in vain.
	IsBlockLost func(context.Context, block.Hash) bool
}

// Store gives a node access to all objects in the cluster. It coordinates requests with the replicas of each
// bucket and block, and serves other coordinators as a replica. It is safe for concurrent use.
//
// The Store that New returns works at the level table.ReadAfterWrite; see WithOptions.
type Store struct {
	*sharedState
	options table.ReadOptions
}

// sharedState is common to all Stores of a node, whatever their options.
type sharedState struct {
	env    rt.Env
	tables *table.Tables
	rows   *Tables
	blocks *block.Store
	clock  *hlc.Clock
	group  *rt.Group
	copies *limit.Semaphore

	topology Topology
	endpoint *rpc.Endpoint
	gc       table.GCConfig
	releases *releaseQueue
	orphans  *orphanScanner
	versions *versionRepairJob

	checkUploadFits func(ctx context.Context, size int64, coded bool) error
	checkRowFits    func(pk []byte) error
	isBlockLost     func(context.Context, block.Hash) bool
	failedUploads   *rt.Semaphore // failed uploads whose references are being released

	blockSize      int64
	lifecycleDay   lifecycle.DayLength
	expirePageRows int
}

// copiesMax is the number of copies that may stream content through a node concurrently. A copy holds read
// buffers while waiting for write buffers and vice versa, so the limit keeps copies from exhausting either
// pool.
const copiesMax = 8

// New returns a node's object store and registers its RPC and fetch handlers.
func New(c Config) *Store {
	shared := &sharedState{env: c.Env, tables: c.Tables, rows: c.Rows, blocks: c.Blocks, clock: c.Clock, group: c.Group,
		copies: limit.NewSemaphore(c.Env, copiesMax).WithReserve(1), blockSize: c.BlockSize,
		lifecycleDay: c.LifecycleDay, expirePageRows: expirePageRows}
	s := &Store{sharedState: shared}
	s.blockSize = cmp.Or(s.blockSize, block.SizeMax)
	s.topology, s.endpoint, s.gc = c.Topology, c.Endpoint, c.Tables.GC()
	s.gc.ReadMax = cmp.Or(s.gc.ReadMax, table.RequestMax)
	s.releases, s.orphans = newReleaseQueue(s, c.Jobs), newOrphanScanner(s, c.Jobs)
	s.versions = newVersionRepairJob(s, c.Jobs)
	s.failedUploads = rt.NewSemaphore(c.Env, failedUploadsMax)
	if s.checkUploadFits = c.CheckUploadFits; s.checkUploadFits == nil {
		s.checkUploadFits = func(context.Context, int64, bool) error { return nil }
	}
	if s.checkRowFits = c.CheckRowFits; s.checkRowFits == nil {
		s.checkRowFits = func([]byte) error { return nil }
	}
	s.isBlockLost = c.IsBlockLost
	c.Tables.OnExpediteGC(s.orphans.job.Wake)
	s.rows.onFreed = s.releases.add
	s.rows.readClocks = s.readClocks
	rpc.Handle(c.Endpoint, methodFindOrphans, s.handleFindOrphans)
	rpc.Handle(c.Endpoint, methodFindUnused, s.handleFindUnused)
	rpc.Handle(c.Endpoint, methodPreviewExpiration, s.handlePreviewExpiration)
	c.Tables.RegisterFetch(fetchObject, s.fetchObject)
	c.Tables.RegisterFetch(fetchVersion, s.fetchVersion)
	c.Tables.RegisterFetch(fetchNextVersion, s.fetchNextVersion)
	c.Tables.RegisterFetch(fetchSegment, s.fetchSegment)
	c.Tables.RegisterFetch(fetchUpload, s.fetchUpload)
	c.Tables.RegisterFetch(fetchParts, s.fetchParts)
	c.Tables.RegisterPruner(fetchObject, func(f *table.FetchResult) { s.pruneContent(f, s.rows.objects) })
	c.Tables.RegisterPruner(fetchVersion, func(f *table.FetchResult) { s.pruneContent(f, s.rows.versions) })
	// Never read-repair a block list on its own: the row that references it may already be collected on that
	// replica.
	c.Tables.RegisterPruner(fetchSegment, func(f *table.FetchResult) {
		table.PruneRows(f, s.rows.contents, func([]byte) bool { return false })
	})
	// A replica that names another version does not necessarily lack this one, and the rows are only projections.
	c.Tables.RegisterPruner(fetchNextVersion, func(f *table.FetchResult) {
		table.PruneRows(f, s.rows.versions, func([]byte) bool { return false })
	})
	return s
}

// Start launches the background jobs that reclaim space and finish interrupted version changes.
func (s *Store) Start() {
	s.releases.job.Start(s.group, s.releases.releaseNextPage)
	s.versions.job.StartEvery(s.group, s.versions.nextInterval, s.versions.runPass)
	if s.gc.WriteMax > 0 {
		s.orphans.job.Start(s.group, s.orphans.runPassIfDue)
	}
}

// CheckKey returns an error wrapping ErrBadKey unless k is 1 to KeyMax bytes of valid UTF-8.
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

// commitVersion writes a version and its accompanying rows in one batch. It is the final step of every object
// write.
func (s *Store) commitVersion(ctx context.Context, w objectWrite, v version, with []replica.Row,
	speculative *table.SpeculativeCommit) (Info, error) {
	info, err := s.commitWithRows(ctx, w, v, with, speculative,
		func(version) ([]replica.Row, error) { return nil, nil })
	return info, asUnknownOutcome("object "+quoteKey(w.key), err)
}

// commitWithRows is like commitVersion, but adds the rows that extraRows derives from the timestamped
// version.
func (s *Store) commitWithRows(ctx context.Context, w objectWrite, v version, with []replica.Row,
	speculative *table.SpeculativeCommit, extraRows func(version) ([]replica.Row, error)) (info Info, err error) {
	v.Modified = s.chooseExplicitDate(w.Modified)
	v.Class, v.Cause = headerValue(v.Headers, HeaderClass), w.Cause
	if v.Lock, err = s.buildVersionLock(v.Lock, w.Lock); err != nil {
		return Info{}, err
	}
	if v.stampHistory == nil {
		v.stampHistory = &attemptStamps{}
	}
	err = retryOnVersioningChange(w.versioning, w.Condition.IsSet(), func(versioning bucket.Versioning) (err error) {
		if v.Lock != (LockState{}) {
			versioning = bucket.Versioned // a locked version needs a version row, or the next write would replace it
		}
		v.Versioning = versioning
		info, err = s.commitWithVersioning(ctx, w, v, with, speculative, extraRows)
		return err
	})
	return info, err
}

// commitWithVersioning makes one commit attempt under the versioning state in v.Versioning.
func (s *Store) commitWithVersioning(ctx context.Context, w objectWrite, v version, with []replica.Row,
	speculative *table.SpeculativeCommit, extraRows func(version) ([]replica.Row, error)) (Info, error) {
	b, k := w.bucket, w.key
	rows := func(stamped version, state func(Key, version) ([]replica.Row, error)) ([]replica.Row, error) {
		if stamped.EncryptedSums != nil {
			stamped.Checksums = nil
		}
		rows, err := extraRows(stamped)
		if err != nil {
			return nil, err
		}
		last, err := state(k, stamped)
		return append(rows, last...), err
	}

	if w.Condition.IsSet() {
		if speculative != nil { // a proposal may be decided immediately, so the blocks must be durable first
			if _, err := speculative.Ready.Get(ctx); err != nil {
				return Info{}, err
			}
		}
		written, err := s.writeIf(ctx, b, k, w.Condition, v, func(v version) ([]replica.Row, error) {
			stamped, err := rows(v, s.buildRows)
			return append(slices.Clone(with), stamped...), err
		})

		// If the request is a retry, the version to report is the one that its earlier attempt wrote.
		v.ID, v.Stamp, v.Chain, v.Versioning = written.ID, written.Stamp, written.Chain, written.Versioning
		return v.objectInfo(k), err
	}

	// The sort key of a version row contains its timestamp. A retry with a higher one must therefore also
	// retire the rows of the earlier attempts, or the write would be listed as several versions.
	stamp, err := s.writeOne(ctx, table.Write{Subject: "object " + quoteKey(k), PK: pkOf(b),
		Began: v.Began, Speculative: speculative,
		Items: []table.WriteItem{{With: with, Voted: func(stamp hlc.Stamp) ([]replica.Row, error) {
			return rows(v.withHead(replica.Head{Stamp: stamp}), func(k Key, v version) ([]replica.Row, error) {
				return v.stampHistory.buildAttemptRows(s, k, v)
			})
		}}}})
	return v.withHead(replica.Head{Stamp: stamp}).objectInfo(k), err
}

// asUnknownOutcome reports an unknown outcome for a commit that some replicas refused because it was too late
// or because the bucket's versioning is changing, since other replicas may have stored it.
func asUnknownOutcome(subject string, err error) error {
	var r *replica.Refusal
	_, changing := bucket.RequiredVersioning(err)
	if errors.As(err, &r) && (r.Code == replica.RefusedLate || changing) {
		return &quorum.Error{Op: "write", Subject: subject, Unknown: true,
			Causes: []quorum.ReplicaCause{{Node: "a replica", Err: r}}}
	}
	return err
}

// saveRows writes rows of a bucket to a write quorum in one batch, without a vote on their timestamp.
func (s *Store) saveRows(ctx context.Context, b bucket.BucketID, subject string, rows ...replica.Row) error {
	_, err := s.writeOne(ctx, table.Write{Subject: subject, PK: pkOf(b),
		Items: []table.WriteItem{{With: rows}}})
	return err
}

// saveSegment writes a block list segment ahead of the row that will reference its owner.
func (s *Store) saveSegment(ctx context.Context, ref block.Ref, segment int, c contentRow) error {
	row, err := s.rows.contents.EncodeRow(contentSortKey([]byte(ref.Key), ref.Owner, segment), c)
	if err != nil {
		return err
	}
	_, err = s.tables.WriteOne(ctx, table.Write{Subject: "block list of " + quoteKey(Key(ref.Key)),
		PK: pkOf(ref.Bucket), Began: c.Began, Items: []table.WriteItem{{With: []replica.Row{row}}}})
	return err
}
