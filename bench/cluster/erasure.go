package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/store/block"
)

// CodedClass is a storage class whose objects are erasure-coded if the layout has a code.
const CodedClass = "STANDARD_IA"

// EnableErasureCode applies a layout with the code 2+1, and waits until all nodes have migrated to it.
func (c *Cluster) EnableErasureCode(ctx context.Context) error {
	if err := errors.Join(c.WaitConnected(ctx), c.WaitLayoutStable(ctx)); err != nil {
		return err
	}
	if _, err := c.Nodes[0].RunCommand(ctx, "layout", "params", "--code", "2+1"); err != nil {
		return err
	}
	if _, err := c.Nodes[0].RunCommand(ctx, "layout", "apply", "--confirm", "no_spare_fragment"); err != nil {
		return err
	}
	// The first node reports the migration until the others have taken part in it.
	return c.WaitLayoutStable(ctx)
}

// SetCodedClass makes CodedClass the default storage class of a bucket.
func (c *Cluster) SetCodedClass(ctx context.Context, bucket string) error {
	_, err := c.Nodes[0].RunCommand(ctx, "bucket", "storage-class", bucket, CodedClass)
	return err
}

// FullBlocks returns the hashes of the full-sized blocks of an object's content.
func FullBlocks(content []byte) (hashes []block.Hash) {
	for ; len(content) >= block.SizeMax; content = content[block.SizeMax:] {
		hashes = append(hashes, block.HashOf(content[:block.SizeMax]))
	}
	return hashes
}

// WaitFragments waits until every node stores each of the given full-sized, incompressible blocks as a fragment of
// the code 2+1.
func (c *Cluster) WaitFragments(ctx context.Context, hashes []block.Hash, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return Poll(ctx, 200*time.Millisecond, func() error {
		for _, n := range c.Nodes {
			blocks, err := n.StoredBlocks()
			if err != nil {
				return err
			}
			sizes := map[block.Hash]int64{}
			for _, b := range blocks {
				sizes[b.Hash] += b.Size // a copy that has not been erased counts too
			}
			for _, h := range hashes {
				if size := sizes[h]; size < block.SizeMax/2 || size > block.SizeMax*51/100 {
					return fmt.Errorf("%s has %d bytes of block %v, want a fragment", n.Name, size, h)
				}
			}
		}
		return nil
	})
}
