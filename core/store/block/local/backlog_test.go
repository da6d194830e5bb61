package local

import (
	"context"
	"testing"

	"granary/core/lib/job"
	"granary/sim/sched"
)

// The callbacks of two transactions can run in either order. An empty queue must not leave its job unfinished.
func TestRemovalIsCountedBeforeItsAddition(t *testing.T) {
	inSim(t, func(_ context.Context, env *sched.Env) {
		j := job.NewRegistry(env).NewJob(job.Spec{Name: "test", Unit: "blocks"})
		b := newBacklog(Config{Env: env}, j, keyDelete)
		key, entry := deleteQueueKey(1, Hash{}), []byte{}
		b.applyChange(key, entry, nil)
		b.applyChange(key, nil, entry)
		if s := b.job.State(); b.Len() != 0 || s.Done != s.Total {
			t.Errorf("the queue has %d entries, and its job has done %d of %d", b.Len(), s.Done, s.Total)
		}
	})
}
