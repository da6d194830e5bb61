package rpc

import (
	"errors"

	"granary/core/rt"
)

// ConnectionError returns the error with which the last Meta connection to a peer ended, or with which a later dial
// failed. It returns nil while the peer is connected, and until the first dial has ended.
func (ep *Endpoint) ConnectionError(id rt.NodeID) error {
	ep.lock.Lock()
	defer ep.lock.Unlock()
	if p := ep.peers[id]; p != nil && !p.meta.isUsable() {
		return p.metaErr
	}
	return nil
}

// BulkFailures returns how often a Bulk connection to a peer has broken during a call, has gone silent, or could not be
// opened although the peer was connected. A slow call does not count, even if it misses its deadline.
func (ep *Endpoint) BulkFailures(id rt.NodeID) uint64 {
	if p := ep.findPeer(id); p != nil {
		return p.bulkFailures.Load()
	}
	return 0
}

// countBulkFailure updates BulkFailures for a connection that is being closed. The caller must hold c.lock.
func (c *conn) countBulkFailure(cause error) {
	// A stuck connection has no calls left if its callers have given up and turned to another replica.
	hasFailed := len(c.streams) > 0 || errors.Is(cause, ErrSilent)
	if c.class == Bulk && c.dialled && hasFailed {
		c.peer.bulkFailures.Add(1)
	}
}
