package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// What a read asks of the replicas.
const (
	fetchObject  = "object"
	fetchVersion = "version"
	fetchSegment = "block list"
)

// objectArgs are the arguments of fetchObject.
type objectArgs struct {
	Key    []byte `cbor:"1,keyasint"`
	Data   bool   `cbor:"2,keyasint,omitempty"` // content will be read, from Offset or of Part
	Offset int64  `cbor:"3,keyasint,omitempty"`
	Part   int    `cbor:"4,keyasint,omitempty"`
	Sort   []byte `cbor:"5,keyasint,omitempty"` // of the version, for fetchVersion
}

// rowOf names the row of an object, or that of one of its versions, and the read of it.
//
// Errors: ErrBadVersion.
func rowOf(b bucket.BucketID, k Key, version string, args objectArgs) (row replica.RowQuery, err error) {
	row = replica.RowQuery{Table: replica.Object, PK: pkOf(b), Sort: []byte(k)}
	row.Query.Name = fetchObject
	if version != "" {
		row.Table, row.Query.Name = replica.Version, fetchVersion
		if row.Sort, err = versionSort(k, version); err != nil {
			return row, err
		}
		args.Sort = row.Sort
	}
	args.Key = []byte(k)
	row.Query.Args, err = codec.Marshal(args)
	return row, err
}

// fetchObject returns an object's row and, if its content is wanted, the content row that it
// begins in.
func (s *Store) fetchObject(r *replica.Reader, raw []byte) ([]replica.Row, error) {
	var args objectArgs
	if err := codec.Unmarshal(raw, &args); err != nil {
		return nil, err
	}
	row, ok, err := s.rows.objects.GetRow(r, args.Key)
	if !ok || err != nil {
		return nil, err
	}
	if !args.Data {
		return []replica.Row{row}, nil
	}
	o, err := s.rows.objects.Decode(row.Value)
	if err != nil {
		return nil, err
	}
	return s.withContent(r, row, o.Winner, args)
}

// fetchVersion is fetchObject for a version. An object that was written before there were versions is the
// null version, and has no row as such.
func (s *Store) fetchVersion(r *replica.Reader, raw []byte) ([]replica.Row, error) {
	var args objectArgs
	if err := codec.Unmarshal(raw, &args); err != nil {
		return nil, err
	}
	o, ok, err := s.rows.versions.Get(r, args.Sort)
	if null := append(escapeKey(Key(args.Key)), sortNull); err == nil && bytes.Equal(args.Sort, null) {
		var now objectRow
		now, _, err = s.rows.objects.Get(r, args.Key)
		if now.Winner.State != 0 && now.Winner.Kept == bucket.Unversioned {
			o, ok = o.joinVersion(objectRow{Winner: now.Winner.nullVersion()}), true
		}
	}
	if !ok || err != nil {
		return nil, err
	}
	row, err := s.rows.versions.Row(args.Sort, o)
	if err != nil || !args.Data {
		return []replica.Row{row}, err
	}
	return s.withContent(r, row, o.Winner, args)
}

// withContent returns a row, and the content row of its version that a read begins with.
func (s *Store) withContent(r *replica.Reader, row replica.Row, v version, args objectArgs) ([]replica.Row, error) {
	rows := []replica.Row{row}
	if sort, ok := v.contentAt(args.Key, GetOptions{Offset: args.Offset, Part: args.Part}); ok {
		return appendRow(rows, s.rows.contents, r, sort)
	}
	return rows, nil
}

// pruneContent keeps the content of versions that lost from being sent to replicas.
func (s *Store) pruneContent(f *table.Fetched, of *replica.Table[objectRow]) {
	rows, versions, err := table.JoinedAll(f, of)
	if err != nil || len(rows) != 1 {
		return
	}
	owners := map[block.Owner]bool{}
	if v := versions[0].Winner; v.exists() {
		for _, o := range v.owners() {
			owners[o] = true
		}
	}
	table.Prune(f, s.rows.contents, func(sort []byte) bool {
		owner, ok := ownerOf(sort)
		return ok && owners[owner]
	})
}

func appendRow[T any](rows []replica.Row, t *replica.Table[T], r *replica.Reader, sort []byte) ([]replica.Row,
	error) {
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

// place is a byte of an object's content: where its block is listed, and where it lies in the block.
type place struct {
	owner  block.Owner
	block  int   // among the owner's
	within int64 // byte of the block
	size   int64 // of the block, unless it is the owner's last
	left   int64 // bytes of the owner's content from here on
	part   int   // the number of the owner's part
	total  int64 // bytes of the owner's content
}

// bytes is the size of the block at a place.
func (at place) bytes() int64 { return min(at.size, at.within+at.left) }

// begin returns the first byte that o asks for, -1 for an offset outside the object.
func (v version) begin(o GetOptions) int64 {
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

// locate finds a byte of the content; ok is false outside of it, and for inline content.
func (v version) locate(off int64) (at place, ok bool) {
	if off < 0 || off >= v.Size || v.Inline {
		return at, false
	}
	for _, p := range v.parts() {
		if size := v.blockSize(p); off < p.Size && size > 0 {
			return place{owner: p.Owner, block: int(off / size), within: off % size, size: size,
				left: p.Size - off, part: p.Number, total: p.Size}, true
		}
		off -= p.Size
	}
	return at, false
}

// contentAt is the sort key of the content row that a read begins with; ok is false if it needs none.
func (v version) contentAt(key []byte, o GetOptions) (sort []byte, ok bool) {
	if v.exists() && v.Inline {
		return contentSort(key, block.Owner(v.ID), 0), true
	}
	at, ok := v.locate(v.begin(o))
	if !ok || !v.exists() {
		return nil, false
	}
	segment := at.segment()
	return contentSort(key, segment.owner, segment.number), true
}

func (v version) partRange(n int) (off, length int64, err error) {
	for i, p := range v.parts() {
		if i+1 == n && !v.Multipart || p.Number == n && v.Multipart {
			return off, p.Size, nil
		}
		off += p.Size
	}
	return 0, 0, fmt.Errorf("part %d: %w", n, ErrInvalidPart)
}

// Object is an object found for reading. It belongs to one task, which closes it.
type Object struct {
	s       *Store
	ctx     context.Context
	cancel  context.CancelFunc
	bucket  bucket.BucketID
	key     Key
	ssec    *ssec.Key // of encrypted content
	version version
	payload []byte
	known   []knownSegment
	guess   *guess
}

// Info describes the object.
func (o *Object) Info() Info { return o.version.info(o.key) }

// Parts describes the parts of the object in order, without ETags and times. A plain object is its part 1.
func (o *Object) Parts() []PartInfo { return o.version.describeParts() }

// Head describes an object, or a version of it if version is not empty: 1 round.
//
// Errors: ErrNoSuchKey, ErrBadKey, *DeleteMarker, *quorum.Error; for a version ErrBadVersion and
// ErrNoSuchVersion.
func (s *Store) Head(ctx context.Context, b bucket.BucketID, k Key, version string) (Info, error) {
	v, f, err := s.find(ctx, b, k, version, objectArgs{})
	if err != nil {
		return Info{}, err
	}
	f.Close()
	return v.info(k), nil
}

// Get finds an object for reading, together with what the first bytes asked for by opts need: 1 round. The
// first block is fetched while the replicas are being asked, if it is near, and is used if they agree on it.
//
// Errors: as Head; ErrEncrypted, ErrNotEncrypted, ErrWrongKey.
func (s *Store) Get(ctx context.Context, b bucket.BucketID, k Key, opts GetOptions) (*Object, error) {
	return s.get(ctx, b, k, opts, true)
}

// get is Get that fetches no block ahead of the answers unless eager.
func (s *Store) get(ctx context.Context, b bucket.BucketID, k Key, opts GetOptions, eager bool) (*Object,
	error) {
	o := &Object{s: s, bucket: b, key: k, ssec: opts.SSEC}
	o.ctx, o.cancel = s.env.WithCancel(ctx)
	if eager && opts.Version == "" {
		o.guess = s.speculate(o.ctx, b, k, opts)
	}
	v, f, err := s.find(ctx, b, k, opts.Version, objectArgs{Data: true, Offset: opts.Offset,
		Part: opts.Part})
	if err != nil {
		o.Close()
		return nil, err
	}
	defer f.Close()
	o.version = v
	if err = o.version.unlock(b, k, opts.SSEC); err == nil {
		err = o.take(ctx, f, opts)
	}
	if err == nil && v.Inline {
		o.payload, err = o.decrypt(place{owner: block.Owner(v.ID)}, o.payload)
	}
	if err != nil {
		o.Close()
		return nil, err
	}
	return o, nil
}

// ErrDeleteMarker means that a version that was asked for is a delete marker.
var ErrDeleteMarker = errors.New("the version is a delete marker")

// DeleteMarker is the error for an object that has been deleted, but whose versions were kept. Its kind is
// ErrDeleteMarker if the marker itself was asked for, else ErrNoSuchKey.
type DeleteMarker struct {
	Key     Key
	Version string
	Stamp   hlc.Stamp
	Asked   bool // by its version
}

// Error implements error.
func (m *DeleteMarker) Error() string { return fmt.Sprintf("object %s: a delete marker", quote(m.Key)) }

// Unwrap returns the kind.
func (m *DeleteMarker) Unwrap() error {
	if m.Asked {
		return ErrDeleteMarker
	}
	return ErrNoSuchKey
}

// find reads an object's row, or that of a version, at a quorum. The caller closes what was fetched.
func (s *Store) find(ctx context.Context, b bucket.BucketID, k Key, name string, args objectArgs) (version,
	*table.Fetched, error) {
	v, f, err := s.state(ctx, b, k, name, args)
	if err == nil && v.State == 0 && conditionalName(name) {
		f.Close()
		if err = s.finishCreation(ctx, b, k); err == nil {
			v, f, err = s.state(ctx, b, k, name, args)
		}
	}
	if err != nil {
		return version{}, nil, err
	}
	if v.Pending {
		err = s.reconcileForRead(ctx, b, k, v)
	}
	if err == nil && !v.exists() {
		err = v.missing(k, name)
	}
	if err != nil {
		f.Close()
		return version{}, nil, err
	}
	return v, f, nil
}

// missing is the error of a request for an object, or for the version of a name, that is in state v.
func (v version) missing(k Key, name string) error {
	switch {
	case v.kept():
		return &DeleteMarker{Key: k, Version: v.name(), Stamp: v.Stamp, Asked: name != ""}
	case name != "":
		return fmt.Errorf("version %.80q of object %s: %w", name, quote(k), ErrNoSuchVersion)
	}
	return fmt.Errorf("object %s: %w", quote(k), ErrNoSuchKey)
}

// state is find for a version in any state. It returns the zero version if there is no row.
func (s *Store) state(ctx context.Context, b bucket.BucketID, k Key, name string, args objectArgs) (version,
	*table.Fetched, error) {
	if err := CheckKey(k); err != nil {
		return version{}, nil, err
	}
	// A monotonic read may have to bring the object to more replicas, and no row goes without its content.
	args.Data = args.Data || table.ConsistencyOf(ctx) == table.Monotonic
	query, err := rowOf(b, k, name, args)
	if err != nil {
		return version{}, nil, err
	}
	f, err := s.tables.FetchRow(ctx, query, "object "+quote(k))
	if err != nil {
		return version{}, nil, err
	}
	of := s.rows.objects
	if name != "" {
		of = s.rows.versions
	}
	row, _, err := table.Joined(f, of, query.Sort)
	if err != nil {
		f.Close()
		return version{}, nil, err
	}
	return row.Winner, f, nil
}

// take gets from the replies what the first bytes need; while no replica that replied has it, it waits for
// the others.
func (o *Object) take(ctx context.Context, f *table.Fetched, opts GetOptions) error {
	for {
		found, err := o.has(f, opts)
		if found || err != nil {
			return err
		}
		if !f.More(ctx) {
			return &quorum.Error{Op: "read", Subject: "content of object " + quote(o.key), Need: 1, Got: 0,
				Of:     f.Asked(),
				Causes: []quorum.Cause{{Node: "every replica that answered", Err: errMissing}}}
		}
		o.s.env.Sometimes("winner's content came from a later reply", true)
	}
}

var errMissing = errors.New("has the object's row but not its content")

// has looks for what the first bytes need in the replies so far.
func (o *Object) has(f *table.Fetched, opts GetOptions) (bool, error) {
	v := o.version
	sort, needed := v.contentAt([]byte(o.key), opts)
	if !needed {
		return true, nil
	}
	content, ok, err := table.Joined(f, o.s.rows.contents, sort)
	if !ok || err != nil {
		return false, err
	}
	if v.Inline {
		o.payload = content.Data
		return int64(len(content.Data)) == v.Size+v.overhead(), nil
	}
	at, _ := v.locate(v.begin(opts))
	if _, ok := hashIn(content.Hashes, at); !ok {
		return false, nil
	}
	o.learn(at.segment(), content.Hashes)
	return true, nil
}

// Close gives back what the object holds.
func (o *Object) Close() {
	o.cancel()
	if o.guess != nil {
		o.guess.drop(o.s)
		o.guess = nil
	}
}

// guess is the first block that a read will want, going by this node's own row.
type guess struct {
	owner  block.Owner
	block  int // among the owner's; an owner never has other blocks
	future *pendingBlock
}

// speculate starts to fetch the first block of a read on the word of the local row, if it costs no round
// trip.
func (s *Store) speculate(ctx context.Context, b bucket.BucketID, k Key, opts GetOptions) *guess {
	var v version
	var segment contentRow
	err := s.tables.Local(pkOf(b), func(r *replica.Reader) error {
		row, _, err := s.rows.objects.Get(r, []byte(k))
		v = row.Winner
		if sort, ok := v.contentAt([]byte(k), opts); ok && err == nil && !v.Inline {
			segment, _, err = s.rows.contents.Get(r, sort)
		}
		return err
	})
	at, ok := v.locate(v.begin(opts))
	if err != nil || !ok {
		return nil
	}
	h, ok := hashIn(segment.Hashes, at)
	if !ok || !s.blocks.Near(h) {
		return nil
	}
	return &guess{owner: at.owner, block: at.block, future: s.startBlock(ctx, at.bytes()+v.overhead(),
		func(context.Context) (block.Hash, error) { return h, nil })}
}

func (g *guess) drop(s *Store) { g.future.drop(s) }

func quote(k Key) string { return fmt.Sprintf("%q", string(k)) }
