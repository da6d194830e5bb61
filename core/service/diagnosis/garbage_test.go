package diagnosis

import (
	"errors"
	"strings"
	"testing"

	"granary/core/cluster/membership"
	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/service/nodeinfo"
	"granary/core/store/table/gc"
	"granary/sim/sched"
)

// A paused job keeps its last error, and does not resume by itself.
func TestStalledCollectionNamesPause(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	h := &Service{Jobs: job.NewRegistry(s.NewEnv(rt.NodeID{1}, "a"))}
	for _, spec := range job.Declared() {
		h.Jobs.NewJob(spec)
	}
	j := h.Jobs.Find(gc.JobName)
	j.SetError(errors.New("a replica is offline"))
	j.Pause()

	list := h.garbageWarnings(nodeinfo.Process{}, membership.Status{})
	if len(list) != 1 || !strings.Contains(list[0].Remedy, "granary job resume gc") {
		t.Errorf("the warnings are %v", list)
	}
}
