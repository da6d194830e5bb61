package integration

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	k2v "granary/core/api/k2v/client"
	items "granary/core/store/k2v"
	"granary/sim/sched"
)

// runAsClient runs f as a client outside the cluster.
func (w *testWorld) runAsClient(t *testing.T, f func(ctx context.Context) error) {
	t.Helper()
	if err := w.Do(10*time.Minute, f); err != nil {
		t.Fatal(err)
	}
}

// A write that leaves another client's value in place returns no token. Such a token would cover a value that
// the client never read, and its next write would delete that value.
func TestK2VTokenNeverCoversUnreadSibling(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: token covers siblings") {
		w, c := newBucket(t, 1, mutant)
		ctx, values := w.Env.Background(), []k2v.Value(nil)
		w.runAsClient(t, func(context.Context) error {
			k := k2vClient(w, 0, c.key)
			k.Bucket = "photos"
			if _, err := k.Insert(ctx, "pk", "sk", "", k2v.Value("theirs")); err != nil {
				return err
			}
			token, err := k.Insert(ctx, "pk", "sk", "", k2v.Value("mine"))
			if err != nil {
				return err
			}
			if token != "" { // as a client with a token would continue
				if _, err := k.Insert(ctx, "pk", "sk", token, k2v.Value("mine again")); err != nil {
					return err
				}
			}
			item, err := k.Read(ctx, "pk", "sk")
			values = item.Values
			return err
		})
		theirs := slices.ContainsFunc(values, func(v k2v.Value) bool { return string(v) == "theirs" })
		if theirs != (mutant == "") {
			t.Errorf("mutant %q: %q are left", mutant, values)
		}
	}
}

// A node that lost its store writes under another writer id. Its clock is set back, so it would otherwise
// reuse old numbers, and two values would count as one.
func TestK2VNewStoreUsesNewWriterID(t *testing.T) {
	w, c := spareWorld(t, 2)
	lost := w.Machines[0]
	write := func(value string) (writers []uint64) {
		ctx := w.Env.Background()
		w.runAsClient(t, func(context.Context) error {
			k := k2vClient(w, 0, c.key)
			k.Bucket = "photos"
			token, err := k.Insert(ctx, "pk", value, "", k2v.Value(value))
			if err != nil {
				return err
			}
			seen, err := items.ParseToken(string(token))
			for _, d := range seen {
				writers = append(writers, d.Node)
			}
			return err
		})
		return writers
	}
	lost.SetWallOffset(30 * time.Second)
	before := write("before")
	w.Crash(lost)
	lost.SetWallOffset(0)
	w.loseStoreAndRejoin(t, lost, w.Machines[1])
	if err := w.Sched.RunUntil(2*time.Minute, func() bool { return isInSync(lost) }); err != nil {
		t.Fatal(w.DescribeMigration())
	}
	after := write("after")
	if len(before) != 1 || len(after) != 1 || before[0] == after[0] {
		t.Errorf("writer %x before the store was lost, %x after", before, after)
	}
}

// A token with a timestamp in the far future is refused. Otherwise the node would adopt the time into its
// clock, which would then overflow.
func TestK2VFutureTokenIsRejected(t *testing.T) {
	w, c := newBucket(t, 1)
	ctx := w.Env.Background()
	w.runAsClient(t, func(context.Context) error {
		k := k2vClient(w, 0, c.key)
		k.Bucket = "photos"
		token, err := k.Insert(ctx, "pk", "sk", "", k2v.Value("one"))
		if err != nil {
			return err
		}
		seen, err := items.ParseToken(string(token))
		if err != nil {
			return err
		}
		forged := slices.Clone(seen)
		forged[0].Time = 1 << 63
		_, err = k.Insert(ctx, "pk", "sk", k2v.CausalityToken(items.EncodeToken(forged)), k2v.Value("forged"))
		var refused *k2v.Error
		if !errors.As(err, &refused) || refused.Status != 400 {
			t.Errorf("a token of the far future: %v", err)
		}
		if _, err = k.Insert(ctx, "pk", "sk", token, k2v.Value("two")); err != nil {
			return err
		}
		item, err := k.Read(ctx, "pk", "sk")
		if len(item.Values) != 1 || string(item.Values[0]) != "two" {
			t.Errorf("then there is %q", item.Values)
		}
		return err
	})
}
