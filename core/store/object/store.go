package object

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"granary/core/cluster/feature"
	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/space"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Terms used in this file:
//
//   - To commit a version is to write the one batch of rows that makes it visible: the key's object row,
//     which holds its current version, and in a versioned bucket also a version row. Large content is stored
//     beforehand as blocks, whose hashes form its block lists.
//   - A plain write has no condition. Replicas vote on its timestamp, and it is repeated with a higher one if
//     they already have a newer write. A conditional write is instead proposed and decided with Paxos.
//   - A speculative commit is sent while the last blocks are still on their way. Replicas hold it back until
//     they know that these blocks are durable.

// Topology is the view of the cluster that the object store needs: replica placement and the compliance clock.
type Topology interface {
	View(layout.Prefix) (migration.View, error)
	SameZone(rt.NodeID) bool
	// RetentionTime reads the compliance clock. RetentionEnd predicts its value at a given date.
	RetentionTime() time.Duration
	RetentionEnd(time.Time) (time.Duration, error)
}

// Config holds the dependencies and settings of a Store. All fields are required unless they document a zero
// value.
type Config struct {
	Env      rt.Env
	Tables   *table.Tables
	Rows     *model.Tables
	Blocks   *block.Store
	Clock    *hlc.Clock
	Topology Topology
	Group    *rt.Group // the node's task group, which runs background work
	Jobs     *job.Registry
	Features feature.Gates
	// LookUpBucket returns a bucket's current settings without a round trip, or bucket.ErrNoSuchBucket.
	LookUpBucket func(ctx context.Context, name string) (bucket.Bucket, error)
	// BlockSize is the block size for new objects, in bytes, at most block.SizeMax. Zero means block.SizeMax.
	BlockSize int64
	// PartSizeMin is the minimum size in bytes of every part but the last. Zero means that of S3, PartSizeMin.
	PartSizeMin int64
	// Space refuses writes for which the replicas have no room, before they are sent.
	Space *space.Admission
	// IsBlockLost, if not nil, reports whether every member has searched all its disks for a block in vain.
	IsBlockLost func(context.Context, block.Hash) bool
	// OnSuspectedLoss, if not nil, is called when a read finds content on no node. It must not block.
	OnSuspectedLoss func(SuspectedLoss)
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
	config   Config
	env      rt.Env
	tables   *table.Tables
	rows     *model.Tables
	blocks   *block.Store
	clock    *hlc.Clock
	group    *rt.Group
	topology Topology

	copies       *limit.Semaphore
	wideDeletion *rt.Semaphore // held by the one request that deletes versions in wide waves
	retention    retentionClock
	releaseSlots *rt.Semaphore // one for each failed upload whose references are being released
	versions     *versionRepairJob
	space        *space.Admission

	blockSize   int64
	partSizeMin int64
	readMax     time.Duration // the longest time for which garbage collection spares the blocks of a read

	// alterVersionWrite is nil except in tests, where it leaves behind the lasting proposals of earlier versions.
	alterVersionWrite func(*table.ConditionalWrite)
}

// copiesMax is the number of copies that may stream content through a node concurrently. A copy holds read
// buffers while waiting for write buffers and vice versa, so the limit keeps copies from exhausting either
// pool.
const copiesMax = 8

// New returns a node's object store and registers its fetch handlers.
func New(c Config) *Store {
	s := &Store{sharedState: &sharedState{
		config:       c,
		env:          c.Env,
		tables:       c.Tables,
		rows:         c.Rows,
		blocks:       c.Blocks,
		clock:        c.Clock,
		group:        c.Group,
		topology:     c.Topology,
		space:        c.Space,
		copies:       limit.NewSemaphore(c.Env, copiesMax).WithReserve(1),
		retention:    retentionClock{clock: c.Clock, topology: c.Topology},
		releaseSlots: rt.NewSemaphore(c.Env, int64(c.Env.BatchLimit("object: failed uploads", failedUploadsMax))),
		blockSize:    cmp.Or(c.BlockSize, block.SizeMax),
		partSizeMin:  cmp.Or(c.PartSizeMin, PartSizeMin),
		readMax:      cmp.Or(c.Tables.GC().ReadMax, table.RequestMax),
	}}
	s.versions = newVersionRepairJob(s, c.Jobs)
	s.rows.ReadClocks = s.retention.readClocks
	s.wideDeletion = rt.NewSemaphore(c.Env, 1)

	server := model.NewQueryServer(c.Rows, c.Tables.Store)
	c.Tables.RegisterFetch(model.QueryObject, server.FetchObject)
	c.Tables.RegisterFetch(model.QueryVersion, server.FetchVersion)
	c.Tables.RegisterFetch(model.QueryNextVersion, server.FetchNextVersion)
	c.Tables.RegisterFetch(model.QuerySegment, table.RowFetcher(c.Rows.Contents))
	c.Tables.RegisterFetch(model.QueryUpload, table.RowFetcher(c.Rows.Uploads))
	c.Tables.RegisterFetch(model.QueryParts, server.FetchParts)

	c.Tables.RegisterPruner(model.QueryObject, func(f *table.FetchResult) { s.pruneContent(f, s.rows.Objects) })
	c.Tables.RegisterPruner(model.QueryVersion, func(f *table.FetchResult) { s.pruneContent(f, s.rows.Versions) })
	// Never read-repair a block list on its own: the row that references it may already be collected on that
	// replica.
	c.Tables.RegisterPruner(model.QuerySegment, func(f *table.FetchResult) {
		table.PruneRows(f, s.rows.Contents, func([]byte) bool { return false })
	})
	// A part attempt is fetched without its block list, and a completion takes a replica with the row to have both.
	c.Tables.RegisterPruner(model.QueryParts, func(f *table.FetchResult) {
		table.PruneRows(f, s.rows.Uploads, func(sort []byte) bool { return !isPartSortKey(sort) })
	})
	// A replica that names another version does not necessarily lack this one, and the rows are only projections.
	c.Tables.RegisterPruner(model.QueryNextVersion, func(f *table.FetchResult) {
		table.PruneRows(f, s.rows.Versions, func([]byte) bool { return false })
	})
	return s
}

// Start launches the background job that finishes interrupted version changes.
func (s *Store) Start() {
	s.versions.job.StartEvery(s.group, s.versions.nextInterval, s.versions.runPass)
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

// commitVersion writes a version and its accompanying rows in one batch. It is the final step of every object
// write.
func (s *Store) commitVersion(ctx context.Context, w objectWrite, v model.Version, with commitContent,
	speculative *table.SpeculativeCommit) (Info, error) {
	info, err := s.commitWithRows(ctx, w, v, with, speculative,
		func(model.Version) ([]replica.Row, error) { return nil, nil })
	return info, asUnknownOutcome("object "+model.QuoteKey(w.key), err)
}

// commitWithRows is like commitVersion, but adds the rows that extraRows derives from the timestamped
// version.
func (s *Store) commitWithRows(ctx context.Context, w objectWrite, v model.Version, with commitContent,
	speculative *table.SpeculativeCommit, extraRows func(model.Version) ([]replica.Row, error)) (info Info, err error) {
	v.Modified = s.chooseExplicitDate(w.Modified)
	v.Class, v.Cause = model.HeaderValue(v.Headers, HeaderClass), w.Cause
	v.Former, v.Original = w.former, w.original
	if err := s.refreshSettings(ctx, &w); err != nil {
		return Info{}, err
	}
	if v.Lock, err = s.retention.buildVersionLock(v.Lock, s.applyDefaultRetention(w)); err != nil {
		return Info{}, err
	}
	if v.StampHistory == nil {
		v.StampHistory = &model.AttemptStamps{}
	}

	conditional := w.Condition.IsSet()
	err = s.retryOnVersioningChange(ctx, w.bucket, w.versioning, conditional, func(as bucket.Versioning) (err error) {
		v.Versioning = as
		if v.Lock != (LockState{}) && v.Original == nil {
			v.Versioning = bucket.Versioned // a locked version needs a version row, or the next write would replace it
		}
		info, err = s.commitWithVersioning(ctx, w, v, with, speculative, extraRows)
		return err
	})
	return info, err
}

// commitWithVersioning makes one attempt to commit v under the versioning state in v.Versioning. with locates
// the content, and speculative is nil if all blocks are durable. extraRows returns further rows for the same
// batch.
func (s *Store) commitWithVersioning(ctx context.Context, w objectWrite, v model.Version, with commitContent,
	speculative *table.SpeculativeCommit, extraRows func(model.Version) ([]replica.Row, error)) (Info, error) {
	b := w.bucket
	k := w.key

	// A replica counts toward the quorum only if it has the block lists that the batch does not carry.
	// Otherwise the object could be acknowledged while too few replicas know which blocks it consists of.
	lists := s.requireBlockLists(b, k, v, with)

	// The rows contain the version's timestamp, so they are built again for each attempt. The object row
	// comes last, as writeIf requires.
	rows := func(stamped model.Version, state func(Key, model.Version) ([]replica.Row, error)) ([]replica.Row, error) {
		if stamped.EncryptedSums != nil {
			// Checksums in the clear would reveal something about encrypted content.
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
		written, err := s.writeIf(ctx, b, k, w.Condition, v, lists, func(v model.Version) ([]replica.Row, error) {
			stamped, err := rows(v, s.rows.BuildRows)
			return append(slices.Clone(with.rows), stamped...), err
		})

		// If the request is a retry, the version to report is the one that its earlier attempt wrote.
		v.ID = written.ID
		v.Stamp = written.Stamp
		v.Chain = written.Chain
		v.Versioning = written.Versioning
		return v.ObjectInfo(k), err
	}

	// The sort key of a version row contains its timestamp. A retry with a higher one must therefore also
	// retire the rows of the earlier attempts, which StampHistory remembers, or the write would be listed as
	// several versions.
	//
	// Began lets replicas refuse a request that has taken so long that garbage collection may have freed its
	// content.
	write := table.Write{
		Consistency:       s.options.Consistency,
		Space:             spaceNeedOf(v),
		IsRefusalOutdated: s.confirmVersioning(b, v.Versioning),
		Subject:           "object " + model.QuoteKey(k),
		PK:                model.PartitionKeyOf(b),
		Began:             cmp.Or(v.Began, w.uploadRead),
		Speculative:       speculative,
		Dependents:        lists,
		Replaceable:       v.Versioning == bucket.Unversioned,
		ReadsFirst:        v.KeepsEveryAttempt(),
		Items: []table.WriteItem{{
			With:   with.rows,
			Target: replica.RowID{Table: replica.Object, Sort: []byte(k)},
			Voted: func(stamp hlc.Stamp) ([]replica.Row, error) {
				stamped := v.WithHead(replica.Head{Stamp: stamp})
				return rows(stamped, func(k Key, v model.Version) ([]replica.Row, error) {
					return v.StampHistory.BuildAttemptRows(s.rows, k, v)
				})
			},
		}},
	}
	result := s.tables.Write(ctx, write)[0]
	written := v.WithHead(replica.Head{Stamp: result.Stamp})
	return written.ObjectInfo(k), s.finishPlainWrite(ctx, b, k, written, result)
}

func spaceNeedOf(v model.Version) replica.SpaceNeed {
	switch {
	case !v.Exists():
		return replica.NeedsNoSpace
	case v.Inline && v.Size > 0:
		return replica.NeedsContentSpace
	}
	return replica.NeedsRowSpace
}

// finishPlainWrite returns the outcome of the plain write of v, after any step that its result calls for.
func (s *Store) finishPlainWrite(ctx context.Context, b bucket.BucketID, k Key, v model.Version,
	r table.WriteResult) error {
	switch {
	case r.MustNotRepeat && bucket.IsVersioningRefusal(r.Err):
		s.env.Sometimes("a write that met a change of versioning could not start over", true)
		return failureAfterDecision("object "+model.QuoteKey(k), r.Err)
	case r.IsOvertaken:
		s.env.Sometimes("an overtaken version was checked", true)
		return failureAfterDecision("object "+model.QuoteKey(k), s.revealVersion(ctx, b, k, v))
	}
	return r.Err
}

// asUnknownOutcome reports an unknown outcome for a commit that some replicas refused because it was too late
// or because the bucket's versioning is changing, since other replicas may have stored it.
func asUnknownOutcome(subject string, err error) error {
	var r *replica.Refusal
	if errors.As(err, &r) && (r.Code == replica.RefusedLate || bucket.IsVersioningRefusal(err)) {
		return &quorum.Error{
			Op:      "write",
			Subject: subject,
			Unknown: true,
			Causes:  []quorum.ReplicaCause{{Node: "a replica", Err: r}},
		}
	}
	return err
}

// saveRows writes rows of a bucket to a write quorum in one batch, without a vote on their timestamp.
func (s *Store) saveRows(ctx context.Context, b bucket.BucketID, subject string, rows ...replica.Row) error {
	_, err := s.writeOne(ctx, table.Write{
		Subject: subject,
		PK:      model.PartitionKeyOf(b),
		Items:   []table.WriteItem{{With: rows}},
	})
	return err
}

// saveSegment writes a block list segment ahead of the row that will reference its owner.
func (s *Store) saveSegment(ctx context.Context, ref block.Ref, segment int, c model.ContentRow) error {
	row, err := s.rows.Contents.EncodeRow(model.ContentSortKey([]byte(ref.Key), ref.Owner, segment), c)
	if err != nil {
		return err
	}
	return s.tables.WriteDependents(ctx, "block list of "+model.QuoteKey(Key(ref.Key)),
		model.PartitionKeyOf(ref.Bucket), c.Began, []replica.Row{row})
}

// confirmVersioning returns the table.Write.IsRefusalOutdated of a write that assumes a versioning state. Reading that
// state at a quorum also repairs the replica that has missed it. A replica with the right state refuses only while it
// has a proposal from before versioning, which is then finished.
func (s *Store) confirmVersioning(b bucket.BucketID, assumed bucket.Versioning) func(context.Context,
	*replica.Refusal) bool {
	return func(ctx context.Context, refusal *replica.Refusal) bool {
		if !bucket.IsVersioningRefusal(refusal) {
			return false
		}
		current, err := s.rows.WriteLocks().ReadVersioning(ctx, s.tables, b)
		return err == nil && current == assumed && s.finishUnversionedProposals(ctx, b, assumed, current) == nil
	}
}

// retryOnVersioningChange calls write with the bucket's expected versioning state, and again if a replica refuses that
// state. Some replicas may have stored a plain write that others rejected, so the outcome of a failed retry is unknown.
// The rejection of a conditional write is final.
func (s *Store) retryOnVersioningChange(ctx context.Context, b bucket.BucketID, versioning bucket.Versioning,
	conditional bool, write func(bucket.Versioning) error) error {
	const triesMax = 4 // exceeded only while the replicas disagree
	for try := 1; ; try++ {
		err := write(versioning)
		refused := bucket.IsVersioningRefusal(err)
		if try > 1 && !conditional {
			err = quorum.WrapPartialFailure("object", err)
		}
		if !refused || try == triesMax {
			return err
		}

		// The replica may be the one that is out of date, after an outage or a restore. A write under its state would
		// spread from there, and could replace the null version of a bucket that has long had versioning.
		current, readErr := s.rows.WriteLocks().ReadVersioning(ctx, s.tables, b)
		if readErr != nil {
			return err
		}

		if !conditional && s.finishUnversionedProposals(ctx, b, versioning, current) != nil {
			return err
		}
		versioning = current
	}
}
