package object

import (
	"context"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/table"
)

// overwritesThatWereTransitioned overwrites an object at each step of its transition, and counts the cases in which
// the new object got the class that was meant for the old one.
func overwritesThatWereTransitioned(t *testing.T, mutants ...string) (wrong int) {
	c := newClusterOf(t, 1, 16*kib, flat(), table.GCConfig{}, mutants...)
	a, other := c.nodes[0], c.nodes[1]
	b := &bucket.Bucket{
		ID: testBucket,
		Lifecycle: lifecycle.Rules{{
			Filter:      lifecycle.Filter{SizeMin: 1, SizeMax: 3},
			Transitions: []lifecycle.Transition{{Class: "GLACIER"}},
		}},
	}
	var transitions int64
	for delay := time.Duration(0); delay < 5*roundTrip; delay += roundTrip / 4 {
		a.writes("k", "old")
		c.Run(time.Second)
		overwritten := rt.NewFuture[struct{}](other.Env)
		other.Group.Go("overwrite", func(ctx context.Context) error {
			err := other.Env.Sleep(ctx, delay)
			if err == nil {
				_, err = put(ctx, other.store, "k", []byte("larger"))
			}
			overwritten.Set(struct{}{}, err)
			return nil
		})
		// The outcome of a transition that races with a write may be unknown.
		_ = a.do(func(ctx context.Context, s *Store) error {
			done, err := nodeOf(s).expirer.ExpirePage(ctx, b, a.Env.Wall(), nil)
			transitions += done.Transitions
			return err
		})
		other.must(func(ctx context.Context, s *Store) error {
			if _, err := overwritten.Get(ctx); err != nil {
				return err
			}
			info, err := s.Head(ctx, testBucket, "k", "")
			if StorageClassOf(info.Headers) != ClassStandard {
				wrong++
			}
			return err
		})
		a.expectContent("k", []byte("larger"))
	}
	if transitions == 0 {
		t.Error("no transition was faster than the overwrite")
	}
	return wrong
}

// TestTransitionSparesOverwrite checks that a transition neither undoes a concurrent write nor changes its class.
func TestTransitionSparesOverwrite(t *testing.T) {
	if n := overwritesThatWereTransitioned(t); n > 0 {
		t.Errorf("%d new objects were transitioned", n)
	}
}

// TestUploadIDCarriesCoding checks that a standard upload cannot get the ID of a coded one by chance.
func TestUploadIDCarriesCoding(t *testing.T) {
	if coded := (UploadID{1}).WithCoding(true); !coded.IsCoded() || coded.WithCoding(false).IsCoded() {
		t.Errorf("%v and %v", coded, coded.WithCoding(false))
	}
}
