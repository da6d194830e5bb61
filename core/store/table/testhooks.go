package table

// StoreLocallyFirstForTest makes this node store its writes without waiting for a peer to admit them, as versions up to
// 0.4 do. Isolating the node during a write then leaves that write on exactly one replica.
func (t *Tables) StoreLocallyFirstForTest() { t.storesLocallyFirst = true }
