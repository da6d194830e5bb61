package importer

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"

	s3client "granary/core/s3/client"
)

// versionsMax is the maximum number of versions per key.
const versionsMax = 100_000

// keyVersions holds the versions of one key in the source and in the destination, oldest first.
type keyVersions struct {
	key      string
	from, to []s3client.Version
}

// forEachKey calls visit concurrently for every key in the tasks' sources and destinations. It stops at the
// first error.
func forEachKey(ctx context.Context, tasks []BucketTask, visit func(context.Context, *BucketTask,
	keyVersions) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	type work struct {
		m *BucketTask
		keyVersions
	}
	next := make(chan work)
	var wg sync.WaitGroup
	for range workers {
		wg.Go(func() {
			for w := range next {
				if err := visit(ctx, w.m, w.keyVersions); err != nil {
					cancel(fmt.Errorf("%s/%s: %w", w.m.To.Name, w.key, err))
				}
			}
		})
	}
	for n := range tasks {
		m := &tasks[n]
		for p, err := range mergeListings(groupByKey(m.From.ListObjects(ctx, m.versions)),
			groupByKey(m.To.ListObjects(ctx, m.versions))) {
			if err != nil {
				cancel(err)
			}
			if ctx.Err() != nil {
				break
			}
			next <- work{m, p}
		}
	}
	close(next)
	wg.Wait()
	return context.Cause(ctx)
}

// groupByKey groups a listing by key, with each key's oldest version first.
func groupByKey(all iter.Seq2[s3client.Version, error]) iter.Seq2[[]s3client.Version, error] {
	return func(yield func([]s3client.Version, error) bool) {
		var group []s3client.Version
		for v, err := range all {
			switch {
			case err != nil:
			case len(group) > 0 && v.Key < group[0].Key:
				err = fmt.Errorf("%q is listed after %q: the store does not list keys in order", v.Key, group[0].Key)
			case len(group) == versionsMax:
				err = fmt.Errorf("%q has more than %d versions", v.Key, versionsMax)
			}
			if err != nil {
				yield(nil, err)
				return
			}
			if len(group) > 0 && v.Key != group[0].Key {
				slices.Reverse(group)
				if !yield(group, nil) {
					return
				}
				group = nil
			}
			group = append(group, v)
		}
		if len(group) > 0 {
			slices.Reverse(group)
			yield(group, nil)
		}
	}
}

// mergeListings joins the source and destination listings by key.
func mergeListings(from, to iter.Seq2[[]s3client.Version, error]) iter.Seq2[keyVersions, error] {
	return func(yield func(keyVersions, error) bool) {
		nextFrom, stopFrom := iter.Pull2(from)
		defer stopFrom()
		nextTo, stopTo := iter.Pull2(to)
		defer stopTo()
		a, err, _ := nextFrom()
		b, errTo, _ := nextTo()
		for {
			if err == nil {
				err = errTo
			}
			if err != nil {
				yield(keyVersions{}, err)
				return
			}
			if a == nil && b == nil {
				return
			}
			var p keyVersions
			if b == nil || a != nil && a[0].Key <= b[0].Key {
				p.key, p.from = a[0].Key, a
			} else {
				p.key = b[0].Key
			}
			if b != nil && b[0].Key == p.key {
				p.to = b
				b, errTo, _ = nextTo()
			}
			if p.from != nil {
				a, err, _ = nextFrom()
			}
			if !yield(p, nil) {
				return
			}
		}
	}
}
