package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	k2v "granary/core/api/k2v/client"
)

// TestK2VPollPages polls, page by page, a range with more keys than a marker can hold. A non-blocking poll
// then returns the writes made since, and the following poll returns no items.
func TestK2VPollPages(t *testing.T) {
	w, _ := flatWorld(t, 7)
	key, err := w.MakeBucket("bucket")
	if err != nil {
		t.Fatal(err)
	}
	c := k2vClient(w, 0, key)
	seen := map[string]bool{}
	marker := ""
	poll := func(ctx context.Context) (n int, err error) {
		for news := (k2v.RangeChanges{More: true}); news.More && err == nil; marker = news.Marker {
			news, err = c.PollRange(ctx, k2v.Search{PK: "p"}, marker, 0)
			for _, item := range news.Items {
				seen[item.SortKey], n = true, n+1
			}
		}
		return n, err
	}
	err = w.Do(time.Hour, func(ctx context.Context) error {
		list := make([]k2v.BatchWrite, 5000)
		for i := range list { // in another order than that of the keys
			list[i] = k2v.BatchWrite{PK: "p", SK: fmt.Sprintf("%01000d", i*7%len(list)), Value: k2v.Value("v")}
		}
		for _, some := range [][]k2v.BatchWrite{list, list[:2], nil} {
			if len(some) > 0 {
				if err := c.InsertBatch(ctx, some); err != nil {
					return err
				}
			}
			if n, err := poll(ctx); err != nil || n != len(some) || len(seen) != len(list) {
				return fmt.Errorf("%d items written, %d returned, %d in all: %v", len(some), n, len(seen), err)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// A marker forgets the conditional writes that have been superseded, and polls do not return those items again.
func TestK2VMarkerForgetsSupersededConditions(t *testing.T) {
	w, _ := flatWorld(t, 7)
	key, err := w.MakeBucket("bucket")
	if err != nil {
		t.Fatal(err)
	}
	c := k2vClient(w, 0, key)
	marker := ""
	expect := func(ctx context.Context, s k2v.Search, want int) error {
		news, err := c.PollRange(ctx, s, marker, 0)
		if marker = news.Marker; err == nil && len(news.Items) != want {
			err = fmt.Errorf("a poll returned %d items, want %d", len(news.Items), want)
		}
		return err
	}
	err = w.Do(time.Hour, func(ctx context.Context) error {
		var sizes []int
		for i := range 40 {
			sk := fmt.Sprint("claim", i)
			token, err := c.InsertIf(ctx, "p", sk, k2v.Condition{Absent: true}, k2v.Value("v"))
			err = errors.Join(err, expect(ctx, k2v.Search{PK: "p"}, 1))
			_, deleteErr := c.Insert(ctx, "p", sk, token, nil)
			if err = errors.Join(err, deleteErr, expect(ctx, k2v.Search{PK: "p"}, 1)); err != nil {
				return err
			}
			sizes = append(sizes, len(marker))
		}
		if slices.Max(sizes) > 2*sizes[0] {
			return fmt.Errorf("the marker grows: %v", sizes)
		}

		// Another range makes the replicas scan all items, instead of their journals.
		return expect(ctx, k2v.Search{PK: "p", Prefix: "claim"}, 0)
	})
	if err != nil {
		t.Fatal(err)
	}
}
