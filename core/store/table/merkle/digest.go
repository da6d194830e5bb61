package merkle

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/zeebo/blake3"
)

// Digest is a node of the Merkle tree. It holds the number of rows in a key range, the sum of their hashes,
// and their usage. Digests can be added and subtracted, so rows may be inserted and removed in any order, and
// the digest of a range is the sum of the digests of its subranges.
type Digest struct {
	Rows  int64
	Sum   [2]uint64
	Usage Usage
}

// Fingerprint is the part of a Digest that replicas exchange and compare. It omits the usage, which two releases
// may compute differently for the same rows.
type Fingerprint struct {
	Rows int64     `cbor:"1,keyasint,omitempty"`
	Sum  [2]uint64 `cbor:"2,keyasint"`
}

// Fingerprint returns the row count and the hash sum.
func (d Digest) Fingerprint() Fingerprint { return Fingerprint{d.Rows, d.Sum} }

// Usage is the amount of user data that a set of rows accounts for. It depends only on the rows, so identical
// rows have identical usage.
type Usage struct {
	Count int64 `cbor:"1,keyasint,omitempty"` // number of items, such as objects
	Bytes int64 `cbor:"2,keyasint,omitempty"` // total size of the items' content
	// Metadata is the number of bytes that quotas charge for the rows themselves; see replica.RowCharge.
	Metadata  int64     `cbor:"3,keyasint,omitempty"`
	Breakdown Breakdown `cbor:"4,keyasint,omitzero"`
	// HasBreakdown is set in the result of a query whose Breakdown is complete. It is never set in a Digest or a sum.
	HasBreakdown bool `cbor:"5,keyasint,omitempty"`
}

// Add returns the combined usage of two disjoint sets of rows.
func (u Usage) Add(o Usage) Usage {
	return Usage{
		Count:     u.Count + o.Count,
		Bytes:     u.Bytes + o.Bytes,
		Metadata:  u.Metadata + o.Metadata,
		Breakdown: u.Breakdown.add(o.Breakdown),
	}
}

// Max returns the greater value of each counter, given two replicas' usage of the same rows.
func (u Usage) Max(o Usage) Usage {
	a, b := u.Breakdown, o.Breakdown
	return Usage{
		Count:        max(u.Count, o.Count),
		Bytes:        max(u.Bytes, o.Bytes),
		Metadata:     max(u.Metadata, o.Metadata),
		Breakdown:    Breakdown{max(a.Current, b.Current), max(a.Markers, b.Markers)},
		HasBreakdown: u.HasBreakdown || o.HasBreakdown,
	}
}

func (u Usage) sub(o Usage) Usage {
	return Usage{
		Count:     u.Count - o.Count,
		Bytes:     u.Bytes - o.Bytes,
		Metadata:  u.Metadata - o.Metadata,
		Breakdown: u.Breakdown.sub(o.Breakdown),
	}
}

// DigestOfRow returns the digest of a single row. incomplete is true if dependents of the row are missing locally.
func DigestOfRow(key, row []byte, incomplete bool) Digest {
	var head [9]byte
	binary.BigEndian.PutUint64(head[:], uint64(len(key)))
	if incomplete {
		head[8] = 1
	}
	sum := blake3.Sum256(slices.Concat(head[:], key, row)) // avoids a blake3.Hasher, which has 10 KB of state to clear
	return Digest{Rows: 1, Sum: [2]uint64{binary.BigEndian.Uint64(sum[:]), binary.BigEndian.Uint64(sum[8:])}}
}

// Add returns the combined digest of two disjoint sets of rows.
func (d Digest) Add(o Digest) Digest {
	return Digest{d.Rows + o.Rows, [2]uint64{d.Sum[0] + o.Sum[0], d.Sum[1] + o.Sum[1]}, d.Usage.Add(o.Usage)}
}

func (d Digest) sub(o Digest) Digest {
	return Digest{d.Rows - o.Rows, [2]uint64{d.Sum[0] - o.Sum[0], d.Sum[1] - o.Sum[1]}, d.Usage.sub(o.Usage)}
}

// String formats the row count, a prefix of the hash sum, and the usage.
func (d Digest) String() string {
	return fmt.Sprintf("%d rows, sum %08x, usage %d with %d bytes and %d of metadata", d.Rows, d.Sum[0]>>32,
		d.Usage.Count, d.Usage.Bytes, d.Usage.Metadata)
}

// A stored digest consists of storedVersion, the row count, the hash sum and the usage, in big-endian order. The
// breakdown follows only if it is not zero.
const (
	storedVersion = 3
	storedLen     = 1 + 8 + 16 + 24
	breakdownLen  = 16
)

func isWellFormed(b []byte) bool {
	return (len(b) == storedLen || len(b) == storedLen+breakdownLen) && b[0] == storedVersion
}

func (d Digest) encode() []byte {
	b := make([]byte, 1, storedLen)
	b[0] = storedVersion
	b = binary.BigEndian.AppendUint64(b, uint64(d.Rows))
	b = binary.BigEndian.AppendUint64(b, d.Sum[0])
	b = binary.BigEndian.AppendUint64(b, d.Sum[1])
	b = binary.BigEndian.AppendUint64(b, uint64(d.Usage.Count))
	b = binary.BigEndian.AppendUint64(b, uint64(d.Usage.Bytes))
	b = binary.BigEndian.AppendUint64(b, uint64(d.Usage.Metadata))
	if d.Usage.Breakdown == (Breakdown{}) {
		return b
	}
	b = binary.BigEndian.AppendUint64(b, uint64(d.Usage.Breakdown.Current))
	return binary.BigEndian.AppendUint64(b, uint64(d.Usage.Breakdown.Markers))
}

// decode parses a stored digest. A malformed digest is treated as empty, because digests only guide
// comparisons and Check reports incorrect ones.
func decode(b []byte) (d Digest) {
	if !isWellFormed(b) {
		return d
	}
	d.Rows = int64(binary.BigEndian.Uint64(b[1:]))
	d.Sum = [2]uint64{binary.BigEndian.Uint64(b[9:]), binary.BigEndian.Uint64(b[17:])}
	d.Usage = Usage{
		Count:    int64(binary.BigEndian.Uint64(b[25:])),
		Bytes:    int64(binary.BigEndian.Uint64(b[33:])),
		Metadata: int64(binary.BigEndian.Uint64(b[41:])),
	}
	if rest := b[storedLen:]; len(rest) > 0 {
		d.Usage.Breakdown = Breakdown{int64(binary.BigEndian.Uint64(rest)), int64(binary.BigEndian.Uint64(rest[8:]))}
	}
	return d
}
