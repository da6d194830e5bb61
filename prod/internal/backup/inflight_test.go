package backup

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestLargeObjectsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var limit inFlightLimit
		var hasFinished atomic.Bool
		release := limit.acquire(5 << 30)
		go func() {
			limit.acquire(5 << 30)()
			hasFinished.Store(true)
		}()
		synctest.Wait()
		limit.acquire(1 << 20)()
		if hasFinished.Load() {
			t.Error("two large objects were in flight")
		}
		release() // the test deadlocks unless the second object can now finish
	})
}
