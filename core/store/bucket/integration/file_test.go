package integration

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/store/bucket"
)

// A file is readable on every node from its write until its deletion, even on a node that has not received it
// yet.
func TestFiles(t *testing.T) {
	w := newTestCluster(t, 12)
	write := func(node int, name string, data []byte) {
		t.Helper()
		if err := w.on(node, func(ctx context.Context, s *bucket.Store) error {
			return s.Cluster().WriteFile(ctx, name, data)
		}); err != nil {
			t.Fatal(err)
		}
	}
	read := func(node int, name string) (data string, err error) {
		err = w.on(node, func(ctx context.Context, s *bucket.Store) error {
			f, err := s.Cluster().ReadFile(ctx, name)
			data = string(f.Data)
			return err
		})
		return data, err
	}
	write(0, "a/answer", []byte("1"))
	if got, err := read(1, "a/answer"); got != "1" || err != nil {
		t.Errorf("at once, elsewhere: %q, %v", got, err)
	}
	write(1, "a/answer", []byte("2"))
	write(2, "b", []byte("3"))
	w.run(time.Second)
	for node := range 3 {
		if got, err := read(node, "a/answer"); got != "2" || err != nil {
			t.Errorf("replaced, node %d: %q, %v", node, got, err)
		}
		err := w.on(node, func(_ context.Context, s *bucket.Store) error {
			names, err := s.Cluster().ListFiles("a/")
			if !slices.Equal(names, []string{"a/answer"}) {
				t.Errorf("node %d lists %q", node, names)
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
	}
	write(2, "a/answer", nil)
	w.run(time.Second)
	if got, err := read(0, "a/answer"); !errors.Is(err, bucket.ErrNoSuchFile) {
		t.Errorf("deleted: %q, %v", got, err)
	}
}

// Only one node holds a cluster lock at a time. Another node acquires it after the holder releases it or
// crashes.
func TestLock(t *testing.T) {
	w := newTestCluster(t, 13)
	holders, most := 0, 0
	visit := func(ctx context.Context, s *bucket.Store) error {
		release, err := s.Cluster().AcquireLock(ctx, "work")
		if err != nil {
			return err
		}
		defer release()
		holders++
		most = max(most, holders)
		defer func() { holders-- }()
		return w.Machines[0].Env.Sleep(ctx, 2*time.Minute) // longer than the lock lasts without a word
	}
	for i, err := range w.runOnNodes([]int{0, 1, 2}, visit) {
		if err != nil {
			t.Errorf("node %d: %v", i, err)
		}
	}
	if most != 1 {
		t.Errorf("%d nodes had the lock at once", most)
	}
	take := func(ctx context.Context, s *bucket.Store) error {
		_, err := s.Cluster().AcquireLock(ctx, "work")
		return err
	}
	if err := w.on(0, take); err != nil {
		t.Fatal(err)
	}
	w.isolate(0)
	if err := w.on(1, take); err != nil {
		t.Errorf("after the holder was cut off: %v", err)
	}
}
