package object

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/hlc"
	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// pruneContent removes the content rows of losing versions from a fetch result, so that read repair does not
// send them to replicas.
func (s *Store) pruneContent(f *table.FetchResult, rowTable replica.Table[model.ObjectRow]) {
	rows, versions, err := table.DecodeRows(f, rowTable)
	if err != nil || len(rows) != 1 {
		return
	}
	owners := map[block.Owner]bool{}
	if v := versions[0].Winner; v.Exists() {
		for _, o := range v.BlockOwners() {
			owners[o] = true
		}
	}
	table.PruneRows(f, s.rows.Contents, func(sort []byte) bool {
		owner, ok := model.OwnerOfSortKey(sort)
		return ok && owners[owner]
	})
}

// Object is a handle for reading one version of an object, returned by Store.Get. It is not safe for
// concurrent use, and the caller must close it.
type Object struct {
	s        *Store
	ctx      context.Context
	cancel   context.CancelFunc
	bucket   bucket.BucketID
	key      Key
	ssec     *ssec.Key // SSE-C key; nil for unencrypted content
	version  model.Version
	payload  []byte
	segments []cachedSegment
	prefetch *prefetchedBlock
	// lacksContent is set if the object cannot be opened; see GetOptions.IsUnwanted.
	lacksContent bool
	// blocksRead, if not nil, collects the hashes of the blocks that are delivered; see trackBlocks.
	blocksRead map[block.Hash]bool
}

// Info returns the object's metadata.
func (o *Object) Info() Info { return o.version.ObjectInfo(o.key) }

// Parts returns the object's parts in order, without ETags or modification times. A single-part object is
// reported as part 1.
func (o *Object) Parts() []PartInfo { return o.version.DescribeParts() }

// Head returns the metadata of an object, or of a specific version if version is not empty.
//
// Errors: ErrNoSuchKey, ErrBadKey, *DeleteMarkerError, *quorum.Error; for a version, also ErrBadVersion and
// ErrNoSuchVersion.
// Cost: 1 round trip.
func (s *Store) Head(ctx context.Context, b bucket.BucketID, k Key, version string) (Info, error) {
	v, f, err := s.readExistingVersion(ctx, b, k, version, model.FetchObjectArgs{})
	if err != nil {
		return Info{}, err
	}
	f.Close()
	return v.ObjectInfo(k), nil
}

// Get looks up an object for reading. The same round trip fetches the inline payload or block list needed for
// the first bytes that opts requests. If the first block is stored nearby, it is prefetched during the quorum
// read and used if the quorum confirms the version.
//
// Errors: as Head; ErrEncrypted, ErrNotEncrypted, ErrWrongKey.
func (s *Store) Get(ctx context.Context, b bucket.BucketID, k Key, opts GetOptions) (*Object, error) {
	if opts.IsUnwanted != nil && opts.Version == "" {
		o, err := s.getIfUnwanted(ctx, b, k, opts)
		if err != nil {
			return nil, err
		}
		if o != nil {
			return o, nil
		}
	}
	return s.get(ctx, b, k, opts, true)
}

// get implements Get. It prefetches the first block only if eager is set.
func (s *Store) get(ctx context.Context, b bucket.BucketID, k Key, opts GetOptions, eager bool) (*Object, error) {
	o := &Object{s: s, bucket: b, key: k, ssec: opts.SSEC}
	o.ctx, o.cancel = s.env.WithCancel(ctx)
	if eager && opts.Version == "" {
		o.prefetch = s.prefetchFirstBlock(o.ctx, b, k, opts)
	}

	v, f, err := s.readExistingVersion(ctx, b, k, opts.Version,
		model.FetchObjectArgs{
			WithContent: true,
			Offset:      opts.Offset,
			Part:        opts.Part,
		})
	if err != nil {
		o.Close()
		return nil, err
	}
	defer f.Close()

	o.version = v
	if err = o.version.DecryptChecksums(b, k, opts.SSEC); err == nil {
		err = o.awaitFirstContent(ctx, f, opts)
		o.reportIfLost(err)
	}
	if err == nil && v.Inline {
		o.payload, err = o.decryptBlock(model.BlockPosition{Owner: block.Owner(v.ID)}, o.payload)
	}
	if err != nil {
		o.Close()
		return nil, err
	}
	return o, nil
}

// DeleteMarkerError reports that a request found a delete marker. It wraps ErrDeleteMarker if the marker was
// requested by version ID, and ErrNoSuchKey otherwise.
type DeleteMarkerError struct {
	Key       Key
	Version   string
	Stamp     hlc.Stamp
	Requested bool // the request named the marker's version ID
	// ExplicitDate is the modification date that the writer specified, in Unix seconds, or 0.
	ExplicitDate int64
	DateRestored bool // as in Info
}

// Modified returns the marker's Last-Modified time in UTC.
func (m *DeleteMarkerError) Modified() time.Time { return model.ModifiedTime(m.ExplicitDate, m.Stamp) }

// Error implements error.
func (m *DeleteMarkerError) Error() string {
	return fmt.Sprintf("object %s: a delete marker", model.QuoteKey(m.Key))
}

// Unwrap returns ErrDeleteMarker or ErrNoSuchKey.
func (m *DeleteMarkerError) Unwrap() error {
	if m.Requested {
		return ErrDeleteMarker
	}
	return ErrNoSuchKey
}

// readExistingVersion reads an object row, or the row of the version called name, at a quorum, and fails unless it
// holds an existing object. The caller must close the fetch result.
func (s *Store) readExistingVersion(ctx context.Context, b bucket.BucketID, k Key, name string,
	args model.FetchObjectArgs) (model.Version, *table.FetchResult, error) {
	v, f, err := s.readRowState(ctx, b, k, name, args)
	if err == nil && mayBeInLastingProposal(name, v) {
		f.Close()
		if err = s.resolvePendingWrites(ctx, b, k); err == nil {
			v, f, err = s.readRowState(ctx, b, k, name, args)
		}
	}
	if err != nil {
		return model.Version{}, nil, err
	}

	// The object row may not reflect this version's change yet. Finish the change before revealing it, so
	// that a later read without a version ID cannot return the state before it.
	if v.Pending {
		err = s.reconcileForRead(ctx, b, k, v)
	}
	if err == nil && !v.Exists() {
		err = notFoundError(v, k, name)
	}
	if err != nil {
		f.Close()
		return model.Version{}, nil, err
	}
	return v, f, nil
}

// notFoundError returns the error for a request that found state v, a tombstone or delete marker, instead of
// an object. name is the requested version ID, if any.
func notFoundError(v model.Version, k Key, name string) error {
	switch {
	case v.IsListable():
		return &DeleteMarkerError{
			Key:          k,
			Version:      v.S3VersionID(),
			Stamp:        v.Stamp,
			Requested:    name != "",
			ExplicitDate: v.Modified,
			DateRestored: v.HasRestoredWriteDate(),
		}
	case name != "":
		return fmt.Errorf("version %.80q of object %s: %w", name, model.QuoteKey(k), ErrNoSuchVersion)
	}
	return fmt.Errorf("object %s: %w", model.QuoteKey(k), ErrNoSuchKey)
}

// readRowState reads an object or version row at a quorum and returns it in any state, including tombstones. It
// returns the zero version if there is no row.
func (s *Store) readRowState(ctx context.Context, b bucket.BucketID, k Key, name string,
	args model.FetchObjectArgs) (model.Version,
	*table.FetchResult, error) {
	if err := CheckKey(k); err != nil {
		return model.Version{}, nil, err
	}

	if name == NullVersion && s.options.Consistency == table.Monotonic {
		v, f, err := s.readUnversionedAsNull(ctx, b, k, args)
		if err != nil {
			return v, f, err
		}
		if f != nil {
			return v, f, nil
		}
	}

	query, err := model.RowQuery(b, k, name, args)
	if err != nil {
		return model.Version{}, nil, err
	}

	f, err := s.tables.FetchRow(ctx, query, "object "+model.QuoteKey(k), s.options)
	if err != nil {
		return model.Version{}, nil, err
	}

	// If read repair stored a synthesized null version, no later write in an unversioned bucket would remove it.
	if name == NullVersion {
		f.SkipReadRepair()
	}

	rowTable := s.rows.Objects
	if name != "" {
		rowTable = s.rows.Versions
	}

	row, _, err := table.DecodeRow(f, rowTable, query.Sort)
	if err != nil {
		f.Close()
		return model.Version{}, nil, err
	}
	return row.Winner, f, nil
}

// readUnversionedAsNull is the part of a monotonic read of the null version that concerns unversioned objects. Replicas
// answer for those with a row that they do not store, which must not be written back, so it reads the object row
// instead. It returns no fetch result if a quorum has a versioned write of the key, because all rows are then real.
func (s *Store) readUnversionedAsNull(ctx context.Context, b bucket.BucketID, k Key,
	args model.FetchObjectArgs) (model.Version, *table.FetchResult, error) {
	for repeated := false; ; repeated = true {
		v, f, err := s.readRowState(ctx, b, k, "", args)
		if err != nil {
			return v, nil, err
		}
		if v.State != 0 && v.Versioning == bucket.Unversioned {
			return v.AsNullVersion(), f, nil
		}
		f.Close()
		if v.State != 0 {
			return model.Version{}, nil, nil
		}

		// A null version without an object row is either a write that has just arrived, which the repetition finds, or
		// one that has lost its object row.
		v, f, err = s.WithOptions(f.ReadAfterWriteOptions()).readRowState(ctx, b, k, NullVersion, args)
		if err != nil {
			return v, f, err
		}
		if v.State == 0 || repeated {
			return v, f, nil
		}
		f.Close()
	}
}

// awaitFirstContent loads the first content row of the read from the replies. If no reply so far contains it,
// it waits for the remaining replicas.
func (o *Object) awaitFirstContent(ctx context.Context, f *table.FetchResult, opts GetOptions) error {
	for {
		found, err := o.loadFirstContent(f, opts)
		if err != nil {
			return err
		}
		if found {
			return nil
		}

		// A completion does not carry the block lists of the parts, so a replica or a Paxos proposal may have the row
		// while only another replica has the list. The first list is then fetched like the later ones. Nor does the
		// proposal of a large object carry its list.
		isLarge := model.BlockCount(o.version.Size, o.version.BlockSize) >= o.s.rows.SegmentBlocks
		mayBeLargeProposal := isLarge && o.version.Head().IsConditional()
		if o.version.Multipart || mayBeLargeProposal {
			return nil
		}
		if !f.AwaitReply(ctx) {
			if f.AllReplied() && o.isWinnerOf(f) {
				return fmt.Errorf("content of object %s: %w", model.QuoteKey(o.key), replica.ErrLost)
			}
			return newContentError(f, "content of object "+model.QuoteKey(o.key), errContentMissing)
		}
		o.s.env.Sometimes("winner's content came from a later reply", true)
	}
}

var errContentMissing = errors.New("the object row is present but its content is missing")

// loadFirstContent loads the first content row of the read from the replies received so far, and reports
// whether it was found.
func (o *Object) loadFirstContent(f *table.FetchResult, opts GetOptions) (bool, error) {
	v := o.version
	sort, needed := o.s.rows.FirstContentSortKey(v, []byte(o.key), opts.Offset, opts.Part)
	if !needed {
		return true, nil
	}

	content, ok, err := table.DecodeRow(f, o.s.rows.Contents, sort)
	if err != nil {
		return false, err
	}
	if !ok {
		return false, nil
	}
	if v.Inline {
		o.payload = content.Data
		return int64(len(content.Data)) == v.Size+v.CipherOverhead(), nil
	}

	at, _ := v.LocateOffset(v.StartOffset(opts.Offset, opts.Part))
	if _, ok := o.s.rows.HashInSegment(content.Hashes, at); !ok {
		return false, nil
	}
	o.cacheSegment(o.s.rows.SegmentAt(at), content.Hashes)
	return true, nil
}

// Close cancels outstanding fetches and releases the object's buffers.
func (o *Object) Close() {
	o.cancel()
	if o.prefetch != nil {
		o.prefetch.release()
		o.prefetch = nil
	}
}

// prefetchedBlock is the first block of a read, fetched speculatively based on this node's copy of the object
// row.
type prefetchedBlock struct {
	owner  block.Owner
	block  int // index in the owner's block list, which never changes
	future *pendingBlock
}

// prefetchFirstBlock starts to fetch the first block of a read based on the local object row. It returns nil
// unless the block, or one of its fragments, is stored in this zone.
func (s *Store) prefetchFirstBlock(ctx context.Context, b bucket.BucketID, k Key, opts GetOptions) *prefetchedBlock {
	var v model.Version
	var segment model.ContentRow
	err := s.tables.Store.ViewLocal(model.PartitionKeyOf(b), func(r *replica.Reader) error {
		row, _, err := s.rows.Objects.Get(r, []byte(k))
		v = row.Winner
		sort, ok := s.rows.FirstContentSortKey(v, []byte(k), opts.Offset, opts.Part)
		if ok && err == nil && !v.Inline {
			segment, _, err = s.rows.Contents.Get(r, sort)
		}
		return err
	})

	at, ok := v.LocateOffset(v.StartOffset(opts.Offset, opts.Part))
	if err != nil || !ok {
		return nil
	}

	h, ok := s.rows.HashInSegment(segment.Hashes, at)
	if !ok || !s.blocks.InLocalZone(h) {
		return nil
	}

	future := s.startBlockFetch(ctx, newBlockRead(b, &v, at, cmp.Or(opts.Length, v.Size)),
		func(context.Context) (block.Hash, error) { return h, nil })
	return &prefetchedBlock{owner: at.Owner, block: at.Block, future: future}
}

func (b *prefetchedBlock) release() { b.future.release() }

// VersionDeletedAt returns the time at which a version was permanently deleted. It returns the zero time if the
// version exists or is unknown, as it is once its tombstone has been collected.
//
// Errors: ErrBadVersion; *quorum.Error. Cost: 1 round trip.
func (s *Store) VersionDeletedAt(ctx context.Context, b bucket.BucketID, k Key, id string) (at time.Time, err error) {
	v, err := s.readMetadata(ctx, b, k, id)
	if err != nil {
		return at, err
	}
	if v.State == model.StateRemoved {
		at = v.Head().Stamp.Time()
	}
	return at, nil
}
