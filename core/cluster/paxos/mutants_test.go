//go:build mutants

package paxos

import (
	"testing"

	"github.com/anishathalye/porcupine"
)

// TestBrokenPromise checks that a voter that accepts a ballot below its promise is detected.
func TestBrokenPromise(t *testing.T) {
	for seed := range uint64(60) {
		c := newTestCluster(t, seed, "register: broken promise")
		c.storm()
		if c.linearizable() == porcupine.Illegal {
			t.Logf("noticed after %d seeds", seed+1)
			return
		}
	}
	t.Error("no seed of 60 noticed")
}
