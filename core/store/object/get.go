package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/block/transfer"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Names of the fetch functions that replicas run for object reads.
const (
	fetchObject      = "object"
	fetchVersion     = "version"
	fetchSegment     = "block_list"
	fetchNextVersion = "next_version"
)

// fetchObjectArgs are the arguments of fetchObject.
type fetchObjectArgs struct {
	Key         []byte `cbor:"1,keyasint"`
	WithContent bool   `cbor:"2,keyasint,omitempty"` // also fetch the content row needed to read from Offset or Part
	Offset      int64  `cbor:"3,keyasint,omitempty"`
	Part        int    `cbor:"4,keyasint,omitempty"`
	Sort        []byte `cbor:"5,keyasint,omitempty"` // sort key of the version row; only for fetchVersion
}

// rowQuery builds the query for an object row, or for a version row if version is not empty.
//
// Errors: ErrBadVersion.
func rowQuery(b bucket.BucketID, k Key, version string, args fetchObjectArgs) (row replica.RowQuery, err error) {
	row = replica.RowQuery{Table: replica.Object, PK: pkOf(b), Sort: []byte(k)}
	row.Query.Name = fetchObject
	if version != "" {
		row.Table, row.Query.Name = replica.Version, fetchVersion
		if row.Sort, err = versionSortKey(k, version); err != nil {
			return row, err
		}
		args.Sort = row.Sort
	}
	args.Key = []byte(k)
	row.Query.Args, err = codec.Marshal(args)
	return row, err
}

// fetchObject runs at a replica. It returns an object row and, if requested, the content row at which the
// read starts.
func (s *Store) fetchObject(r *replica.Reader, raw []byte) ([]replica.Row, error) {
	var args fetchObjectArgs
	if err := codec.Unmarshal(raw, &args); err != nil {
		return nil, err
	}
	row, ok, err := s.rows.objects.GetRow(r, args.Key)
	if !ok || err != nil {
		return nil, err
	}
	if !args.WithContent {
		return []replica.Row{row}, nil
	}
	o, err := s.rows.objects.Decode(row.Value)
	if err != nil {
		return nil, err
	}
	return s.appendFirstContentRow(r, row, o.Winner, args)
}

// fetchVersion is like fetchObject for a version row. An object that predates versioning has no version row,
// so one is synthesized for it as the null version.
func (s *Store) fetchVersion(r *replica.Reader, raw []byte) ([]replica.Row, error) {
	var args fetchObjectArgs
	if err := codec.Unmarshal(raw, &args); err != nil {
		return nil, err
	}
	o, ok, err := s.rows.versions.Get(r, args.Sort)
	if null := append(escapeKey(Key(args.Key)), sortNull); err == nil && bytes.Equal(args.Sort, null) {
		var now objectRow
		now, _, err = s.rows.objects.Get(r, args.Key)
		if now.Winner.State != 0 && now.Winner.Versioning == bucket.Unversioned {
			o, ok = o.joinVersion(objectRow{Winner: now.Winner.asNullVersion()}), true
		}
	}
	if !ok || err != nil {
		return nil, err
	}
	row, err := s.rows.versions.EncodeRow(args.Sort, o)
	if err != nil || !args.WithContent {
		return []replica.Row{row}, err
	}
	return s.appendFirstContentRow(r, row, o.Winner, args)
}

// appendFirstContentRow returns row followed by the content row of version v at which the read starts.
func (s *Store) appendFirstContentRow(r *replica.Reader, row replica.Row, v version,
	args fetchObjectArgs) ([]replica.Row, error) {
	rows := []replica.Row{row}
	if sort, ok := v.firstContentSortKey(args.Key, GetOptions{Offset: args.Offset, Part: args.Part}); ok {
		withContent, err := appendRow(rows, s.rows.contents, r, sort)
		if !s.tables.IsBeyondRepair(err) { // a version must remain deletable without its content
			return withContent, err
		}
	}
	return rows, nil
}

// pruneContent removes the content rows of losing versions from a fetch result, so that read repair does not
// send them to replicas.
func (s *Store) pruneContent(f *table.FetchResult, rowTable replica.Table[objectRow]) {
	rows, versions, err := table.DecodeRows(f, rowTable)
	if err != nil || len(rows) != 1 {
		return
	}
	owners := map[block.Owner]bool{}
	if v := versions[0].Winner; v.exists() {
		for _, o := range v.blockOwners() {
			owners[o] = true
		}
	}
	table.PruneRows(f, s.rows.contents, func(sort []byte) bool {
		owner, ok := ownerOfSortKey(sort)
		return ok && owners[owner]
	})
}

func appendRow[T any](rows []replica.Row, t replica.Table[T], r *replica.Reader, sort []byte) ([]replica.Row, error) {
	row, ok, err := t.GetRow(r, sort)
	if ok {
		rows = append(rows, row)
	}
	return rows, err
}

// fetchSegment returns one segment of a block list; its argument is the row's sort key.
func (s *Store) fetchSegment(r *replica.Reader, sort []byte) ([]replica.Row, error) {
	return appendRow(nil, s.rows.contents, r, sort)
}

// blockPosition locates a byte of an object: the owner and block that contain it, and its offset within that
// block.
type blockPosition struct {
	owner     block.Owner
	block     int   // index in the owner's block list
	offset    int64 // byte offset within the block
	blockSize int64 // size of each of the owner's blocks except the last
	remaining int64 // bytes from this position to the end of the owner's content
	part      int   // part number of the owner
	ownerSize int64 // total bytes of the owner's content
}

// blockLen returns the plaintext length of the block that contains the position.
func (at blockPosition) blockLen() int64 { return min(at.blockSize, at.offset+at.remaining) }

// startOffset returns the offset of the first byte that o requests, or -1 if the requested part does not
// exist.
func (v version) startOffset(o GetOptions) int64 {
	if o.Part > 0 {
		off, _, err := v.partRange(o.Part)
		if err != nil {
			return -1
		}
		return off
	}
	if o.Offset < 0 {
		return max(0, v.Size+o.Offset)
	}
	return o.Offset
}

// locateOffset returns the block position of byte off; ok is false if off is out of range or the content is
// inline.
func (v version) locateOffset(off int64) (at blockPosition, ok bool) {
	if off < 0 || off >= v.Size || v.Inline {
		return at, false
	}
	for _, p := range v.partList() {
		if size := v.blockSize(p); off < p.Size && size > 0 {
			return blockPosition{owner: p.Owner, block: int(off / size), offset: off % size, blockSize: size,
				remaining: p.Size - off, part: p.Number, ownerSize: p.Size}, true
		}
		off -= p.Size
	}
	return at, false
}

// firstContentSortKey returns the sort key of the first content row that a read needs; ok is false if it needs
// none.
func (v version) firstContentSortKey(key []byte, o GetOptions) (sort []byte, ok bool) {
	if v.exists() && v.Inline {
		return contentSortKey(key, block.Owner(v.ID), 0), true
	}
	at, ok := v.locateOffset(v.startOffset(o))
	if !ok || !v.exists() {
		return nil, false
	}
	segment := at.segmentID()
	return contentSortKey(key, segment.owner, segment.number), true
}

func (v version) partRange(n int) (off, length int64, err error) {
	for i, p := range v.partList() {
		if i+1 == n && !v.Multipart || p.Number == n && v.Multipart {
			return off, p.Size, nil
		}
		off += p.Size
	}
	return 0, 0, fmt.Errorf("part %d: %w", n, ErrInvalidPart)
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
	version  version
	payload  []byte
	segments []cachedSegment
	prefetch *prefetchedBlock
	// nearestLists makes block lists come from the nearest replica if it has them. A copy sets it, because it
	// has no content to transfer while it waits for the list of each part.
	nearestLists bool
}

// Info returns the object's metadata.
func (o *Object) Info() Info { return o.version.objectInfo(o.key) }

// Parts returns the object's parts in order, without ETags or modification times. A single-part object is
// reported as part 1.
func (o *Object) Parts() []PartInfo { return o.version.describeParts() }

// Head returns the metadata of an object, or of a specific version if version is not empty.
//
// Errors: ErrNoSuchKey, ErrBadKey, *DeleteMarkerError, *quorum.Error; for a version, also ErrBadVersion and
// ErrNoSuchVersion.
// Cost: 1 round trip.
func (s *Store) Head(ctx context.Context, b bucket.BucketID, k Key, version string) (Info, error) {
	v, f, err := s.readExistingVersion(ctx, b, k, version, fetchObjectArgs{})
	if err != nil {
		return Info{}, err
	}
	f.Close()
	return v.objectInfo(k), nil
}

// Get looks up an object for reading. The same round trip fetches the inline payload or block list needed for
// the first bytes that opts requests. If the first block is stored nearby, it is prefetched during the quorum
// read and used if the quorum confirms the version.
//
// Errors: as Head; ErrEncrypted, ErrNotEncrypted, ErrWrongKey.
func (s *Store) Get(ctx context.Context, b bucket.BucketID, k Key, opts GetOptions) (*Object, error) {
	return s.get(ctx, b, k, opts, true)
}

// get implements Get. It prefetches the first block only if eager is set.
func (s *Store) get(ctx context.Context, b bucket.BucketID, k Key, opts GetOptions, eager bool) (*Object, error) {
	o := &Object{s: s, bucket: b, key: k, ssec: opts.SSEC}
	o.ctx, o.cancel = s.env.WithCancel(ctx)
	if eager && opts.Version == "" {
		o.prefetch = s.prefetchFirstBlock(o.ctx, b, k, opts)
	}
	v, f, err := s.readExistingVersion(ctx, b, k, opts.Version, fetchObjectArgs{WithContent: true, Offset: opts.Offset,
		Part: opts.Part})
	if err != nil {
		o.Close()
		return nil, err
	}
	defer f.Close()
	o.version = v
	if err = o.version.decryptChecksums(b, k, opts.SSEC); err == nil {
		err = o.awaitFirstContent(ctx, f, opts)
	}
	if err == nil && v.Inline {
		o.payload, err = o.decryptBlock(blockPosition{owner: block.Owner(v.ID)}, o.payload)
	}
	if err != nil {
		o.Close()
		return nil, err
	}
	return o, nil
}

// ErrDeleteMarker means that the requested version is a delete marker.
var ErrDeleteMarker = errors.New("the version is a delete marker")

// DeleteMarkerError reports that a request found a delete marker. It wraps ErrDeleteMarker if the marker was
// requested by version ID, and ErrNoSuchKey otherwise.
type DeleteMarkerError struct {
	Key       Key
	Version   string
	Stamp     hlc.Stamp
	Requested bool // the request named the marker's version ID
	// ExplicitDate is the modification date that the writer specified, in Unix seconds, or 0.
	ExplicitDate int64
}

// Modified returns the marker's Last-Modified time in UTC.
func (m *DeleteMarkerError) Modified() time.Time { return modifiedTime(m.ExplicitDate, m.Stamp) }

// Error implements error.
func (m *DeleteMarkerError) Error() string {
	return fmt.Sprintf("object %s: a delete marker", quoteKey(m.Key))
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
	args fetchObjectArgs) (version, *table.FetchResult, error) {
	v, f, err := s.readRowState(ctx, b, k, name, args)
	if err == nil && v.State == 0 && isConditionalVersionID(name) {
		// The version may be acknowledged and yet exist only in a proposal for the object row.
		f.Close()
		if err = s.resolvePendingWrites(ctx, b, k); err == nil {
			v, f, err = s.readRowState(ctx, b, k, name, args)
		}
	}
	if err != nil {
		return version{}, nil, err
	}

	// The object row may not reflect this version's change yet. Finish the change before revealing it, so
	// that a later read without a version ID cannot return the state before it.
	if v.Pending {
		err = s.reconcileForRead(ctx, b, k, v)
	}
	if err == nil && !v.exists() {
		err = v.notFoundError(k, name)
	}
	if err != nil {
		f.Close()
		return version{}, nil, err
	}
	return v, f, nil
}

// notFoundError returns the error for a request that found state v, a tombstone or delete marker, instead of
// an object. name is the requested version ID, if any.
func (v version) notFoundError(k Key, name string) error {
	switch {
	case v.isListable():
		return &DeleteMarkerError{Key: k, Version: v.s3VersionID(), Stamp: v.Stamp, Requested: name != "",
			ExplicitDate: v.Modified}
	case name != "":
		return fmt.Errorf("version %.80q of object %s: %w", name, quoteKey(k), ErrNoSuchVersion)
	}
	return fmt.Errorf("object %s: %w", quoteKey(k), ErrNoSuchKey)
}

// readRowState reads an object or version row at a quorum and returns it in any state, including tombstones. It
// returns the zero version if there is no row.
func (s *Store) readRowState(ctx context.Context, b bucket.BucketID, k Key, name string, args fetchObjectArgs) (version,
	*table.FetchResult, error) {
	if err := CheckKey(k); err != nil {
		return version{}, nil, err
	}
	// A monotonic read may have to write the row back to more replicas, and a row is never sent without its
	// content.
	args.WithContent = args.WithContent || s.options.Consistency == table.Monotonic
	query, err := rowQuery(b, k, name, args)
	if err != nil {
		return version{}, nil, err
	}
	f, err := s.tables.FetchRow(ctx, query, "object "+quoteKey(k), s.options)
	if err != nil {
		return version{}, nil, err
	}
	rowTable := s.rows.objects
	if name != "" {
		rowTable = s.rows.versions
	}
	row, _, err := table.DecodeRow(f, rowTable, query.Sort)
	if err != nil {
		f.Close()
		return version{}, nil, err
	}
	return row.Winner, f, nil
}

// awaitFirstContent loads the first content row of the read from the replies. If no reply so far contains it,
// it waits for the remaining replicas.
func (o *Object) awaitFirstContent(ctx context.Context, f *table.FetchResult, opts GetOptions) error {
	for {
		found, err := o.loadFirstContent(f, opts)
		if found || err != nil {
			return err
		}
		if !f.AwaitReply(ctx) {
			if f.AllReplied() && o.isWinnerOf(f, opts) {
				return fmt.Errorf("content of object %s: %w", quoteKey(o.key), replica.ErrLost)
			}
			return &quorum.Error{Op: "read", Subject: "content of object " + quoteKey(o.key), Need: 1, Got: 0,
				Of:     f.ReplicaCount(),
				Causes: []quorum.ReplicaCause{{Node: "every replica that responded", Err: errContentMissing}}}
		}
		o.s.env.Sometimes("winner's content came from a later reply", true)
	}
}

var errContentMissing = errors.New("the object row is present but its content is missing")

// loadFirstContent loads the first content row of the read from the replies received so far, and reports
// whether it was found.
func (o *Object) loadFirstContent(f *table.FetchResult, opts GetOptions) (bool, error) {
	v := o.version
	sort, needed := v.firstContentSortKey([]byte(o.key), opts)
	if !needed {
		return true, nil
	}
	content, ok, err := table.DecodeRow(f, o.s.rows.contents, sort)
	if !ok || err != nil {
		return false, err
	}
	if v.Inline {
		o.payload = content.Data
		return int64(len(content.Data)) == v.Size+v.cipherOverhead(), nil
	}
	at, _ := v.locateOffset(v.startOffset(opts))
	if _, ok := hashInSegment(content.Hashes, at); !ok {
		return false, nil
	}
	o.cacheSegment(at.segmentID(), content.Hashes)
	return true, nil
}

// Close cancels outstanding fetches and releases the object's buffers.
func (o *Object) Close() {
	o.cancel()
	if o.prefetch != nil {
		o.prefetch.release(o.s)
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
	var v version
	var segment contentRow
	err := s.tables.ViewLocal(pkOf(b), func(r *replica.Reader) error {
		row, _, err := s.rows.objects.Get(r, []byte(k))
		v = row.Winner
		if sort, ok := v.firstContentSortKey([]byte(k), opts); ok && err == nil && !v.Inline {
			segment, _, err = s.rows.contents.Get(r, sort)
		}
		return err
	})
	at, ok := v.locateOffset(v.startOffset(opts))
	if err != nil || !ok {
		return nil
	}
	h, ok := hashInSegment(segment.Hashes, at)
	if !ok || !s.blocks.InLocalZone(h) {
		return nil
	}
	read := transfer.ReadOptions{Coded: v.Coded, Partial: opts.Ranged}
	future := s.startBlockFetch(ctx, at.blockLen()+v.cipherOverhead(), read,
		func(context.Context) (block.Hash, error) { return h, nil })
	return &prefetchedBlock{owner: at.owner, block: at.block, future: future}
}

func (g *prefetchedBlock) release(s *Store) { g.future.release(s) }

func quoteKey(k Key) string { return fmt.Sprintf("%q", string(k)) }
