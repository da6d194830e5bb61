package integration

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/store/bucket"
)

// Every node sees a bucket's tags. A recreated bucket has no tags.
func TestTags(t *testing.T) {
	w := newTestCluster(t, 12)
	old, err := w.create(0, "photos", "me")
	if err != nil {
		t.Fatal(err)
	}
	set := func(tags string) error {
		return w.on(0, func(ctx context.Context, s *bucket.Store) error {
			set, err := tagging.Parse(tags)
			if err != nil {
				return err
			}
			return s.SetTags(ctx, old, set)
		})
	}
	shows := func(want string) {
		t.Helper()
		w.run(time.Second)
		if err := w.on(2, func(ctx context.Context, s *bucket.Store) error {
			b, err := s.ByName(ctx, "photos")
			if got := b.Tags.String(); got != want {
				t.Errorf("tags %q, want %q", got, want)
			}
			return err
		}); err != nil {
			t.Error(err)
		}
	}
	for _, tags := range []string{"a=1&b=2", "", "c=3"} {
		if err := set(tags); err != nil {
			t.Fatal(err)
		}
		shows(tags)
	}
	if err := set("a=1&a=2"); !errors.Is(err, tagging.ErrInvalid) {
		t.Errorf("a key twice: %v", err)
	}
	if err := w.deleteBucket(0, "photos"); err != nil {
		t.Fatal(err)
	}
	if _, err := w.create(1, "photos", "you"); err != nil {
		t.Fatal(err)
	}
	shows("")
}

// Every node sees website hosting being enabled and disabled. A recreated bucket has no website
// configuration.
func TestWebsite(t *testing.T) {
	w := newTestCluster(t, 11)
	old, err := w.create(0, "photos", "me")
	if err != nil {
		t.Fatal(err)
	}
	set := func(i int, site *website.Config) error {
		return w.on(i, func(ctx context.Context, s *bucket.Store) error { return s.SetWebsite(ctx, old, site) })
	}
	index := func(i int) (name string) {
		err := w.on(i, func(ctx context.Context, s *bucket.Store) error {
			b, err := s.ByName(ctx, "photos")
			if b.Website != nil {
				name = b.Website.Index
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
		return name
	}
	if err := set(0, &website.Config{}); !errors.Is(err, website.ErrInvalid) {
		t.Errorf("a site without pages: %v", err)
	}
	for i, site := range []*website.Config{{Index: "a"}, nil, {Index: "b"}} {
		if err := set(i, site); err != nil {
			t.Fatal(err)
		}
		w.run(time.Second)
		for node := range 3 {
			if got, want := index(node), []string{"a", "", "b"}[i]; got != want {
				t.Errorf("round %d, node %d: index %q, want %q", i, node, got, want)
			}
		}
	}
	if err := w.deleteBucket(0, "photos"); err != nil {
		t.Fatal(err)
	}
	if _, err := w.create(1, "photos", "you"); err != nil {
		t.Fatal(err)
	}
	w.run(time.Second)
	if got := index(2); got != "" {
		t.Errorf("made again: index %q", got)
	}
}
