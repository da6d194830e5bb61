package local

import (
	"encoding/binary"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
)

// keyPresent is the key prefix of presence records, which list the blocks stored on this node. The value is
// an encoded presence.
var keyPresent = []byte(keyspace.BlockPresence)

// presence is a decoded presence record. It is stored as the size in 8 bytes, followed for a fragment by k and the
// position in one byte each, and for a compressed copy by the saving in 4 bytes.
type presence struct {
	Holding
	size int64 // stored size in bytes
	// saved is the number of bytes by which compression reduced the size. It is 0 in a record that was written at the
	// initial feature level, until the next scrub.
	saved int64
}

const (
	copyRecordLen       = 8
	fragmentRecordLen   = 10
	compressedRecordLen = 12
)

// presenceOf returns the record for a verified file.
func presenceOf(stored []byte) presence {
	return presence{Holding: HoldingOf(stored), size: int64(len(stored)), saved: compressionSaving(stored)}
}

func (p presence) encode() []byte {
	record := binary.BigEndian.AppendUint64(nil, uint64(p.size))
	switch {
	case !p.IsCopy():
		return append(record, byte(p.Data), byte(p.Position))
	case p.saved > 0:
		return binary.BigEndian.AppendUint32(record, uint32(p.saved))
	}
	return record
}

func decodePresence(record []byte) presence {
	p := presence{size: decodeStoredSize(record)}
	switch len(record) {
	case fragmentRecordLen:
		p.Data, p.Position = int(record[copyRecordLen]), int(record[copyRecordLen+1])
	case compressedRecordLen:
		p.saved = int64(binary.BigEndian.Uint32(record[copyRecordLen:]))
	}
	return p
}

// readPresence returns a block's presence record; ok is false if the block is absent.
func readPresence(r kv.Reader, h Hash) (p presence, ok bool) {
	record := r.Get(presenceKey(h))
	if record == nil {
		return p, false
	}
	return decodePresence(record), true
}

// hasCopy reports whether a block is recorded as present with a full copy.
func hasCopy(r kv.Reader, h Hash) bool {
	p, ok := readPresence(r, h)
	return ok && p.IsCopy()
}

func presenceKey(h Hash) []byte { return append(append([]byte(nil), keyPresent...), h[:]...) }

// presenceRange returns the key range of the presence records of a shard.
func presenceRange(shard byte) (lo, hi []byte) {
	lo = append(append([]byte(nil), keyPresent...), shard)
	return lo, kv.PrefixEnd(lo)
}

func decodeStoredSize(record []byte) int64 { return int64(binary.BigEndian.Uint64(record)) }
