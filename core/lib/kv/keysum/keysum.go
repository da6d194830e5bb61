// Package keysum detects damaged keys in a sorted store, so that damage never reads as an absent key. Both kv
// engines read through it.
//
// Each value is stored behind a checksum of its key:
//
//	CRC-32C of the key, 4 bytes, big endian | value
//
// A checksum alone cannot expose a miss, since the search never arrives at the damaged record. But damage
// does not move a record: it stays between its neighbours. So a read verifies the two adjacent records
// between which its search ended. If both are intact and enclose the key, no record was ever stored between
// them. A scan verifies its starting point in the same way, and then every record up to the first one beyond
// its range.
//
// Values are not covered. They carry their own checksums, so that replicas can repair a single row.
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

// Cursor moves over the records of a store in their physical order. Its methods return a nil key where there
// is no record; its position is undefined afterwards.
type Cursor interface {
	// Seek searches for the first record whose key is not less than key. Damage may misdirect it.
	Seek(key []byte) (k, stored []byte)
	Next() (k, stored []byte)
	Prev() (k, stored []byte)
	Last() (k, stored []byte)
}

// Seal returns the stored form of a value, in new memory.
func Seal(key, value []byte) []byte {
	stored := make([]byte, Size, Size+len(value))
	binary.BigEndian.PutUint32(stored, crc32.Checksum(key, castagnoli))
	return append(stored, value...)
}

// syndrome returns the bits in which the checksum of key differs from the stored one.
func syndrome(key, stored []byte) uint32 {
	return crc32.Checksum(key, castagnoli) ^ binary.BigEndian.Uint32(stored)
}

// verify checks the checksum of a record. A nil key stands for the end of the store, and passes.
func verify(key, stored []byte) error {
	if key != nil && (len(stored) < Size || syndrome(key, stored) != 0) {
		return fmt.Errorf("%w: %.80x fails its checksum", ErrDamaged, key)
	}
	return nil
}

// Correct returns the original key of a record in which at most one bit of the key or of its checksum has
// flipped. damaged reports whether one has. CRC-32C has a Hamming distance of at least 4 at the length of
// keys, so two flipped bits are never mistaken for one.
//
// Errors: ErrDamaged if the damage is greater.
// Cost: for a damaged key, one checksum for each of its bits.
func Correct(key, stored []byte) (original []byte, damaged bool, err error) {
	if err = verify(key, stored); err == nil {
		return key, false, nil
	}
	if len(stored) < Size {
		return nil, true, err
	}
	original = bytes.Clone(key)
	if bits.OnesCount32(syndrome(key, stored)) == 1 {
		return original, true, nil
	}
	for bit := range 8 * len(key) {
		original[bit/8] ^= 1 << (bit % 8)
		if syndrome(original, stored) == 0 {
			return original, true, nil
		}
		original[bit/8] = key[bit/8]
	}
	return nil, true, fmt.Errorf("%w in more than one bit", err)
}

func outOfOrder(key, next []byte) error {
	return fmt.Errorf("%w: %.80x was found before %.80x", ErrDamaged, key, next)
}

// seek returns the first record whose key is not less than key, unless that record is damaged or the search
// ended too early.
func seek(c Cursor, key []byte) (k, stored []byte, err error) {
	k, stored = c.Seek(key)
	if err = verify(k, stored); err == nil && k != nil && bytes.Compare(k, key) < 0 {
		err = outOfOrder(key, k)
	}
	return k, stored, err
}

// stepBack returns the record before the one that a search for key has found, unless it is damaged or the
// search ended too late. found is nil if the search ended after the last record. A nil key has no bound.
func stepBack(c Cursor, key, found []byte) (k, stored []byte, err error) {
	if found == nil {
		k, stored = c.Last()
	} else {
		k, stored = c.Prev()
	}
	if err = verify(k, stored); err == nil && k != nil && key != nil && bytes.Compare(k, key) >= 0 {
		err = outOfOrder(k, key)
	}
	return k, stored, err
}

// Get returns the value of key, or nil if the key is certainly absent.
//
// Errors: ErrDamaged.
// Cost: a search and a checksum; for a miss, also a step and a second checksum.
func Get(c Cursor, key []byte) ([]byte, error) {
	k, stored, err := seek(c, key)
	switch {
	case err != nil:
		return nil, err
	case k != nil && bytes.Equal(k, key):
		return stored[Size:], nil
	}
	_, _, err = stepBack(c, key, k)
	return nil, err
}

// Ascend calls f for every key in [start, end) in ascending order until f returns false. A nil end means no
// upper bound.
//
// Errors: ErrDamaged, after which f may have missed keys.
func Ascend(c Cursor, start, end []byte, f func(key, value []byte) bool) error {
	k, stored, err := seek(c, start)
	if err == nil && !bytes.Equal(k, start) {
		var before []byte
		if before, _, err = stepBack(c, start, k); before == nil {
			c.Seek(start)
		} else if k != nil {
			c.Next()
		}
	}
	for err == nil && k != nil && (end == nil || bytes.Compare(k, end) < 0) && f(k, stored[Size:]) {
		before := k
		k, stored = c.Next()
		if err = verify(k, stored); err == nil && k != nil && bytes.Compare(before, k) >= 0 {
			err = outOfOrder(before, k)
		}
	}
	return err
}

// Descend is Ascend in descending order.
func Descend(c Cursor, start, end []byte, f func(key, value []byte) bool) (err error) {
	var k, stored []byte
	if end != nil {
		if k, _, err = seek(c, end); err != nil {
			return err
		}
	}
	k, stored, err = stepBack(c, end, k)
	for err == nil && k != nil && bytes.Compare(k, start) >= 0 && f(k, stored[Size:]) {
		k, stored, err = stepBack(c, k, k)
	}
	return err
}
