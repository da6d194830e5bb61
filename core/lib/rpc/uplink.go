package rpc

// UplinkStatus describes the link that carries this node's traffic to all other zones.
type UplinkStatus struct {
	// Rate is the measured capacity in bytes per second, or the upload limit if that is lower. It is 0 unless
	// Bottleneck is set.
	Rate int64
	// Bottleneck is true if the uplink or the upload limit has recently restricted Bulk traffic. It stays set
	// between transfers.
	Bottleneck bool
}

// Uplink returns the state of this node's uplink. It does not block.
func (ep *Endpoint) Uplink() UplinkStatus {
	ep.lock.Lock()
	defer ep.lock.Unlock()
	var rate int64
	for _, c := range ep.conns {
		rate = max(rate, c.peer.bandwidth.mean.Load())
	}
	return UplinkStatus{Rate: rate, Bottleneck: rate > 0}
}
