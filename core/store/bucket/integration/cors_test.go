package integration

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/limit"
	"granary/core/s3/cors"
	"granary/core/store/bucket"
)

// Every node sees CORS rules being set, replaced and removed, despite clock skew. A recreated bucket has no
// rules, and updates addressed to the deleted bucket are rejected.
func TestCORS(t *testing.T) {
	w := newTestCluster(t, 9)
	w.Machines[1].SetWallOffset(10 * time.Minute)
	w.Machines[2].SetWallOffset(-10 * time.Minute)
	old, err := w.create(0, "photos", "me")
	if err != nil {
		t.Fatal(err)
	}
	rule := func(origin string) cors.Rules {
		return cors.Rules{{Origins: []string{origin}, Methods: []string{"GET"}}}
	}
	set := func(i int, b bucket.Bucket, rules cors.Rules) error {
		t.Helper()
		return w.on(i, func(ctx context.Context, s *bucket.Store) error { return s.SetCORS(ctx, b, rules) })
	}
	see := func(i int) (rules cors.Rules) {
		t.Helper()
		err := w.on(i, func(ctx context.Context, s *bucket.Store) (err error) {
			rules, err = s.CORS(ctx, "photos")
			return err
		})
		if err != nil {
			t.Error(err)
		}
		return rules
	}
	for round, rules := range []cors.Rules{rule("a"), rule("b"), nil, rule("c"), rule("d")} {
		if err := set((round+1)%3, old, rules); err != nil {
			t.Fatal(err)
		}
		w.run(time.Second)
		for i := range 3 {
			got := see(i)
			if len(got) != len(rules) || (len(got) > 0 && got[0].Origins[0] != rules[0].Origins[0]) {
				t.Errorf("round %d, node %d: %+v", round, i, got)
			}
		}
	}
	if err := set(0, old, rule("http://*.*")); !errors.Is(err, cors.ErrInvalid) {
		t.Errorf("two wildcards: %v", err)
	}
	if err := w.deleteBucket(0, "photos"); err != nil {
		t.Fatal(err)
	}
	if err := set(0, old, rule("e")); !errors.Is(err, bucket.ErrNoSuchBucket) {
		t.Errorf("of a bucket that is gone: %v", err)
	}
	if b, err := w.create(2, "photos", "you"); err != nil || len(b.Grants) != 1 || b.Grants[0].Key != "you" {
		t.Errorf("made again: %+v, %v", b, err)
	}
	w.run(time.Second)
	if err := set(0, old, rule("f")); !errors.Is(err, bucket.ErrNoSuchBucket) {
		t.Errorf("of the bucket before: %v", err)
	}
	for i := range 3 {
		if got := see(i); len(got) != 0 {
			t.Errorf("made again, node %d: %+v", i, got)
		}
	}
}

// Anonymous requests for nonexistent buckets cause only a few quorum rounds.
func TestUnknownBucketsAreLimited(t *testing.T) {
	w := newTestCluster(t, 10)
	denied, refused := 0, 0
	for _, err := range w.runOnNodes(make([]int, 100), func(ctx context.Context, s *bucket.Store) error {
		_, err := s.CORS(ctx, "nowhere")
		return err
	}) {
		switch {
		case errors.Is(err, bucket.ErrNoSuchBucket):
			denied++
		case errors.Is(err, quorum.ErrUnavailable):
			refused++
		default:
			t.Error(err)
		}
	}
	if denied < 20 || denied > 25 || denied+refused != 100 {
		t.Errorf("%d confirmed, %d refused", denied, refused)
	}
}

// One client address cannot exhaust the confirmation rate limit for another address, nor one directory of
// files for another directory.
func TestConfirmationsAreShared(t *testing.T) {
	w, asked := newTestCluster(t, 10), 0
	w.runOnNodes(make([]int, 102), func(ctx context.Context, s *bucket.Store) error {
		from := func(a string) context.Context { return limit.WithClient(ctx, limit.Client{Address: a}) }
		switch asked++; asked {
		case 101:
			if _, err := s.CORS(from("b"), "nowhere"); !errors.Is(err, bucket.ErrNoSuchBucket) {
				t.Errorf("another address: %v", err)
			}
		case 102:
			if _, err := s.Cluster().ReadFile(ctx, "accounts/a"); !errors.Is(err, bucket.ErrNoSuchFile) {
				t.Errorf("a file of another folder: %v", err)
			}
		default:
			if asked%2 == 0 {
				s.CORS(from("a"), "nowhere")
			} else {
				s.Cluster().ReadFile(ctx, "challenges/a")
			}
		}
		return nil
	})
}
