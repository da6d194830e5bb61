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
func (f *gossipFilter) reportRejectedDocument(from rt.NodeID, cause error) {
	err, now := fmt.Errorf("cannot read the cluster document of %s: %w", f.docs.describe(from), cause), f.env.Now()
	if f.rejectedDocumentError() == nil {
		f.env.Error("this node misses changes to the members and the layout", "err", err)
	}
	f.lock.Lock()
	defer f.lock.Unlock()
	f.rejection = documentRejection{err, now + rejectionMemory}
}

// rejectedDocumentError returns the error of a recently rejected document, or nil.
func (f *gossipFilter) rejectedDocumentError() error {
	now := f.env.Now()
	f.lock.Lock()
	defer f.lock.Unlock()
	if now >= f.rejection.until {
		return nil
	}
	return f.rejection.err
}
