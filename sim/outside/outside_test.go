package outside

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/rt"
	"granary/sim/sched"
)

// TestClient checks that a request takes virtual time, is routed by host, and can fail without a response.
func TestClient(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	env := s.NewEnv(rt.NodeID{1}, "a")
	var got []string
	c := Servers{"hook:1": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		got = append(got, r.Method+" "+r.Host+r.RequestURI+" "+string(body))
		if string(body) == "break" {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(202)
	})}.Client(env)
	post := func(ctx context.Context, url, body string) (int, error) {
		r, err := http.NewRequestWithContext(ctx, "POST", url, strings.NewReader(body))
		if err != nil {
			t.Error(err)
		}
		answer, err := c.Do(r)
		if err != nil {
			return 0, err
		}
		return answer.StatusCode, answer.Body.Close()
	}
	env.Go("test", func() {
		if code, err := post(env.Background(), "http://hook:1/a?b", "x"); code != 202 || err != nil {
			t.Error(code, err)
		}
		if env.Now() != 2*oneWayDelay {
			t.Errorf("an answer after %v", env.Now())
		}
		if _, err := post(env.Background(), "http://hook:1/", "break"); !errors.Is(err, ErrBroken) {
			t.Error(err)
		}
		if _, err := post(env.Background(), "http://hook:2/", ""); err == nil {
			t.Error("an answer without a server")
		}
		ctx, cancel := env.WithTimeout(env.Background(), oneWayDelay/2)
		defer cancel()
		if _, err := post(ctx, "http://hook:1/", "late"); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
	})
	if err := s.Run(time.Minute); err != nil {
		t.Fatal(err)
	}
	if want := "POST hook:1/a?b x|POST hook:1/ break"; strings.Join(got, "|") != want {
		t.Errorf("got %q", got)
	}
}
