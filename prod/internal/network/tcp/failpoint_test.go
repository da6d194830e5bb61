//go:build failpoints

package tcp

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pingcap/failpoint"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

const prefix = "tcp/"

func enable(t *testing.T, name string) {
	t.Helper()
	if err := failpoint.Enable(prefix+name, `1*return("here")`); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { failpoint.Disable(prefix + name) })
}

// After a crash at any step, the next start loads or creates a complete key, and later starts load the same
// key.
func TestKeyCrash(t *testing.T) {
	for _, step := range []string{"key-created", "key-synced", "key-renamed"} {
		path := filepath.Join(t.TempDir(), "node.key")
		enable(t, step)
		injected := "failpoint tcp/" + step + ": here"
		if _, err := LoadOrCreateNodeKey(path, nil); err == nil || !strings.Contains(err.Error(), injected) {
			t.Errorf("%s: %v, want the injected error", step, err)
		}
		first, err := LoadOrCreateNodeKey(path, nil)
		if err != nil {
			t.Fatalf("%s: %v", step, err)
		}
		if again, err := LoadOrCreateNodeKey(path, nil); err != nil || again != first {
			t.Errorf("%s: another key was loaded, %v", step, err)
		}
	}
}

// A connection that breaks during a call fails that call and is replaced.
func TestBrokenConnections(t *testing.T) {
	for _, point := range []string{"write", "read"} {
		var eps [2]*rpc.Endpoint
		for i, n := range []byte{30, 40} {
			nd := node(t, n)
			nd.Transport.Admit(func(rt.NodeID) bool { return true })
			cfg := rpc.DefaultConfig()
			cfg.Clock = stoppedClock{}
			eps[i] = rpc.New(nd.Env, nd.Transport, cfg)
			t.Cleanup(func() { eps[i].Close() })
		}
		eps[0].SetHooks(allTo(eps[1].Addr()))
		rpc.Handle(eps[1], benchCall, echo)
		eps[0].Start()
		eps[1].Start()
		call := func() error {
			_, err := benchCall.Call(context.Background(), eps[0], eps[1].Self(), small())
			return err
		}
		if err := call(); err != nil {
			t.Fatal(err)
		}
		enable(t, point)
		if err := call(); !errors.Is(err, rpc.ErrConnLost) {
			t.Errorf("%s: %v, want ErrConnLost", point, err)
		}
		if err := call(); err != nil {
			t.Errorf("%s: the call after it: %v", point, err)
		}
	}
}
