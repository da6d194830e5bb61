package intake

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"

	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/sim/sched"
)

// TestBudget checks that large documents, but not small ones, are rejected while the budget is exhausted, and
// that a single client cannot exhaust it.
func TestBudget(t *testing.T) {
	s := sched.New(sched.Options{})
	defer s.Stop()
	b := NewMemoryBudget(s.NewEnv(rt.NodeID{1}, "node"))
	read := func(ctx context.Context, size int64) (*BodyReader, error) {
		d := b.NewBodyReader(ctx, bytes.NewReader(make([]byte, size)))
		n, err := io.Copy(io.Discard, d)
		if err == nil && n != size {
			t.Errorf("read %d bytes of %d", n, size)
		}
		return d, err
	}
	all := context.Background()
	first, err := read(all, documentBudget)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := read(all, exemptSize); err != nil {
		t.Errorf("a small document: %v", err)
	}
	second, err := read(all, 1<<20)
	if !errors.Is(err, ErrFull) {
		t.Errorf("a large document: %v, want ErrFull", err)
	}
	second.Release()
	first.Release()
	greedy, err := read(limit.WithClient(all, limit.Client{Address: "192.0.2.1"}), documentBudget)
	if !errors.Is(err, ErrFull) {
		t.Errorf("one client takes all: %v, want ErrFull", err)
	}
	if other, err := read(limit.WithClient(all, limit.Client{Address: "192.0.2.2"}), documentBudget/4); err != nil {
		t.Errorf("a second client: %v", err)
	} else {
		other.Release()
	}
	greedy.Release()
	if last, err := read(all, documentBudget); err != nil {
		t.Errorf("after all were released: %v", err)
	} else {
		last.Release()
	}
}
