package inspect

import (
	"bytes"
	"cmp"
	"errors"
	"time"

	"github.com/zeebo/blake3"

	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// Inspector reads this node's copy of the object tables. It is safe for concurrent use.
type Inspector struct {
	store *replica.Store
	rows  *model.Tables
}

// New returns an Inspector for the rows in store.
func New(store *replica.Store, rows *model.Tables) *Inspector {
	return &Inspector{store: store, rows: rows}
}

// Request asks a replica for its copy of a listed version and a range of that version's block hashes.
type Request struct {
	Key      model.Key       `cbor:"1,keyasint"`
	Version  string          `cbor:"2,keyasint"` // as in VersionEntry
	ID       model.VersionID `cbor:"3,keyasint"`
	Modified int64           `cbor:"4,keyasint"` // ms since the Unix epoch
	// From is the index of the first requested block, counted across all parts. Max is the number of blocks
	// requested.
	From int `cbor:"5,keyasint,omitempty"`
	Max  int `cbor:"6,keyasint,omitempty"`
	// Latest is set if this is the current version, in which case the replica must also have the object row.
	Latest bool `cbor:"7,keyasint,omitempty"`
}

// Result describes a replica's copy of a version. Healthy replicas return identical results.
type Result struct {
	Blocks int          `cbor:"1,keyasint,omitempty"` // number of blocks in the whole version
	Hashes []block.Hash `cbor:"2,keyasint,omitempty"` // hashes of the requested blocks
	Inline block.Hash   `cbor:"3,keyasint,omitzero"`  // hash of the inline payload
	Bytes  int64        `cbor:"4,keyasint,omitempty"` // content bytes covered by Hashes or Inline
}

// ErrReplaced means that a version was replaced or deleted since it was listed.
var ErrReplaced = errors.New("the version was replaced or deleted")

// InspectVersion reads this node's rows for one version, without contacting other replicas. Corrupt rows are queued
// for repair.
//
// Errors: ErrNoSuchVersion if a row is missing; ErrReplaced; ErrBadVersion; the read error of a corrupt row.
func (in *Inspector) InspectVersion(b bucket.BucketID, q Request) (out Result, err error) {
	query, err := model.RowQuery(b, q.Key, q.Version, model.FetchObjectArgs{})
	if err != nil {
		return out, err
	}
	older := func(v model.Version) bool { return v.Head().Stamp.Time().Before(time.UnixMilli(q.Modified).UTC()) }

	err = in.store.ViewLocal(query.PK, func(r *replica.Reader) error {
		now, _, err := in.rows.Objects.Get(r, []byte(q.Key))
		if err != nil {
			return err
		}
		rows, err := model.NewQueryServer(in.rows, in.store).FetchVersion(r, query.RowOnlyArgs)
		if err != nil || len(rows) == 0 {
			return cmp.Or(err, model.ErrNoSuchVersion)
		}
		row, err := in.rows.Versions.Decode(rows[0].Value)
		switch v := row.Winner; {
		case err != nil:
			return err
		case v.ID == q.ID && v.Exists():
			if q.Latest && now.Winner.ID != q.ID && older(now.Winner) {
				return model.ErrNoSuchVersion
			}
			out, err = in.inspectContent(r, v, q)
			return err
		case older(v):
			return model.ErrNoSuchVersion
		}
		return ErrReplaced
	})
	return out, err
}

// MayHaveLostNullVersion reports whether this node's rows suggest that a key's null version has displaced a later
// write; see model.Tables.MayHaveLostNullVersion. It returns false if they are unreadable.
func (in *Inspector) MayHaveLostNullVersion(b bucket.BucketID, k model.Key) (suspect bool) {
	_ = in.store.ViewLocal(model.PartitionKeyOf(b), func(r *replica.Reader) (err error) {
		suspect, err = in.rows.MayHaveLostNullVersion(r, k)
		return err
	})
	return suspect
}

func (in *Inspector) inspectContent(r *replica.Reader, v model.Version, q Request) (out Result, err error) {
	if v.Inline {
		c, _, err := in.rows.Contents.Get(r, model.ContentSortKey([]byte(q.Key), block.Owner(v.ID), 0))
		if err != nil || int64(len(c.Data)) != v.Size+v.CipherOverhead() {
			return out, cmp.Or(err, model.ErrNoSuchVersion)
		}
		return Result{Inline: blake3.Sum256(c.Data), Bytes: v.Size}, nil
	}

	for _, p := range v.PartList() {
		size := v.BlockSizeOf(p)
		blocks := model.BlockCount(p.Size, size)
		var segment model.ContentRow
		for i := max(0, q.From-out.Blocks); i < blocks && len(out.Hashes) < q.Max; i++ {
			if segment.Hashes == nil || i%in.rows.SegmentBlocks == 0 {
				segment, _, err = in.rows.Contents.Get(r,
					model.ContentSortKey([]byte(q.Key), p.Owner, i/in.rows.SegmentBlocks))
			}
			h, ok := in.rows.HashInSegment(segment.Hashes, model.BlockPosition{Block: i})
			if err != nil || !ok {
				return Result{}, cmp.Or(err, model.ErrNoSuchVersion)
			}
			out.Hashes, out.Bytes = append(out.Hashes, h), out.Bytes+min(size, p.Size-int64(i)*size)
		}
		out.Blocks += blocks
	}
	return out, nil
}

// KeyAtRank returns the key at position rank, modulo the object count, among this node's objects in a bucket. It
// returns an empty key if there are no objects. The position is approximate while the bucket is being
// modified.
//
// Cost: a binary search, with one Merkle tree count for each bit needed to distinguish the key.
func (in *Inspector) KeyAtRank(b bucket.BucketID, rank uint64) (key model.Key, err error) {
	countBefore := func(end []byte) (n uint64) {
		err = cmp.Or(err, in.store.ViewLocal(model.PartitionKeyOf(b), func(r *replica.Reader) error {
			n = uint64(in.store.LocalUsage(r, replica.Object, nil, end).Count)
			return nil
		}))
		return n
	}
	rank %= max(1, countBefore(nil))
	// Invariant: at most rank objects sort before start, ignoring its trailing zeros.
	start := make([]byte, model.KeyMax)
	for bit, found := 0, rank == 0; bit < 8*model.KeyMax && !found && err == nil; bit++ {
		start[bit/8] ^= 0x80 >> (bit % 8)
		n := countBefore(start[:bit/8+1])
		found = n == rank
		if n > rank {
			start[bit/8] ^= 0x80 >> (bit % 8)
		}
	}
	if err != nil {
		return "", err
	}

	err = in.store.ViewLocal(model.PartitionKeyOf(b), func(r *replica.Reader) error {
		return in.rows.Objects.ScanRows(r, bytes.TrimRight(start, "\x00"), nil, func(row replica.Row) bool {
			key = model.Key(row.Sort) // may be the key of a preceding tombstone
			return false
		})
	})
	return key, err
}
