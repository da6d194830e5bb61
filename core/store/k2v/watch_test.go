package k2v

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// A replica refuses subscriptions beyond its limit until old leases expire.
func TestWatchesBounded(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	env := s.NewEnv(rt.NodeID{1}, "node")
	store := &Store{Env: env, subscriptions: newSubscriptions(env)}
	store.subscriptions.limit = 3
	env.Go("watch", func() {
		ctx := env.Background()
		watch := func(pk string) error {
			_, err := store.handleWatch(ctx, rt.NodeID{2}, &watchRequest{PK: []byte(pk)})
			return err
		}
		for i := range 3 {
			if err := watch(fmt.Sprint(i)); err != nil {
				t.Error(err)
			}
		}
		if err := watch("more"); !errors.Is(err, errTooManyWatches) {
			t.Errorf("one too many: %v", err)
		}
		if err := watch("1"); err != nil {
			t.Errorf("a renewal: %v", err)
		}
		env.Sleep(ctx, watchLease+time.Second)
		if err := watch("more"); err != nil || len(store.subscriptions.pks) != 1 {
			t.Errorf("after the leases: %v, %d watched", err, len(store.subscriptions.pks))
		}
	})
	if err := s.Run(time.Hour); err != nil {
		t.Fatal(err)
	}
	s.Stop()
}

// More than notifyMax changes of a partition key collapse into a single notification with All set.
func TestOutboxBounded(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	env := s.NewEnv(rt.NodeID{1}, "node")
	w := newSubscriptions(env)
	env.Go("changes", func() {
		first := true
		for i := range notifyMax + 2 {
			for range 2 {
				idle := w.enqueueChange(rt.NodeID{2}, replica.Address{PK: []byte("pk"), Sort: []byte(fmt.Sprint(i))})
				if idle != first {
					t.Errorf("change %d: idle %v", i, idle)
				}
				first = false
			}
		}
		if n := w.out[rt.NodeID{2}].pending["pk"]; !n.All || len(n.Sorts) > 0 {
			t.Errorf("all %v, %d named", n.All, len(n.Sorts))
		}
	})
	if err := s.Run(time.Hour); err != nil {
		t.Fatal(err)
	}
	s.Stop()
}

// A node refuses polls beyond its limit, and frees the slot of a poll that ends.
func TestPollsBounded(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	env := s.NewEnv(rt.NodeID{1}, "node")
	w := newPollRegistry(env)
	env.Go("polls", func() {
		var polls []*waitingPoll
		for range PollsMax {
			p := &waitingPoll{}
			if _, err := w.addPoll([]byte("pk"), p); err != nil {
				t.Error(err)
			}
			polls = append(polls, p)
		}
		if _, err := w.addPoll([]byte("pk"), &waitingPoll{}); !errors.Is(err, ErrTooManyPolls) {
			t.Errorf("one too many: %v", err)
		}
		for _, p := range polls {
			w.removePoll([]byte("pk"), p)
		}
		if w.waitingCount() != 0 || len(w.pks) != 0 {
			t.Errorf("%d wait, %d partition keys", w.waitingCount(), len(w.pks))
		}
	})
	if err := s.Run(time.Hour); err != nil {
		t.Fatal(err)
	}
	s.Stop()
}

// fakeTopology is a Topology without a network.
type fakeTopology struct{ table.Topology }

func (fakeTopology) Nearest(ids []rt.NodeID) []rt.NodeID { return ids }
func (fakeTopology) Describe(id rt.NodeID) string        { return id.Short() }

// A round ends as soon as too few replicas remain to form a quorum.
func TestAskReplicasEndsEarly(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	env := s.NewEnv(rt.NodeID{1}, "node")
	env.Go("ask", func() {
		store := &Store{
			Env:      env,
			Topology: fakeTopology{},
			Quorum:   quorum.New(env, rt.NewGroup(env, env.Background())),
		}
		view := migration.View{Live: []layout.QuorumSet{layout.MajorityQuorumSet(1, []rt.NodeID{{1}, {2}, {3}})}}
		no := errors.New("no")
		err := callReadQuorum(env.Background(), store, view, nil, "a test",
			func(ctx context.Context, to rt.NodeID) (struct{}, error) {
				if to == (rt.NodeID{3}) {
					return struct{}{}, env.Sleep(ctx, time.Hour)
				}
				return struct{}{}, no
			}, func(rt.NodeID, struct{}) error { return nil })
		if !errors.Is(err, quorum.ErrUnavailable) || !errors.Is(err, no) || env.Now() >= replica.ReadTimeout {
			t.Errorf("%v after %v", err, env.Now())
		}
	})
	if err := s.Run(time.Hour); err != nil {
		t.Fatal(err)
	}
}
