package integration

import (
	"strings"
	"testing"
	"time"

	"granary/core/rt"
)

// A recovered panic appears in the status of every node, and raises an alert.
func TestPanicIsReported(t *testing.T) {
	c, nodes := newAlertChecker(t, 1, "")
	env := nodes[1].Env
	env.Go("task", func() { _ = rt.Guard(env, "task", func() error { panic(rt.InjectedPanic("bug")) }) })
	c.run(time.Minute)
	for i := range nodes {
		if status := c.call(i, "GET", "/v1/status", ""); strings.Count(status, `(panics: 1)"`) != 1 {
			t.Errorf("node %d does not warn once: %s", i, status)
		}
	}
	if !c.active["panic/"+nodes[1].ID.String()+"/"] || len(c.faults) > 0 {
		t.Errorf("active alerts: %v; faults: %v", c.active, c.faults)
	}
}
