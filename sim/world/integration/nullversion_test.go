package integration

import (
	"strings"
	"testing"
	"time"

	"granary/sim/sched"
)

// TestMonotonicReadStoresNoNullVersion: with two replicas, a monotonic read often writes its result back. That must
// not create a version row for an unversioned object, which would outlive the object.
func TestMonotonicReadStoresNoNullVersion(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: a monotonic read stores a null version") {
		w, c := withBucket(t, replicaOptions(2), mutant)
		c.expect(200, "PUT", "/photos/k", []byte("deleted"))

		// The marker is read without its content, so it is written back only if the other replica's reply is late.
		w.Machines[1].SetPaused(true)
		w.Sched.After(time.Second, func() { w.Machines[1].SetPaused(false) })
		c.do("GET", "/photos?versions&key-marker=k&version-id-marker=null", nil, "X-Granary-Consistency", "monotonic")
		c.expect(204, "DELETE", "/photos/k", nil)

		listing := c.from(1).expect(200, "GET", "/photos?versions", nil).Body.String() +
			c.expect(200, "GET", "/photos?versions", nil).Body.String()
		if strings.Contains(listing, "<Key>") != (mutant != "") {
			t.Errorf("mutant %q: after the deletion, the nodes list %s", mutant, listing)
		}
	}
}
