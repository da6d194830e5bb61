package integration

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"granary/sim/outside"
	"granary/sim/world"
)

// TestVault: a wrapped key is hidden, and only the right root and info unwrap it.
func TestVault(t *testing.T) {
	var v world.FakeVault
	root, key := []byte("root"), bytes.Repeat([]byte("k"), 32)
	public, _ := v.PublicKey(root)
	wrapped, _ := v.Wrap(public, []byte("info"), key)
	got, err := v.Unwrap(root, []byte("info"), wrapped)
	if err != nil || !bytes.Equal(got, key) || bytes.Contains(wrapped, key[:8]) {
		t.Errorf("%q became %q, then %q: %v", key, wrapped, got, err)
	}
	for _, wrong := range [][2]string{{"another", "info"}, {"root", "another"}} {
		if _, err := v.Unwrap([]byte(wrong[0]), []byte(wrong[1]), wrapped); err == nil {
			t.Errorf("root and info %q unwrap the key", wrong)
		}
	}
}

// TestMailConfig: requests reach both endpoints of a machine. They end with their context, and with the node.
func TestMailConfig(t *testing.T) {
	w, err := newFormedCluster(t, world.ThreeZoneOptions(1, 100*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	key, err := w.MakeMailKey()
	if err != nil {
		t.Fatal(err)
	}
	c := w.MailConfig(w.Env, 1, key)
	c.S3.Name, c.K2V.Bucket = "mail", "mail"
	err = w.Do(time.Minute, func(ctx context.Context) error {
		if err := c.S3.CreateBucket(ctx); err != nil {
			return err
		}
		if _, err := c.S3.Put(ctx, "object", nil, strings.NewReader("text"), 4); err != nil {
			return err
		}
		if m := w.Machines[1]; !m.ContainsText("text") || m.ContainsText("other text") {
			t.Error("the machine does not hold exactly what was stored")
		}
		short, cancel := w.Env.WithTimeout(ctx, time.Second)
		defer cancel()
		if _, err := c.K2V.Poll(short, "p", "s", "", time.Minute); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a poll beyond its deadline: %v", err)
		}
		if _ = w.Env.Sleep(ctx, time.Second); strings.Contains(w.Sched.DescribeTasks(), "/request#") {
			t.Errorf("the handler of a cancelled request still runs:\n%s", w.Sched.DescribeTasks())
		}
		w.Sched.After(time.Second, func() { w.Crash(w.Machines[1]) })
		if _, err := c.K2V.Poll(ctx, "p", "s", "", time.Minute); !errors.Is(err, outside.ErrBroken) {
			t.Errorf("a poll at a node that crashes: %v", err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
