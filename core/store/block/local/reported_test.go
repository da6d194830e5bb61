package local

import (
	"context"
	"errors"
	"testing"

	"granary/core/lib/limit"
	"granary/sim/sched"
)

// A report that cannot be checked for lack of a buffer is kept, and does not ask for a scrub.
func TestReportSurvivesOverload(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		s := &Store{
			env:       env,
			lock:      env.NewLock(),
			hashLocks: limit.NewKeyedMutex[Hash](env),
			checking:  NewMemory(env).NewPool("checking", 1),
		}
		defer s.checking.TryAcquire(ctx).Release()
		s.queueReport(Hash{1})
		c := &FileScrubber{s: s}
		complete, err := c.CheckReported(ctx)
		if !complete || !errors.Is(err, limit.ErrOverloaded) || !c.HasReports() {
			t.Errorf("complete %v, error %v, report kept %v", complete, err, c.HasReports())
		}
	})
}
