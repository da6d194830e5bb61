package object

import (
	"fmt"

	"granary/core/lib/kv"
	"granary/core/store/block"
	"granary/core/store/table/replica"
)

// verifyObject says what is wrong with an object row at rest: whether what it says of its content agrees with
// itself and with the payload.
func (r *Rows) verifyObject(reader *replica.Reader, key []byte, o objectRow) error {
	v := o.Winner
	switch v.State {
	case complete, marker, removed, moved:
	case 0:
		return nil // only uploads
	default:
		return fmt.Errorf("its version %v is in state %d", v.ID, v.State)
	}
	if !v.exists() {
		return nil
	}
	if v.Inline {
		p, ok, err := r.contents.Get(reader, contentSort(key, block.Owner(v.ID), 0))
		if err == nil && ok && int64(len(p.Data)) != v.Size+v.overhead() {
			err = fmt.Errorf("version %v is of %d bytes, its payload of %d", v.ID, v.Size, len(p.Data))
		}
		return err
	}
	if len(v.Parts) > 0 {
		sum := int64(0)
		for _, p := range v.Parts {
			sum += p.Size
		}
		if sum != v.Size {
			return fmt.Errorf("version %v is of %d bytes, its parts of %d", v.ID, v.Size, sum)
		}
	}
	return nil
}

// verifyContent says what is wrong with a content row at rest.
func verifyContent(_ *replica.Reader, at replica.Address, c contentRow) error {
	if _, ok := ownerOf(at.Sort); !ok || len(c.Hashes)%hashLen != 0 || len(c.Hashes) > segmentBlocks*hashLen {
		return fmt.Errorf("a key of %d bytes, %d bytes of hashes", len(at.Sort), len(c.Hashes))
	}
	return nil
}

// Owned reports whether a store at rest has content of an owner.
func (r *Rows) Owned(at kv.Reader, ref block.Ref) bool {
	return r.listed(replica.NewReader(at, pkOf(ref.Bucket)), []byte(ref.Key), ref.Owner)
}
