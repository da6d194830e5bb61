package integration

import (
	"bytes"
	"fmt"
	"testing"
	"time"
)

// lossOf puts small objects and objects of several blocks. As soon as the last one is acknowledged, it cuts
// the power of all machines and restarts them. It returns the number of objects that are missing or damaged.
func lossOf(t *testing.T, seed uint64, noSync bool) (lost int) {
	w, c := newBucket(t, seed)
	for _, m := range w.Machines {
		m.Disk.NoSync = noSync
	}
	const objects = 12
	body := func(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "%07d|", i), 10+i%3*200_000) }
	for i := range objects {
		c.expect(200, "PUT", fmt.Sprintf("/photos/%02d", i), body(i))
	}
	for _, m := range w.Machines {
		w.Crash(m)
	}
	w.mustRun(t, time.Second)
	for _, m := range w.Machines {
		w.Boot(m)
	}
	w.mustRun(t, 30*time.Second)
	for i := range objects {
		got := c.do("GET", fmt.Sprintf("/photos/%02d", i), nil)
		if got.Code != 200 || !bytes.Equal(got.Body.Bytes(), body(i)) {
			lost++
		}
	}
	if noSync {
		return lost
	}
	// Data on a write quorum also survive the loss of a machine.
	w.Crash(w.Machines[2])
	w.mustRun(t, time.Second)
	for i := range objects {
		if got := c.do("GET", fmt.Sprintf("/photos/%02d", i), nil); !bytes.Equal(got.Body.Bytes(), body(i)) {
			lost++
		}
	}
	return lost
}

// TestAcknowledgedWritesSurvivePowerCut checks that an acknowledged write is durable on a write quorum: after
// a power cut of all machines no object is lost, even with one machine missing. On disks that do not sync, as
// with fsync = false, the same scenario loses objects.
func TestAcknowledgedWritesSurvivePowerCut(t *testing.T) {
	for seed := range uint64(3) {
		if lost := lossOf(t, seed, false); lost > 0 {
			t.Errorf("seed %d: %d acknowledged objects lost", seed, lost)
		}
	}
	if lost := lossOf(t, 0, true); lost == 0 {
		t.Error("nothing is lost without syncs either: the test cannot fail")
	}
}
