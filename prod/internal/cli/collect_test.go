package cli

import (
	"strings"
	"testing"
	"time"

	"granary/sim/testtier"
)

// Real nodes collect a deleted key, and a data directory from before the deletion does not bring it back.
func TestDeletedKeyIsCollected(t *testing.T) {
	if testtier.Repetitions(0, 1) == 0 {
		t.Skip("waits for the minimum age of garbage, which is a minute; run make test-long")
	}
	t.Parallel()
	s := newSandbox(t)
	s.env = append(s.env, "GRANARY_GC_MAX_REQUEST_DURATION=1m", "GRANARY_LOG_LEVEL=info")
	s.startCluster()
	s.at = "gamma"
	s.run("granary key create kept")
	id := s.find(`GK[0-9a-f]{24}`, "granary key create doomed")
	s.stopNode("gamma")
	s.run("cp -a gamma image")
	s.startNode("gamma", "granary server")
	s.at = "alpha"
	s.run("granary key delete " + id)

	await := func(event string, happened func() bool) {
		for late, tick := time.After(2*time.Minute+testTimeout), time.Tick(time.Second); !happened(); {
			select {
			case <-tick:
			case <-late:
				t.Fatal("timed out waiting until", event)
			}
		}
	}
	await("the key is collected", func() bool {
		logs := s.nodes["alpha"].output() + s.nodes["beta"].output() + s.nodes["gamma"].output()
		return strings.Contains(logs, "collected the records of deleted keys")
	})

	// The first start detects the rollback, and exits.
	s.stopNode("gamma")
	s.run("rm -r gamma && mv image gamma")
	s.at = "gamma"
	s.start("exec granary server", "GRANARY_PEERS_ADVERTISE="+freePort(t), "GRANARY_S3_LISTEN=127.0.0.1:0",
		"GRANARY_K2V_LISTEN=127.0.0.1:0", "GRANARY_WEB_LISTEN=127.0.0.1:0").awaitExit()
	s.startNode("gamma", "granary server")
	await("the restored node drops the key", func() bool { return !strings.Contains(s.run("granary key list"), id) })
	for _, s.at = range []string{"alpha", "beta", "gamma"} {
		s.stopNode(s.at)
		s.find(`(?s)"key": 1,.*"range tombstone": 1\b`, "granary check --json")
	}
}
