package integration

import (
	"testing"
	"time"

	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// No confirmation applies a new erasure code with which the loss of a zone would destroy data.
func TestFragileCodeIsRefused(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("erasure: a fragile code is not refused") {
		o := world.DefaultOptions(1,
			netsim.UniformTopology("six", 3, 2, netsim.Path{Delay: time.Millisecond}, netsim.Path{}))
		w, c := withBucket(t, o, mutant)
		if err := w.CheckFragileCodeRefused(w.Machines[0]); (err != nil) != (mutant != "") {
			t.Errorf("mutant %q: %v", mutant, err)
		}
		c.post("/v1/layout/params", map[string]string{"code": "3+1"}, "")
		code, text := sendAdminRequest(t, w, 0, "POST", "/v1/layout/apply", `{"yes":true}`, nil)
		if (code != 400) != (mutant != "") {
			t.Errorf("mutant %q: %d %s", mutant, code, text)
		}
	}
}
