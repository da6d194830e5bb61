package object

import (
	"bytes"
	"cmp"
	"errors"
	"time"

	"github.com/zeebo/blake3"

	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// Inspection asks a replica for its copy of a listed version, and for some of its blocks.
type Inspection struct {
	Key      Key       `cbor:"1,keyasint"`
	Version  string    `cbor:"2,keyasint"` // as in VersionEntry
	ID       VersionID `cbor:"3,keyasint"`
	Modified int64     `cbor:"4,keyasint"` // ms since 1970
	// From is the number of the first block, counted through all parts. Max is how many are asked for.
	From int `cbor:"5,keyasint,omitempty"`
	Max  int `cbor:"6,keyasint,omitempty"`
	// Latest says that plain reads return this version. They need the row of the object, too.
	Latest bool `cbor:"7,keyasint,omitempty"`
}

// Inspected is what a replica has of a version. It is the same at all replicas.
type Inspected struct {
	Blocks int          `cbor:"1,keyasint,omitempty"` // of the whole version
	Hashes []block.Hash `cbor:"2,keyasint,omitempty"` // of those that were asked for
	Inline block.Hash   `cbor:"3,keyasint,omitzero"`  // the hash of content that is in a row
	Bytes  int64        `cbor:"4,keyasint,omitempty"` // of the content that these hashes stand for
}

// ErrReplaced means that a version was replaced or deleted since it was listed.
var ErrReplaced = errors.New("the version was replaced or deleted")

// Inspect reads this node's rows of a version. Unreadable ones are queued for repair.
//
// Errors: ErrNoSuchVersion if a row is missing; ErrReplaced, ErrBadVersion; those of unreadable rows.
func (s *Store) Inspect(b bucket.BucketID, q Inspection) (out Inspected, err error) {
	query, err := rowOf(b, q.Key, q.Version, objectArgs{})
	if err != nil {
		return out, err
	}
	older := func(v version) bool { return v.head().Stamp.Time().Before(time.UnixMilli(q.Modified).UTC()) }
	err = s.tables.Local(query.PK, func(r *replica.Reader) error {
		now, _, err := s.rows.objects.Get(r, []byte(q.Key))
		if err != nil {
			return err
		}
		rows, err := s.fetchVersion(r, query.Query.Args)
		if err != nil || len(rows) == 0 {
			return cmp.Or(err, ErrNoSuchVersion)
		}
		row, err := s.rows.versions.Decode(rows[0].Value)
		switch v := row.Winner; {
		case err != nil:
			return err
		case v.ID == q.ID && v.exists():
			if q.Latest && now.Winner.ID != q.ID && older(now.Winner) {
				return ErrNoSuchVersion
			}
			out, err = s.inspectContent(r, v, q)
			return err
		case older(v):
			return ErrNoSuchVersion
		}
		return ErrReplaced
	})
	return out, err
}

func (s *Store) inspectContent(r *replica.Reader, v version, q Inspection) (out Inspected, err error) {
	if v.Inline {
		c, _, err := s.rows.contents.Get(r, contentSort([]byte(q.Key), block.Owner(v.ID), 0))
		if err != nil || int64(len(c.Data)) != v.Size+v.overhead() {
			return out, cmp.Or(err, ErrNoSuchVersion)
		}
		return Inspected{Inline: blake3.Sum256(c.Data), Bytes: v.Size}, nil
	}
	for _, p := range v.parts() {
		size := v.blockSize(p)
		blocks := blocksOf(p.Size, size)
		var segment contentRow
		for i := max(0, q.From-out.Blocks); i < blocks && len(out.Hashes) < q.Max; i++ {
			if segment.Hashes == nil || i%segmentBlocks == 0 {
				segment, _, err = s.rows.contents.Get(r, contentSort([]byte(q.Key), p.Owner, i/segmentBlocks))
			}
			h, ok := hashIn(segment.Hashes, place{block: i})
			if err != nil || !ok {
				return Inspected{}, cmp.Or(err, ErrNoSuchVersion)
			}
			out.Hashes, out.Bytes = append(out.Hashes, h), out.Bytes+min(size, p.Size-int64(i)*size)
		}
		out.Blocks += blocks
	}
	return out, nil
}

// KeyAt returns the key of the object with a rank among this node's objects of a bucket, modulo their number.
// It is empty if there are none. While the bucket changes, the rank is approximate.
//
// Cost: a binary search, with one count in the Merkle tree for each bit that tells the key from others.
func (s *Store) KeyAt(b bucket.BucketID, rank uint64) (key Key, err error) {
	before := func(end []byte) (n uint64) {
		err = cmp.Or(err, s.tables.Local(pkOf(b), func(r *replica.Reader) error {
			n = uint64(s.tables.LocalUsage(r, replica.Object, nil, end).Count)
			return nil
		}))
		return n
	}
	rank %= max(1, before(nil))
	start := make([]byte, KeyMax) // at most rank objects are before it, without its zeros at the end
	for bit, found := 0, rank == 0; bit < 8*KeyMax && !found && err == nil; bit++ {
		start[bit/8] ^= 0x80 >> (bit % 8)
		n := before(start[:bit/8+1])
		if found = n == rank; n > rank {
			start[bit/8] ^= 0x80 >> (bit % 8)
		}
	}
	if err != nil {
		return "", err
	}
	err = s.tables.Local(pkOf(b), func(r *replica.Reader) error {
		return s.rows.objects.ScanRows(r, bytes.TrimRight(start, "\x00"), nil, func(row replica.Row) bool {
			key = Key(row.Sort) // or that of a tombstone before it
			return false
		})
	})
	return key, err
}
