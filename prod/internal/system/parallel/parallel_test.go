package parallel

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestErrors(t *testing.T) {
	errList, errCall := errors.New("list"), errors.New("call")
	values := func(yield func(int, error) bool) { _ = yield(1, nil) && yield(2, nil) && yield(0, errList) }
	for failing, want := range map[int]error{0: errList, 2: errCall} {
		synctest.Test(t, func(t *testing.T) {
			err := ForEach(t.Context(), 2, values, func(ctx context.Context, n int) error {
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
