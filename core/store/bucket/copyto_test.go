package bucket_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/store/bucket"
)

// Every node learns where a bucket is copied to. Nothing prints the secret. Targets that cannot work are
// refused.
func TestCopyTo(t *testing.T) {
	w := newTown(t, 14)
	photos, err := w.create(0, "photos", "me")
	if err != nil {
		t.Fatal(err)
	}
	good := bucket.CopyTo{Endpoint: "https://s3.example.org", Bucket: "backup", Key: "GKX", Secret: "hush",
		Prefix: "paris/"}
	for name, change := range map[string]func(*bucket.CopyTo){
		"no scheme":      func(c *bucket.CopyTo) { c.Endpoint = "s3.example.org" },
		"a query":        func(c *bucket.CopyTo) { c.Endpoint += "/?x=1" },
		"no bucket":      func(c *bucket.CopyTo) { c.Bucket = "" },
		"no secret":      func(c *bucket.CopyTo) { c.Secret = "" },
		"a long prefix":  func(c *bucket.CopyTo) { c.Prefix = strings.Repeat("x", 513) },
		"perhaps itself": func(c *bucket.CopyTo) { c.Bucket = "photos" },
		"":               func(*bucket.CopyTo) {},
	} {
		to, want := good, bucket.ErrInvalidCopy
		if change(&to); name == "" {
			want = nil
		}
		err := w.on(0, func(ctx context.Context, s *bucket.Store) error {
			return s.SetCopyTo(ctx, photos, &to)
		})
		if !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", name, err, want)
		}
	}
	w.run(time.Second)
	err = w.on(1, func(ctx context.Context, s *bucket.Store) error {
		b, err := s.ByName(ctx, "photos")
		if err != nil || b.CopyTo == nil || *b.CopyTo != good {
			t.Errorf("another node has %v, %v", b.CopyTo, err)
		}
		if text := fmt.Sprintf("%v %+v %#v %+v", b, b, b.CopyTo, good); strings.Contains(text, "hush") {
			t.Errorf("printed %s", text)
		}
		return s.SetCopyTo(ctx, b, nil)
	})
	if err != nil {
		t.Fatal(err)
	}
}
