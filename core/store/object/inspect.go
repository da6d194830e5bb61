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

// InspectRequest asks a replica for its copy of a listed version and a range of that version's block hashes.
type InspectRequest struct {
	Key      Key       `cbor:"1,keyasint"`
	Version  string    `cbor:"2,keyasint"` // as in VersionEntry
	ID       VersionID `cbor:"3,keyasint"`
	Modified int64     `cbor:"4,keyasint"` // ms since the Unix epoch
	// From is the index of the first requested block, counted across all parts. Max is the number of blocks
	// requested.
	From int `cbor:"5,keyasint,omitempty"`
	Max  int `cbor:"6,keyasint,omitempty"`
	// Latest is set if this is the current version, in which case the replica must also have the object row.
	Latest bool `cbor:"7,keyasint,omitempty"`
}

// InspectResult describes a replica's copy of a version. Healthy replicas return identical results.
type InspectResult struct {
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
func (s *Store) InspectVersion(b bucket.BucketID, q InspectRequest) (out InspectResult, err error) {
	query, err := rowQuery(b, q.Key, q.Version, fetchObjectArgs{})
	if err != nil {
		return out, err
	}
	older := func(v version) bool { return v.head().Stamp.Time().Before(time.UnixMilli(q.Modified).UTC()) }
	err = s.tables.ViewLocal(query.PK, func(r *replica.Reader) error {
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

func (s *Store) inspectContent(r *replica.Reader, v version, q InspectRequest) (out InspectResult, err error) {
	if v.Inline {
		c, _, err := s.rows.contents.Get(r, contentSortKey([]byte(q.Key), block.Owner(v.ID), 0))
		if err != nil || int64(len(c.Data)) != v.Size+v.cipherOverhead() {
			return out, cmp.Or(err, ErrNoSuchVersion)
		}
		return InspectResult{Inline: blake3.Sum256(c.Data), Bytes: v.Size}, nil
	}
	for _, p := range v.partList() {
		size := v.blockSize(p)
		blocks := blockCount(p.Size, size)
		var segment contentRow
		for i := max(0, q.From-out.Blocks); i < blocks && len(out.Hashes) < q.Max; i++ {
			if segment.Hashes == nil || i%segmentBlocks == 0 {
				segment, _, err = s.rows.contents.Get(r, contentSortKey([]byte(q.Key), p.Owner, i/segmentBlocks))
			}
			h, ok := hashInSegment(segment.Hashes, blockPosition{block: i})
			if err != nil || !ok {
				return InspectResult{}, cmp.Or(err, ErrNoSuchVersion)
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
func (s *Store) KeyAtRank(b bucket.BucketID, rank uint64) (key Key, err error) {
	countBefore := func(end []byte) (n uint64) {
		err = cmp.Or(err, s.tables.ViewLocal(pkOf(b), func(r *replica.Reader) error {
			n = uint64(s.tables.LocalUsage(r, replica.Object, nil, end).Count)
			return nil
		}))
		return n
	}
	rank %= max(1, countBefore(nil))
	start := make([]byte, KeyMax) // invariant: at most rank objects sort before start, ignoring its trailing zeros
	for bit, found := 0, rank == 0; bit < 8*KeyMax && !found && err == nil; bit++ {
		start[bit/8] ^= 0x80 >> (bit % 8)
		n := countBefore(start[:bit/8+1])
		if found = n == rank; n > rank {
			start[bit/8] ^= 0x80 >> (bit % 8)
		}
	}
	if err != nil {
		return "", err
	}
	err = s.tables.ViewLocal(pkOf(b), func(r *replica.Reader) error {
		return s.rows.objects.ScanRows(r, bytes.TrimRight(start, "\x00"), nil, func(row replica.Row) bool {
			key = Key(row.Sort) // may be the key of a preceding tombstone
			return false
		})
	})
	return key, err
}
