// Package keysum detects corrupted keys in a sorted store, so that corruption is never mistaken for an absent
// key. Both kv engines read through it.
//
// Each value is prefixed with a checksum of its key:
//
//	CRC-32C of the key, 4 bytes, big endian | value
//
// A checksum alone cannot expose a false miss, because the search never reaches the corrupted record.
// However, corruption does not move a record from between its neighbours. A read therefore verifies the two
// adjacent records between which its search ended: if both are intact and enclose the key, no record was
// stored between them. A scan verifies its starting point in the same way, and then every record up to and
// including the first beyond its range.
//
// Values are not covered. They carry their own checksums, so that a single row can be repaired from other
// replicas.
//
// This package is not public API, and may change at any time.
package keysum

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/bits"
)

// Size is the number of bytes that the checksum adds to a value.
const Size = crc32.Size

// ErrDamaged means that a stored key fails its checksum, or is out of order.
var ErrDamaged = errors.New("damaged key")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Cursor iterates over the records of a store in physical order. Its methods return a nil key if there is no
// such record, after which its position is undefined.
type Cursor interface {
	// Seek moves to the first record whose key is not less than key. Corrupted keys may misdirect the search.
	Seek(key []byte) (k, stored []byte)
	Next() (k, stored []byte)
	Prev() (k, stored []byte)
	Last() (k, stored []byte)
}

// PrependChecksum returns a newly allocated copy of value, prefixed with the checksum of key.
func PrependChecksum(key, value []byte) []byte {
	stored := make([]byte, Size, Size+len(value))
	binary.BigEndian.PutUint32(stored, crc32.Checksum(key, castagnoli))
	return append(stored, value...)
}

// checksumSyndrome returns the XOR of the computed and the stored checksum of key, which is zero for an
// intact record.
func checksumSyndrome(key, stored []byte) uint32 {
	return crc32.Checksum(key, castagnoli) ^ binary.BigEndian.Uint32(stored)
}

// VerifyRecord checks the key checksum of a record. A nil key marks the end of the store and is always valid.
//
// Errors: ErrDamaged.
func VerifyRecord(key, stored []byte) error {
	if key != nil && (len(stored) < Size || checksumSyndrome(key, stored) != 0) {
		return fmt.Errorf("%w: %.80x fails its checksum", ErrDamaged, key)
	}
	return nil
}

// RepairKey returns the original key of a record in which at most one bit of the key or its checksum has
// flipped. damaged reports whether a bit had flipped. CRC-32C has a Hamming distance of at least 4 at all key
// lengths, so two flipped bits are never mistaken for one.
//
// Errors: ErrDamaged if more than one bit has flipped.
// Cost: for a damaged key, one checksum per key bit.
func RepairKey(key, stored []byte) (original []byte, damaged bool, err error) {
	if err = VerifyRecord(key, stored); err == nil {
		return key, false, nil
	}
	if len(stored) < Size {
		return nil, true, err
	}

	original = bytes.Clone(key)
	if bits.OnesCount32(checksumSyndrome(key, stored)) == 1 {
		return original, true, nil
	}

	for bit := range 8 * len(key) {
		original[bit/8] ^= 1 << (bit % 8)
		if checksumSyndrome(original, stored) == 0 {
			return original, true, nil
		}
		original[bit/8] = key[bit/8]
	}
	return nil, true, fmt.Errorf("%w in more than one bit", err)
}

func outOfOrderError(key, next []byte) error {
	return fmt.Errorf("%w: %.80x was found before %.80x", ErrDamaged, key, next)
}

// seekVerified returns the first record whose key is not less than key. It fails if that record is corrupted
// or the search ended before key.
func seekVerified(c Cursor, key []byte) (k, stored []byte, err error) {
	k, stored = c.Seek(key)
	if err = VerifyRecord(k, stored); err == nil && k != nil && bytes.Compare(k, key) < 0 {
		err = outOfOrderError(key, k)
	}
	return k, stored, err
}

// prevVerified returns the record before found, the result of a search for key. It fails if that record is
// corrupted or shows that the search overshot. found is nil if the search ended after the last record. A nil
// key means no upper bound.
func prevVerified(c Cursor, key, found []byte) (k, stored []byte, err error) {
	if found == nil {
		k, stored = c.Last()
	} else {
		k, stored = c.Prev()
	}
	if err = VerifyRecord(k, stored); err == nil && k != nil && key != nil && bytes.Compare(k, key) >= 0 {
		err = outOfOrderError(k, key)
	}
	return k, stored, err
}

// Get returns the value of key, or nil if the key is certainly absent.
//
// Errors: ErrDamaged.
// Cost: a search and a checksum; for a miss, also a step and a second checksum.
func Get(c Cursor, key []byte) ([]byte, error) {
	k, stored, err := seekVerified(c, key)
	switch {
	case err != nil:
		return nil, err
	case k != nil && bytes.Equal(k, key):
		return stored[Size:], nil
	}
	_, _, err = prevVerified(c, key, k)
	return nil, err
}

// Ascend calls f for every key in [start, end) in ascending order until f returns false. A nil end means no
// upper bound.
//
// Errors: ErrDamaged, after which f may have missed keys.
func Ascend(c Cursor, start, end []byte, f func(key, value []byte) bool) error {
	k, stored, err := seekVerified(c, start)
	if err == nil && !bytes.Equal(k, start) {
		var before []byte
		before, _, err = prevVerified(c, start, k)
		if before == nil {
			c.Seek(start)
		} else if k != nil {
			c.Next()
		}
	}
	for err == nil && k != nil && (end == nil || bytes.Compare(k, end) < 0) && f(k, stored[Size:]) {
		before := k
		k, stored = c.Next()
		if err = VerifyRecord(k, stored); err == nil && k != nil && bytes.Compare(before, k) >= 0 {
			err = outOfOrderError(before, k)
		}
	}
	return err
}

// Descend is like Ascend, but visits the keys in descending order.
func Descend(c Cursor, start, end []byte, f func(key, value []byte) bool) (err error) {
	var k, stored []byte
	if end != nil {
		if k, _, err = seekVerified(c, end); err != nil {
			return err
		}
	}
	k, stored, err = prevVerified(c, end, k)
	for err == nil && k != nil && bytes.Compare(k, start) >= 0 && f(k, stored[Size:]) {
		k, stored, err = prevVerified(c, k, k)
	}
	return err
}
