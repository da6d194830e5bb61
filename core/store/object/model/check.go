package model

import (
	"fmt"

	"granary/core/lib/kv"
	"granary/core/store/block"
	"granary/core/store/table/replica"
)

// verifyObject checks a stored object or version row for internal consistency: its state must be valid, and
// its size must match its inline payload or the sum of its parts.
func (t *Tables) verifyObject(reader *replica.Reader, key []byte, o ObjectRow) error {
	v := o.Winner
	switch v.State {
	case StateComplete, StateMarker, StateRemoved, StateMoved:
	case 0:
		return nil // the row holds no version
	default:
		return fmt.Errorf("version %v has invalid state %d", v.ID, v.State)
	}

	if !v.Exists() {
		return nil
	}
	if v.Inline {
		p, ok, err := t.Contents.Get(reader, ContentSortKey(key, block.Owner(v.ID), 0))
		if err == nil && ok && int64(len(p.Data)) != v.Size+v.CipherOverhead() {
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
func verifyContent(_ *replica.Reader, at replica.Address, c ContentRow) error {
	if _, ok := OwnerOfSortKey(at.Sort); !ok || len(c.Hashes)%HashLen != 0 || len(c.Hashes) > SegmentBlocks*HashLen {
		return fmt.Errorf("malformed content row: sort key of %d bytes, %d bytes of hashes", len(at.Sort),
			len(c.Hashes))
	}
	return nil
}

// HasContentInStore reports whether a metadata store holds a content row for the owner of ref. It reads the store
// directly, for offline checks.
func (t *Tables) HasContentInStore(at kv.Reader, ref block.Ref) bool {
	return t.HasContent(replica.NewReader(at, PartitionKeyOf(ref.Bucket)), []byte(ref.Key), ref.Owner)
}
