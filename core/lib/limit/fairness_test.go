package limit

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"granary/core/rt"
	"granary/sim/sched"
)

// inSim runs f as the only node of a simulation.
func inSim(t *testing.T, f func(ctx context.Context, env *sched.Env)) {
	t.Helper()
	s := sched.New(sched.Options{Seed: 1, Shuffle: true, YieldPerMille: 50})
	defer s.Stop()
	env, done := s.NewEnv(rt.NodeID{1}, "node"), false
	env.Go("test", func() { f(env.Background(), env); done = true })
	if err := s.RunUntil(time.Hour, func() bool { return done }); err != nil {
		t.Fatal(err)
	}
}

func TestRequestContext(t *testing.T) {
	for remote, want := range map[string]string{
		"192.0.2.1:80":           "192.0.2.1/32",
		"[::ffff:192.0.2.1]:80":  "192.0.2.1/32",
		"[2001:db8:1:2:3::4]:80": "2001:db8:1:2::/64",
		"[fe80::1%eth0]:80":      "fe80::/64",
		"":                       "",
		"@":                      "",
	} {
		if got := ClientFrom(ContextForRequest(&http.Request{RemoteAddr: remote})).Address; got != want {
			t.Errorf("%q is %q, want %q", remote, got, want)
		}
	}
}

// TestSlowClientDoesNotStarveOthers lets a thousand slow requests of one client take all units. A later
// client must wait for only one release, not a thousand, even if the first client varies its access key or
// its address.
func TestSlowClientDoesNotStarveOthers(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		const units, hold = 8, time.Minute
		s, g := NewSemaphore(env, units), rt.NewGroup(env, ctx)
		slow := func(c Client) {
			g.Go("slow", func(ctx context.Context) error {
				if err := s.Acquire(ctx, c); err != nil {
					return err
				}
				defer s.Release(c, 1)
				return env.Sleep(ctx, hold)
			})
		}
		for i := range 1000 {
			slow([]Client{{"192.0.2.1", "a"}, {"192.0.2.1", fmt.Sprint("key ", i)},
				{fmt.Sprint("192.0.3.", i%250), "a"}}[i%3])
		}
		if err := env.Sleep(ctx, hold/2); err != nil {
			t.Fatal(err)
		}
		if n := s.UnitsInUse(); n != units {
			t.Errorf("alone, it holds %d of %d", n, units)
		}
		began := env.Now()
		for i := range 3 {
			honest := Client{fmt.Sprint("198.51.100.", i), "honest"}
			if err := s.Acquire(ctx, honest); err != nil {
				t.Fatal(err)
			}
			s.Release(honest, 1)
		}
		if took := env.Now() - began; took > hold {
			t.Errorf("three honest requests took %v", took)
		}
		g.Cancel()
		g.Wait()
		if s.UnitsInUse() != 0 || len(s.held) != 0 || len(s.waiting) != 0 {
			t.Errorf("at rest: %d in use, %v, %d wait", s.UnitsInUse(), s.held, len(s.waiting))
		}
	})
}

// TestClientsGetEqualShares checks that greedy clients get equal shares and leave one more share free.
func TestClientsGetEqualShares(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		for clients, want := range map[int]int{1: 60, 2: 40, 3: 30, 5: 20} {
			s, got := NewSemaphore(env, 120), make([]int, clients)
			for range 120 {
				for i := range got {
					if s.TryAcquireShare(Client{Address: fmt.Sprint(i)}, 1) {
						got[i]++
					}
				}
			}
			for _, n := range got {
				if n != want {
					t.Errorf("%d clients hold %v, want %d each", clients, got, want)
					break
				}
			}
		}
	})
}

// TestReserveGoesToNewClients checks that a greedy client cannot take the reserved units, so another client
// does not have to wait.
func TestReserveGoesToNewClients(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		s := NewSemaphore(env, 8).WithReserve(2)
		g := rt.NewGroup(env, ctx)
		greedy := Client{Address: "a"}
		for range 20 {
			g.Go("greedy", func(ctx context.Context) error { return s.Acquire(ctx, greedy) })
		}
		env.Sleep(ctx, time.Second)
		for range 3 { // another client need not wait, and what it returns stays spare
			if other := (Client{Address: "b"}); s.Acquire(ctx, other) == nil {
				s.Release(other, 1)
			}
		}
		if s.Release(greedy, 1); s.UnitsHeldBy(greedy) != 6 {
			t.Errorf("one client holds %d of 8, want 6", s.UnitsHeldBy(greedy))
		}
		g.Cancel()
		g.Wait()
	})
}

func TestLimiter(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		const (
			rate  = 100
			every = 10 * time.Millisecond
			burst = 50 * time.Millisecond
		)
		l, rng := NewLimiter(env, rate, burst), env.Rand("test")
		tokens, last := burst, env.Now()
		for i := range 2 * sweepThresholdMin {
			if err := env.Sleep(ctx, time.Duration(rng.IntN(30))*time.Millisecond/2); err != nil {
				t.Fatal(err)
			}
			now := env.Now()
			tokens, last = min(tokens+now-last, burst), now
			wait, want := every-tokens, tokens >= every
			if want {
				tokens, wait = tokens-every, 0
			}
			if got, ok := l.Reserve("a", 1, 0); ok != want || got != wait {
				t.Fatalf("at %v: %v after %v, want %v after %v", now, ok, got, want, wait)
			}
			if _, ok := l.Reserve(fmt.Sprint("other ", i), 1, 0); !ok {
				t.Fatal("another name is limited as well")
			}
		}
		if len(l.fullAt) > sweepThresholdMin {
			t.Errorf("%d names are kept", len(l.fullAt))
		}
	})
}

// TestRequestsAreDelayed sends simultaneous requests above the request rate.
func TestRequestsAreDelayed(t *testing.T) {
	for _, tt := range []struct {
		name                     string
		rate                     int64
		addresses, sent, allowed int
	}{
		{name: "the burst and five more seconds", rate: 10, addresses: 1, sent: 120, allowed: 100},
		{name: "one credential at many addresses", rate: 10, addresses: 120, sent: 120, allowed: 100},
		{name: "both delays together", rate: 10, addresses: 2, sent: 200, allowed: 100},
		{name: "half of the queue", rate: 200, addresses: 1, sent: 2000, allowed: 1000 + delayedRequestsMax/2},
	} {
		inSim(t, func(ctx context.Context, env *sched.Env) {
			r := NewClientRateLimiter(env, tt.rate, 0)
			began := env.Now()
			allowed := 0
			g := rt.NewGroup(env, ctx)
			for i := range tt.sent {
				g.Go("request", func(ctx context.Context) error {
					ctx, err := r.AdmitByAddress(WithClient(ctx, Client{Address: strconv.Itoa(i % tt.addresses)}))
					if err == nil {
						_, err = r.AdmitByCredential(ctx, "key")
					}
					if exceeded, ok := errors.AsType[*RateError](err); ok && exceeded.RetryAfter() > 0 {
						return nil
					}
					allowed++
					return err
				})
			}
			err := g.Wait()
			if took := env.Now() - began; err != nil || allowed != tt.allowed || took > requestDelayMax {
				t.Errorf("%s: %d requests were allowed within %v, want %d: %v", tt.name, allowed, took, tt.allowed, err)
			}
		})
	}
}

// TestClientRates checks that a client with a large byte backlog gets a retry time, and that bodies are throttled to
// the byte rate.
func TestClientRates(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		const perSecond = 1 << 20
		r, c := NewClientRateLimiter(env, 10, perSecond), Client{Address: "192.0.2.1"}
		refused := func() (fast *RateError) {
			if err := r.Admit(ctx, c.Address); err != nil && !errors.As(err, &fast) {
				t.Fatal(err)
			}
			return fast
		}
		if err := refused(); err != nil {
			t.Fatalf("without a backlog: %v", err)
		}
		began := env.Now()
		ctx = WithClient(ctx, c)
		req := httptest.NewRequestWithContext(ctx, http.MethodPut, "/",
			strings.NewReader(strings.Repeat("x", 10*perSecond)))
		w, req := r.Throttle(httptest.NewRecorder(), req, &ctx)
		buf, n := make([]byte, perSecond), 0
		for {
			m, err := req.Body.Read(buf)
			if n += m; err != nil {
				break
			}
		}
		if m, err := w.Write(make([]byte, 10*perSecond)); err != nil {
			t.Fatal(err)
		} else if n += m; n != 20*perSecond {
			t.Fatalf("%d bytes", n)
		}
		if took := env.Now() - began; took != 15*time.Second {
			t.Errorf("20 s of bytes after a burst of 5 s took %v", took)
		}
		r.bytes.Reserve(c.Address, 20*perSecond, time.Hour)
		if err := refused(); err == nil || err.RetryAfter() != 10 || err.Resource != "bytes" {
			t.Errorf("20 s behind: %v", err)
		}
		if err := (*ClientRateLimiter)(nil).Admit(ctx, "a"); err != nil {
			t.Error(err)
		}
	})
}

// TestThrottledTransferIsCancellable checks that a throttled transfer ends when the context of its work is
// done, and not only when its connection closes.
func TestThrottledTransferIsCancellable(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		r, limit := NewClientRateLimiter(env, 0, 1), 10*time.Second
		ctx = WithClient(ctx, Client{Address: "192.0.2.1"})
		w, _ := r.Throttle(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil), &ctx)
		ctx, cancel := env.WithTimeout(ctx, limit)
		defer cancel()
		_, err := w.Write(make([]byte, 100))
		if !errors.Is(err, context.DeadlineExceeded) || env.Now() != limit {
			t.Errorf("after %v: %v", env.Now(), err)
		}
	})
}
