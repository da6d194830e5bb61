//go:build mutants

package nat

import "testing"

// TestAttacksSucceedWithoutTheirChecks checks that each attack fails only because of the check that its mutant
// removes.
func TestAttacksSucceedWithoutTheirChecks(t *testing.T) {
	for i, mutant := range []string{"nat: a join token may open tunnels", "nat: the target need not be a member",
		"nat: the relay's admission is trusted", "nat: a relay may pose as the caller",
		"nat: streams outlive a removal", "nat: streams are not bounded"} {
		c := newCluster(t, 1, "onn", 1, mutant)
		if attacks[i].mutant != mutant || !attacks[i].run(c.hosts[0], c.hosts[1], c.hosts[2]) {
			t.Errorf("the mutant was not detected: %s", mutant)
		}
	}
}
