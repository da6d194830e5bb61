package quota

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
	"granary/core/store/table/merkle"
	"granary/sim/sched"
)

// fakeStore has buckets of one owner, and counts how often it is asked.
type fakeStore struct {
	objects map[bucket.BucketID]map[object.Key]int64 // sizes, with the charge for metadata
	trash   object.TrashUsage
	quota   bucket.Quota // of the owner
	owned   []bucket.BucketID
	asked   int
	fails   error
	lag     func() // of an answer
}

func (s *fakeStore) Usage(ctx context.Context, b bucket.BucketID) (u object.Usage, err error) {
	if ctx.Err() != nil {
		return u, ctx.Err()
	}
	s.asked++
	s.lag()
	for _, size := range s.objects[b] {
		u = u.Add(object.Usage{Objects: 1, Bytes: size})
	}
	u.Bytes, u.Trash = u.Bytes+s.trash.Bytes, s.trash
	return u, s.fails
}

func (s *fakeStore) Head(_ context.Context, b bucket.BucketID, k object.Key, _ string) (object.Info, error) {
	size, ok := s.objects[b][k]
	if !ok {
		return object.Info{}, fmt.Errorf("%s: %w", k, object.ErrNoSuchKey)
	}
	return object.Info{Size: size - object.EstimateQuotaBytes(k, nil)}, nil
}

// noItems is a store without K2V items.
type noItems struct{}

func (noItems) Usage(context.Context, bucket.BucketID) (merkle.Usage, error) {
	return merkle.Usage{}, nil
}

func (s *fakeStore) KeyQuota(identity.KeyID) (q bucket.Quota, owned []bucket.BucketID, err error) {
	if s.quota == q {
		return q, nil, nil
	}
	return s.quota, s.owned, nil
}

// client writes through one node.
type client struct {
	*Enforcer
	w *fakeStore
}

// put stores an object if the quotas allow it.
func (c client) put(b *bucket.Bucket, k object.Key, size int64) error {
	done, err := c.Admit(context.Background(), WriteRequest{Bucket: b, Replaces: k, Size: Size{1, size}})
	if err != nil {
		return err
	}
	defer done()
	if c.w.objects[b.ID] == nil {
		c.w.objects[b.ID] = map[object.Key]int64{}
	}
	c.w.objects[b.ID][k] = size
	return nil
}

// runWithClients runs f as a task of a node, with a client of another node.
func runWithClients(t *testing.T, f func(env *sched.Env, w *fakeStore, a, b client)) {
	t.Helper()
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	env := s.NewEnv([32]byte{1}, "a")
	w := &fakeStore{
		objects: map[bucket.BucketID]map[object.Key]int64{},
		lag:     func() {},
		owned:   []bucket.BucketID{{1}, {2}},
	}
	node := func() client {
		group := rt.NewGroup(env, context.Background())
		return client{New(Config{Env: env, Objects: w, Items: noItems{}, Buckets: w, Group: group}), w}
	}
	done := false
	env.Go("test", func() { f(env, w, node(), node()); done = true })
	if err := s.RunUntil(time.Hour, func() bool { return done }); err != nil {
		t.Fatal(err)
	}
}

// expectRefusal compares an error with the text of a refusal, empty for none.
func expectRefusal(t *testing.T, what string, err error, text string) {
	t.Helper()
	if (text == "" && err != nil) || (text != "" && (!errors.Is(err, ErrExceeded) || err.Error() != text)) {
		t.Errorf("%s: %v, want %q", what, err, text)
	}
}

func advanceTime(env *sched.Env, d time.Duration) { _ = env.Sleep(context.Background(), d) }

func TestBucketQuota(t *testing.T) {
	runWithClients(t, func(env *sched.Env, w *fakeStore, a, _ client) {
		b := &bucket.Bucket{
			ID:    bucket.BucketID{1},
			Name:  "photos",
			Quota: bucket.Quota{Bytes: 100, Objects: 3},
		}
		expectRefusal(t, "first", a.put(b, "a", 60), "")
		expectRefusal(t, "too much", a.put(b, "b", 41),
			"the quota of bucket photos is 100 bytes: 60 are in use, and this would add 41")
		expectRefusal(t, "to the last byte", a.put(b, "b", 40), "")
		expectRefusal(t, "replaced by the same size", a.put(b, "a", 60), "")
		expectRefusal(t, "replaced by more", a.put(b, "a", 61),
			"the quota of bucket photos is 100 bytes: 100 are in use, and this would add 1")
		expectRefusal(t, "replaced by less", a.put(b, "a", 10), "")
		advanceTime(env, recheckAfter)
		expectRefusal(t, "in the space that became free", a.put(b, "c", 50), "")
		expectRefusal(t, "too many", a.put(b, "d", 0),
			"the quota of bucket photos is 3 objects: 3 are in use, and this would add 1")
		delete(w.objects[b.ID], "c")
		advanceTime(env, recheckAfter)
		expectRefusal(t, "after a deletion", a.put(b, "d", 0), "")
		b.Quota.Bytes = 1
		expectRefusal(t, "replaced by less, above a new quota", a.put(b, "b", 39), "")
	})
}

// Moves that share a source, or that fail to delete it, cannot multiply an object in a full bucket.
func TestMovesExceedQuotaByOneObject(t *testing.T) {
	runWithClients(t, func(_ *sched.Env, w *fakeStore, a, _ client) {
		b := &bucket.Bucket{ID: bucket.BucketID{1}, Quota: bucket.Quota{Bytes: 100}}
		move := func(step string, want error) (done func()) {
			done, err := a.Admit(t.Context(), WriteRequest{Bucket: b, Replaces: "a", Move: true, Size: Size{1, 90}})
			if !errors.Is(err, want) {
				t.Errorf("%s: %v, want %v", step, err, want)
			}
			return done
		}
		expectRefusal(t, "upload", a.put(b, "a", 90), "")
		move("first move", nil)()
		done := move("after a move that left one object", nil)
		move("during another move", rpc.ErrOverloaded)

		w.lag = done
		move("with usage from before the end of another move", ErrExceeded)
		w.lag, w.objects[b.ID]["copy"] = func() {}, 90
		move("after a move that left both objects", ErrExceeded)
	})
}

func TestReplacementFreesNothingEarly(t *testing.T) {
	runWithClients(t, func(env *sched.Env, _ *fakeStore, a, _ client) {
		b := &bucket.Bucket{ID: bucket.BucketID{1}, Name: "photos", Quota: bucket.Quota{Bytes: 100}}
		expectRefusal(t, "first", a.put(b, "a", 100), "")
		advanceTime(env, usageTTL)
		_, err := a.Admit(context.Background(), WriteRequest{Bucket: b, Replaces: "a", Size: Size{1, 1}})
		expectRefusal(t, "a replacement that does not end", err, "")
		expectRefusal(t, "another object", a.put(b, "b", 99),
			"the quota of bucket photos is 100 bytes: 101 are in use, and this would add 99")
	})
}

// TestParallelReplacements: a write that will fit once a concurrent overwrite has finished receives a
// retryable error.
func TestParallelReplacements(t *testing.T) {
	runWithClients(t, func(env *sched.Env, _ *fakeStore, a, _ client) {
		b := &bucket.Bucket{ID: bucket.BucketID{1}, Name: "photos", Quota: bucket.Quota{Bytes: 100}}
		expectRefusal(t, "first", errors.Join(a.put(b, "a", 45), a.put(b, "b", 45)), "")
		advanceTime(env, usageTTL)
		done, err := a.Admit(context.Background(), WriteRequest{Bucket: b, Replaces: "a", Size: Size{1, 46}})
		if expectRefusal(t, "a replacement", err, ""); !errors.Is(a.put(b, "b", 46), rpc.ErrOverloaded) {
			t.Error("another one meanwhile is not told to try again")
		}
		done()
		expectRefusal(t, "another one afterwards", a.put(b, "b", 46), "")
	})
}

// Overwrites whose objects are deleted while they run cannot accumulate beyond the quota.
func TestStalledOverwritesAreBounded(t *testing.T) {
	runWithClients(t, func(env *sched.Env, w *fakeStore, a, other client) {
		b := &bucket.Bucket{ID: bucket.BucketID{1}, Quota: bucket.Quota{Bytes: 100}}
		expectRefusal(t, "first", other.put(b, "a", 90), "")
		done, err := a.Admit(t.Context(), WriteRequest{Bucket: b, Replaces: "a", Size: Size{1, 90}})
		expectRefusal(t, "its overwrite", err, "")
		delete(w.objects[b.ID], "a")
		advanceTime(env, recheckAfter)
		expectRefusal(t, "second", other.put(b, "b", 90), "")
		if err := a.put(b, "b", 90); !errors.Is(err, rpc.ErrOverloaded) {
			t.Errorf("a second overwrite meanwhile: %v, want a retryable error", err)
		}
		done()
		expectRefusal(t, "a second overwrite afterwards", a.put(b, "b", 90), "")
	})
}

// An overwrite in a place is retried, not refused, if it will fit once the writes in progress have ended.
func TestParallelReplacementsInPlace(t *testing.T) {
	runWithClients(t, func(_ *sched.Env, w *fakeStore, a, _ client) {
		w.trash.Known = true
		b := &bucket.Bucket{ID: bucket.BucketID{1}, Place: true, Trash: true, Quota: bucket.Quota{Bytes: 100}}
		expectRefusal(t, "first", errors.Join(a.put(b, "a", 20), a.put(b, "b", 60)), "")
		done, err := a.Admit(t.Context(), WriteRequest{Bucket: b, Replaces: "a", Size: Size{1, 20}})
		expectRefusal(t, "a replacement", err, "")
		if !errors.Is(a.put(b, "b", 61), rpc.ErrOverloaded) {
			t.Error("another one meanwhile is not told to try again")
		}
		done()
		expectRefusal(t, "another one afterwards", a.put(b, "b", 61), "")
	})
}

// A place whose trash is not counted yet keeps the old rule, and so does a bucket that has old versions but no trash.
func TestAllowanceNeedsCountedTrash(t *testing.T) {
	runWithClients(t, func(_ *sched.Env, w *fakeStore, a, _ client) {
		b := &bucket.Bucket{Name: "anna", Place: true, Trash: true, Quota: bucket.Quota{Bytes: 100}}
		const refusal = "the quota of bucket anna is 100 bytes: 60 are in use, and this would add 60"
		w.trash.Bytes = 60
		expectRefusal(t, "not counted", a.put(b, "a", 60), refusal+"; deleted files count until they leave the trash")
		w.trash.Known = true
		plain := &bucket.Bucket{ID: bucket.BucketID{1}, Name: "anna", Quota: b.Quota}
		expectRefusal(t, "without a trash", a.put(plain, "a", 60), refusal)
		expectRefusal(t, "counted", a.put(b, "a", 60), "")
	})
}

func TestKeyQuota(t *testing.T) {
	runWithClients(t, func(env *sched.Env, w *fakeStore, a, _ client) {
		w.quota = bucket.Quota{Bytes: 100}
		one := &bucket.Bucket{ID: bucket.BucketID{1}, Owner: "GK1"}
		two := &bucket.Bucket{ID: bucket.BucketID{2}, Owner: "GK1"}
		expectRefusal(t, "one bucket", a.put(one, "a", 60), "")
		expectRefusal(t, "another one", a.put(two, "a", 60), "the quota of access key GK1, for all buckets that it "+
			"owns, is 100 bytes: 60 are in use, and this would add 60")
		w.quota = bucket.Quota{}
		advanceTime(env, recheckAfter)
		expectRefusal(t, "without a quota", a.put(two, "a", 60), "")
	})
}

// Requests in progress count against the quota. Usage is fetched once every ten seconds, and never without a
// quota.
func TestUsageIsCached(t *testing.T) {
	runWithClients(t, func(env *sched.Env, w *fakeStore, a, _ client) {
		b := &bucket.Bucket{ID: bucket.BucketID{1}, Name: "photos"}
		for i := range 100 {
			expectRefusal(t, "free", a.put(b, object.Key(fmt.Sprint(i)), 1), "")
		}
		if w.asked != 0 {
			t.Errorf("asked %d times without a quota", w.asked)
		}
		b.Quota.Bytes = 1000
		done, err := a.Admit(context.Background(), WriteRequest{Bucket: b, Size: Size{0, 800}})
		if err != nil {
			t.Error(err)
			return
		}
		for range 3 {
			expectRefusal(t, "beside a large upload", a.put(b, "x", 101),
				"the quota of bucket photos is 1000 bytes: 900 are in use, and this would add 101")
			advanceTime(env, time.Minute)
		}
		done()
		advanceTime(env, usageTTL)
		w.asked = 0
		for i := range 100 {
			expectRefusal(t, "in order", a.put(b, object.Key(fmt.Sprint(i)), 1), "")
			advanceTime(env, 99*time.Millisecond)
		}
		if w.asked != 1 {
			t.Errorf("asked %d times in ten seconds, want once", w.asked)
		}
		w.fails = errors.New("no quorum")
		advanceTime(env, usageTTL)
		if err := a.put(b, "y", 1); !errors.Is(err, w.fails) {
			t.Errorf("usage unknown: %v", err)
		}
	})
}

// While the replicas are unresponsive, concurrent requests share one fetch. The error of a cancelled request
// is not passed on to the others.
func TestOutageSharesOneFetch(t *testing.T) {
	runWithClients(t, func(env *sched.Env, w *fakeStore, a, _ client) {
		w.lag, w.fails = func() { advanceTime(env, 10*time.Second) }, errors.New("no quorum")
		b := &bucket.Bucket{ID: bucket.BucketID{1}, Quota: bucket.Quota{Bytes: 100}}
		wantOneFetchForFivePuts := func() {
			t.Helper()
			w.asked = 0
			_ = rt.Each(context.Background(), env, "put", 5, 5, func(context.Context, int) error {
				if err := a.put(b, "k", 1); !errors.Is(err, w.fails) {
					t.Errorf("usage unknown: %v", err)
				}
				return nil
			})
			if w.asked != 1 {
				t.Errorf("asked %d times, want once", w.asked)
			}
		}
		wantOneFetchForFivePuts()

		// The failure is not cached, so later requests fetch again.
		wantOneFetchForFivePuts()

		// A request starts a fetch and is cancelled. The others need a fetch of their own.
		ctx, cancel := env.WithCancel(context.Background())
		env.Go("cancelled", func() { _, _ = a.Admit(ctx, WriteRequest{Bucket: b}) })
		advanceTime(env, time.Second)
		cancel()
		wantOneFetchForFivePuts()
	})
}

// Two nodes together exceed a quota by at most the writes that one of them admits in ten seconds.
func TestOvershootIsBounded(t *testing.T) {
	runWithClients(t, func(env *sched.Env, w *fakeStore, a, b client) {
		photos := &bucket.Bucket{ID: bucket.BucketID{1}, Name: "photos", Quota: bucket.Quota{Objects: 1000}}
		for i := range 2000 {
			_ = a.put(photos, object.Key(fmt.Sprint("a", i)), 1)
			_ = b.put(photos, object.Key(fmt.Sprint("b", i)), 1)
			advanceTime(env, 100*time.Millisecond)
		}
		if n := len(w.objects[photos.ID]); n < 1000 || n > 1000+100 {
			t.Errorf("%d objects, the quota is 1000, and a node writes 100 in ten seconds", n)
		}
	})
}

func TestAccountsAreBounded(t *testing.T) {
	runWithClients(t, func(_ *sched.Env, _ *fakeStore, a, _ client) {
		for i := range 3 * cacheEntriesMax {
			id := bucket.BucketID{byte(i), byte(i >> 8), 7}
			if _, err := a.Enforcer.Usage(context.Background(), id); err != nil {
				t.Error(err)
			}
		}
		if n := len(a.cache); n > cacheEntriesMax {
			t.Errorf("%d accounts, at most %d", n, cacheEntriesMax)
		}
	})
}

// slowSum is the time that adding up the buckets of ownManyBuckets takes. It is longer than usageTTL.
const slowSum = 13 * time.Second

// ownManyBuckets gives the owner a quota of 1,000 bytes and many slow buckets, and returns the first of them.
func ownManyBuckets(env *sched.Env, w *fakeStore) *bucket.Bucket {
	w.quota, w.owned = bucket.Quota{Bytes: 1000}, nil
	w.lag = func() { advanceTime(env, time.Second) }
	for i := range sumTasks * int(slowSum/time.Second) {
		w.owned = append(w.owned, bucket.BucketID{byte(i)})
	}
	return &bucket.Bucket{ID: w.owned[0], Name: "first", Owner: "app"}
}

func TestSlowSumDelaysOnlyTheFirstWrites(t *testing.T) {
	runWithClients(t, func(env *sched.Env, w *fakeStore, a, _ client) {
		b := ownManyBuckets(env, w)
		err := rt.Each(context.Background(), env, "write", 4, 4, func(_ context.Context, i int) error {
			advanceTime(env, time.Duration(i)*4*time.Second)
			return a.put(b, object.Key(fmt.Sprint(i)), 1)
		})
		if err != nil || w.asked != len(w.owned) {
			t.Errorf("four writes fetched the usage of %d buckets %d times; error: %v", len(w.owned), w.asked, err)
		}

		for second := range 100 {
			advanceTime(env, time.Second)
			began := env.Now()
			if err := a.put(b, "steady", 1); err != nil || env.Now()-began > time.Second {
				t.Errorf("the write after %d s took %v; error: %v", second, env.Now()-began, err)
			}
		}

		// Another node fills the quota.
		w.objects[w.owned[1]] = map[object.Key]int64{"large": 1000}
		advanceTime(env, usageTTL+3*slowSum+time.Second)
		if err := a.put(b, "late", 1); !errors.Is(err, ErrExceeded) {
			t.Errorf("a write after the documented delay: %v, want a refusal", err)
		}
	})
}

func TestSlowSumOutlivesImpatientClient(t *testing.T) {
	runWithClients(t, func(env *sched.Env, w *fakeStore, a, _ client) {
		write := WriteRequest{Bucket: ownManyBuckets(env, w), Size: Size{1, 1}, DryRun: true}
		for attempt, wantSuccess := range []bool{false, false, true} {
			ctx, cancel := env.WithTimeout(context.Background(), slowSum*2/3)
			_, err := a.Admit(ctx, write)
			cancel()
			if (err == nil) != wantSuccess {
				t.Errorf("attempt %d: %v, want success: %v", attempt, err, wantSuccess)
			}
			advanceTime(env, time.Second)
		}
	})
}
