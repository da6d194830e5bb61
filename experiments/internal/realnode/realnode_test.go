package realnode

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"time"

	"granary/bench/parallel"
	"granary/core/lib/kv"
	"granary/sim/testbed"
)

// counterStore counts its writes without a lock, before, within and after each commit.
type counterStore struct {
	*testbed.Node
	count int
}

func (s *counterStore) increment() {
	previous := s.count
	runtime.Gosched()
	s.count = previous + 1
}

func (s *counterStore) Put(ctx context.Context, key string, value []byte) error {
	s.increment()
	defer s.increment()
	return s.KV.Update(ctx, func(tx kv.Writer) error {
		s.increment()
		tx.Put([]byte(key), value)
		return nil
	})
}

func (s *counterStore) Get(_ context.Context, key string) (text []byte, err error) {
	err = s.KV.View(func(tx kv.Reader) error {
		text = fmt.Appendf(nil, "%s %d", tx.Get([]byte(key)), s.count)
		return nil
	})
	return text, err
}

func TestTasksRunOneAtATime(t *testing.T) {
	clients, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer clients.Close()
	config := Config{Members: []Member{{"a1", "a", "127.0.0.1:0"}}, Dir: t.TempDir(), Timeout: time.Minute}
	go func() {
		open := func(n *testbed.Node) (testbed.Store, error) { return &counterStore{Node: n}, nil }
		Serve(config, open, clients)
		clients.Close() // after a failure, so that the requests fail too
	}()

	send := func(method, value string) (string, error) {
		req, _ := http.NewRequest(method, "http://"+clients.Addr().String()+"/b/a%20key", strings.NewReader(value))
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		return string(text), err
	}
	if err := parallel.All(100, func(int) error { _, err := send(http.MethodPut, "value"); return err }); err != nil {
		t.Fatal(err)
	}
	if got, err := send(http.MethodGet, ""); got != "value 300" {
		t.Errorf("got %q, %v; want the value and 300 increments", got, err)
	}
}
