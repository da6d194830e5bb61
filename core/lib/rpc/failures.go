package rpc

import "granary/core/rt"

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
