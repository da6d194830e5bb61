package table

// StoreLocallyFirstForTest makes this node store its writes without waiting for a peer to admit them, as versions up to
// 0.4 do. Isolating the node during a write then leaves that write on exactly one replica. Calling restore ends this.
func (t *Tables) StoreLocallyFirstForTest() (restore func()) {
	t.storesLocallyFirst = true
	return func() { t.storesLocallyFirst = false }
}
