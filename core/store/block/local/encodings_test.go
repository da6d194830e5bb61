package local

import (
	"testing"

	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	hash := HashOf([]byte("block"))
	golden.CheckEncodings(t, map[string][]byte{
		"HashOf":                     hash[:],
		"presence.encode":            presence{size: 1000}.encode(),
		"presence.encode fragment":   presence{Holding: Holding{Data: 2, Position: 1}, size: 1000}.encode(),
		"presence.encode compressed": presence{size: 1000, saved: 3000}.encode(),
		"presenceKey":                presenceKey(hash),
		"deleteQueueKey":             deleteQueueKey(1, hash),
		"fetchOrder":                 fetchOrder(3, refRow{Key: []byte("key"), Part: 2, Created: 1 << 56}),
		"fetchOrderKey":              fetchOrderKey(2, make([]byte, fetchOrderLen), hash),
		"repairQueueKey":             repairQueueKey(hash),
	})
}
