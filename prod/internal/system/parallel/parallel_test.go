package parallel

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"granary/core/s3/transfer"
)

func TestErrors(t *testing.T) {
	errList, errCall := errors.New("list"), errors.New("call")
	values := func(yield func(int, error) bool) { _ = yield(1, nil) && yield(2, nil) && yield(0, errList) }
	for failing, want := range map[int]error{0: errList, 2: errCall} {
		synctest.Test(t, func(t *testing.T) {
			err := ForEach(t.Context(), values, NoContent, func(ctx context.Context, n int) error {
				if n == failing {
					return errCall
				}
				time.Sleep(time.Second)
				if isCancelled := ctx.Err() != nil; isCancelled != (want == errCall) {
					t.Errorf("after the error %q, the call was cancelled: %v", want, isCancelled)
				}
				return ctx.Err()
			})
			if err != want {
				t.Errorf("got %v, want %v", err, want)
			}
		})
	}
}

func TestSizeLimitsConcurrency(t *testing.T) {
	const calls = 320
	for size, wantWaves := range map[int64]time.Duration{1000: 3, 8 << 20: calls / transfer.Workers} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			err := ForEach(t.Context(), Values(make([]int, calls)), func(int) int64 { return size },
				func(context.Context, int) error {
					time.Sleep(time.Second)
					return nil
				})
			// A worker and a place in the window become free at the same instant, in either order.
			if waves := time.Since(began) / time.Second; waves < wantWaves || waves > wantWaves+2 || err != nil {
				t.Errorf("size %d: %d waves and error %v, want %d waves", size, waves, err, wantWaves)
			}
		})
	}
}
