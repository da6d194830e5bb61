package integration

import (
	"testing"
	"time"
)

// An idle Bulk connection is rarely pinged, and is closed with the Meta connection when the peer is silent.
func TestIdleBulkConnRarelyPings(t *testing.T) {
	w := newTown(t, nil)
	w.pass(time.Minute)
	before := w.s.Counter("rpc_sent_bytes_total")
	w.pass(time.Minute)
	const pingBytes = 33
	sent := int(w.s.Counter("rpc_sent_bytes_total")-before) / pingBytes
	if sent < 100 || sent > 140 {
		t.Errorf("%d pings and answers in a minute, want about 120, those of the Meta connection", sent)
	}
	if err := w.net.Model().Cut("a", "b"); err != nil {
		t.Fatal(err)
	}
	w.pass(5 * time.Second)
	if s := w.ep[0].Stats(); s.Connections != 0 {
		t.Errorf("%d connections with a silent peer", s.Connections)
	}
}
