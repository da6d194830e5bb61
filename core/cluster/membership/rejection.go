package membership

import (
	"fmt"
	"time"

	"granary/core/rt"
)

// rejectionMemory is how long the status reports that a peer's document could not be decoded. Gossip repeats
// the failure for as long as its cause lasts.
const rejectionMemory = 5 * time.Minute

// documentRejection is the latest failure to decode a peer's document.
type documentRejection struct {
	err   error
	until time.Duration
}

// reportRejectedDocument tells the operator that a peer's document could not be decoded. The node keeps running,
// because a single faulty member must not be able to stop the others.
func (c *Cluster) reportRejectedDocument(from rt.NodeID, cause error) {
	err, now := fmt.Errorf("cannot read the cluster document of %s: %w", c.Describe(from), cause), c.env.Now()
	if c.rejectedDocumentError() == nil {
		c.env.Error("this node misses changes to the members and the layout", "err", err)
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	c.rejection = documentRejection{err, now + rejectionMemory}
}

// rejectedDocumentError returns the error of a recently rejected document, or nil.
func (c *Cluster) rejectedDocumentError() error {
	now := c.env.Now()
	c.lock.Lock()
	defer c.lock.Unlock()
	if now >= c.rejection.until {
		return nil
	}
	return c.rejection.err
}
