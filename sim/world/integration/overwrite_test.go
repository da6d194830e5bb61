package integration

import (
	"bytes"
	"testing"
	"time"

	"granary/core/store/table"
	"granary/sim/world"
)

// oldOutlives overwrites an object, but the new version reaches only one replica. That one frees the old
// version as soon as it may, and then fails. It reports whether one of the two versions is still there as a
// whole.
func oldOutlives(t *testing.T) bool {
	t.Helper()
	topology := presetTopology(t, "3dc-100ms-flat")
	topology.Nodes = oneOfEachZone(topology.Nodes)
	o := world.DefaultOptions(5, topology)
	o.PauseAntiEntropy = true // otherwise anti-entropy copies it soon
	o.GC = table.GCConfig{WriteMax: time.Minute, ReadMax: time.Minute, Interval: 15 * time.Second}
	w, c := withBucket(t, o)
	old := bytes.Repeat([]byte("meow"), 50_000) // in blocks
	c.expect(200, "PUT", "/photos/x", old)
	w.mustRun(t, 5*time.Second)
	alone := w.Machines[2]
	alone.Node.Tables().StoreLocallyFirstForTest()
	c.ok(w.Net.Model().Isolate(alone.Name))
	if got := c.from(2).do("PUT", "/photos/x", []byte("new")); got.Code != 503 {
		t.Fatalf("a write of one replica: %d", got.Code)
	}
	c.ok(w.Net.Model().EndIsolation(alone.Name))
	w.mustRun(t, 20*time.Minute)
	w.Crash(alone)
	w.mustRun(t, 5*time.Second)
	got := c.from(0).do("GET", "/photos/x", nil)
	body := got.Body.Bytes()
	return got.Code == 200 && (bytes.Equal(body, old) || string(body) == "new")
}

// A replaced version is freed only when all replicas have its successor, never because one replica has it. A
// failed overwrite leaves the old object intact, or replaces it everywhere.
func TestOldVersionSurvivesFailedOverwrite(t *testing.T) {
	if !oldOutlives(t) {
		t.Error("neither version is there")
	}
}
