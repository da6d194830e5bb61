package integration

import (
	"testing"
	"time"

	"granary/sim/sched"
)

// keptGone deletes an object while one of three machines is down for an hour. Then another machine loses its
// store, the first one restarts, and the third one, which alone has the tombstone, fails. It reports whether
// the object stays deleted, for every client and at the end.
func keptGone(t *testing.T, mutant string) (gone bool) {
	t.Helper()
	w, c := spareWorld(t, 3, mutant)
	knows := w.Machines[0]
	loses := w.Machines[1]
	away := w.Machines[2]
	c.expect(200, "PUT", "/photos/x", []byte("meow"))
	w.mustRun(t, 5*time.Second)
	w.Crash(away)
	w.mustRun(t, time.Second)
	c.expect(204, "DELETE", "/photos/x", nil)
	w.mustRun(t, time.Hour)
	w.loseStoreAndRejoin(t, loses, knows)
	w.Boot(away)
	w.Crash(knows)
	w.mustRun(t, 2*time.Second)
	c.at = 3
	gone = true
	for range 5 {
		gone = gone && c.do("GET", "/photos/x", nil, "X-Granary-Consistency", "read-after-write").Code != 200
		gone = gone && c.do("GET", "/photos/x", nil).Code != 200
		w.mustRun(t, 5*time.Second)
	}
	w.Boot(knows)
	err := w.Sched.RunUntil(2*time.Minute, func() bool { return isInSync(loses) })
	if err != nil && mutant == "" {
		t.Fatal(w.DescribeMigration())
	}
	for at := range w.Machines {
		c.at = at
		gone = gone && c.do("GET", "/photos/x", nil).Code == 404
	}
	return gone
}

// A tombstone is never dropped because of its age alone, while a replica may not have it. A store that lost
// its data does not vote until it is in sync again.
func TestDeletedObjectStaysDeleted(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: a syncing store votes") {
		if gone := keptGone(t, mutant); gone != (mutant == "") {
			t.Errorf("with mutant %q: the object stays deleted: %v", mutant, gone)
		}
	}
}
