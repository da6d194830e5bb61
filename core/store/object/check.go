package object

import (
	"bytes"
	"fmt"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/store/block"
	"granary/core/store/table/replica"
)

// verifyObject checks a stored object or version row for internal consistency: its state must be valid, and
// its size must match its inline payload or the sum of its parts.
func (r *Tables) verifyObject(reader *replica.Reader, key []byte, o objectRow) error {
	v := o.Winner
	switch v.State {
	case stateComplete, stateMarker, stateRemoved, stateMoved:
	case 0:
		return nil // the row holds no version
	default:
		return fmt.Errorf("version %v has invalid state %d", v.ID, v.State)
	}
	if !v.exists() {
		return nil
	}
	if v.Inline {
		p, ok, err := r.contents.Get(reader, contentSortKey(key, block.Owner(v.ID), 0))
		if err == nil && ok && int64(len(p.Data)) != v.Size+v.cipherOverhead() {
			err = fmt.Errorf("version %v has %d bytes, but its inline payload has %d", v.ID, v.Size, len(p.Data))
		}
		return err
	}
	if len(v.Parts) > 0 {
		sum := int64(0)
		for _, p := range v.Parts {
			sum += p.Size
		}
		if sum != v.Size {
			return fmt.Errorf("version %v has %d bytes, but its parts total %d", v.ID, v.Size, sum)
		}
	}
	return nil
}

// verifyContent checks that a stored content row has a valid sort key and a well-formed list of block hashes.
func verifyContent(_ *replica.Reader, at replica.Address, c contentRow) error {
	if _, ok := ownerOfSortKey(at.Sort); !ok || len(c.Hashes)%hashLen != 0 || len(c.Hashes) > segmentBlocks*hashLen {
		return fmt.Errorf("malformed content row: sort key of %d bytes, %d bytes of hashes", len(at.Sort),
			len(c.Hashes))
	}
	return nil
}

// HasContent reports whether a metadata store holds a content row for the owner of ref. It reads the store
// directly, for offline checks.
func (r *Tables) HasContent(at kv.Reader, ref block.Ref) bool {
	return r.hasContent(replica.NewReader(at, pkOf(ref.Bucket)), []byte(ref.Key), ref.Owner)
}

// CheckRecord validates a node-local record of this package. known is false for any other key.
func CheckRecord(key, value []byte) (known bool, err error) {
	switch {
	case bytes.HasPrefix(key, keyRelease):
		_, _, err = decodeReleaseEntry(key, value)
	case bytes.Equal(key, keyOrphanCursor):
		_, err = codec.Load[orphanCursor](value, kindOrphanCursor)
	default:
		return false, nil
	}
	return true, err
}
