package tcp

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"granary/core/lib/rpc"
)

// The steps are successive dials, on a simulated clock. None of them may spend its whole deadline on the lookup.
func TestLookupOutlivesItsDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow = 10 * time.Second
		errDown := errors.New("all name servers are down")
		r := &hostResolver{ctx: t.Context(), hosts: map[string]*hostState{}}
		for _, step := range []struct {
			name         string
			delay        time.Duration
			answer, want string
			wantErr      error
		}{
			{"the first lookup is slow", slow, "10.0.0.1", "", rpc.ErrLookupPending},
			{"its answer serves the next dial", slow, "10.0.0.2", "10.0.0.1", nil},
			{"so does a changed address", slow, "", "10.0.0.2", nil},
			{"a failed lookup keeps the address", slow, "", "10.0.0.2", errDown},
			{"a prompt answer is used at once", time.Millisecond, "10.0.0.3", "10.0.0.3", nil},
		} {
			r.lookupHost = func(ctx context.Context, _ string) ([]string, error) {
				time.Sleep(step.delay)
				if step.answer == "" {
					return nil, errDown
				}
				return []string{step.answer}, ctx.Err()
			}

			ctx, cancel := context.WithTimeout(t.Context(), rpc.DefaultConfig().DialTimeout)
			ips, err := r.resolve(ctx, "paris.example.org")
			if strings.Join(ips, ",") != step.want || !errors.Is(err, step.wantErr) || ctx.Err() != nil {
				t.Errorf("%s: addresses %q, error %v, context %v", step.name, ips, err, ctx.Err())
			}
			cancel()
			time.Sleep(slow)
			synctest.Wait()
		}
	})
}
