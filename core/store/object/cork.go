package object

import (
	"context"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/transfer"
)

// uncorkedTailBlocks is the number of blocks at the end of an upload that leave one by one. The last batch is stored
// while they are read, so that it does not delay the response.
const uncorkedTailBlocks = transfer.BatchMax

// uploadCork lets the blocks of an upload form batches while the client's data is arriving faster than this node reads
// it. See "Batches" in ../block/DESIGN.md. It is used by the task that reads the body.
type uploadCork struct {
	env       rt.Env
	input     rt.Input // nil if it cannot be known whether data has arrived
	bytesRead int64    // of input, at the previous block
	// tailStart is the offset in the body beyond which nothing is held. It is negative if the size is unknown.
	tailStart int64
	current   *transfer.Cork // may be nil
	held      int            // number of blocks that have been given current
}

// newUploadCork returns the cork for a body of size bytes, or -1 if that is unknown.
func newUploadCork(ctx context.Context, env rt.Env, size, blockCapacity int64) *uploadCork {
	c := &uploadCork{env: env, input: rt.InputFrom(ctx), tailStart: size - uncorkedTailBlocks*blockCapacity}
	if c.input != nil {
		c.bytesRead = c.input.BytesRead()
	}
	return c
}

// holdIfMoreFollows corks a block that ends at the given offset of the body, or else lets the earlier ones go.
func (c *uploadCork) holdIfMoreFollows(b *block.AdmittedBlock, end int64) {
	// The body of a copy does not come from the request's connection, whose stalls then say nothing.
	isFromInput := false
	if c.input != nil {
		before := c.bytesRead
		c.bytesRead = c.input.BytesRead()
		isFromInput = c.bytesRead > before
	}
	mayHold := isFromInput && end <= c.tailStart
	if !mayHold && !c.env.Buggify("object: blocks are corked", 0.9) {
		c.open()
		return
	}

	// In a large cluster, consecutive blocks have different replicas and rarely fill a batch. Holding more of them
	// would use up the upload's window.
	if !c.current.IsClosed() || c.held == transfer.BatchMax {
		c.current.Open()
		c.current = transfer.NewCork(c.env)
		c.held = 0
		if c.input != nil {
			c.input.OnStall(c.current.Open)
		}
	}
	c.held++
	if !b.HoldWith(c.current) {
		c.open()
	}
}

// open lets all blocks go. It must be called before the upload waits for anything but its input, and when it ends.
func (c *uploadCork) open() {
	if c.current == nil {
		return
	}
	c.current.Open()
	c.current = nil
	if c.input != nil {
		c.input.OnStall(nil)
	}
}
