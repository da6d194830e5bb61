package scenario

import (
	"context"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// The number of requests in a race, without the reads in between.
const (
	raceMin = 2
	raceMax = 5
)

// load is a race of a few requests on each key. The keys share the cost of the cluster and of its faults, and each
// meets those faults at another point of the protocol.
type load struct {
	requests []string      // a request that occurs twice is drawn twice as often
	span     time.Duration // the races start within this time
}

// String returns the step that starts the load.
func (l load) String() string {
	return fmt.Sprintf("load %s over %v", strings.Join(l.requests, ","), l.span)
}

func (s Setup) parseLoad(action string) (l load, err error) {
	requests, span, _ := strings.Cut(strings.TrimPrefix(action, "load "), " over ")
	l.requests = strings.Split(requests, ",")
	l.span, err = time.ParseDuration(span)
	unknown := func(request string) bool { return !slices.Contains(s.allRequests(), request) }
	if err != nil || l.span <= 0 || l.span > livenessLimit || slices.ContainsFunc(l.requests, unknown) {
		return l, fmt.Errorf(`want "load REQUESTS over DURATION", with requests from %v`, s.allRequests())
	}
	return l, nil
}

// startLoad starts the races of a load in the background.
func (r *run) startLoad(ctx context.Context, l load) {
	// The races depend only on the step and the key, so they remain the same when a failing scenario is minimized.
	step := fnv.New64a()
	step.Write([]byte(l.String()))
	for _, key := range r.keys() {
		random := rand.New(rand.NewPCG(r.Seed, step.Sum64()+uint64(key)))
		r.runInBackground(ctx, 0, func(ctx context.Context) {
			r.sleep(ctx, time.Duration(random.Int64N(int64(l.span))))
			r.runRace(ctx, random, l.requests, key)
		})
	}
}

// runRace sends a few requests for a key, through random nodes. Each overlaps the previous one, or follows it closely.
func (r *run) runRace(ctx context.Context, random *rand.Rand, requests []string, key int) {
	// Without reads, the next write hides most violations. But reads also repair rows and finish pending writes.
	readOdds := random.IntN(3)
	send := func(request string) {
		node := random.IntN(len(r.w.Machines))
		pause := requestPause
		if random.IntN(4) > 0 {
			pause = logUniform(random, time.Millisecond, 32*linkDelay)
		}
		r.runInBackground(ctx, pause, func(context.Context) { r.client.send(request, node, key) })
	}

	for range raceMin + random.IntN(raceMax-raceMin+1) {
		request := pick(random, requests)

		// More is promised for a key without plain writes, and so more is checked.
		if !hasPlainWrites(key) && !r.listsVersions() {
			switch request {
			case put:
				request = replace
			case del:
				request = remove
			}
		}
		if random.IntN(8) > 0 {
			request = r.client.adapt(request, key)
		}
		if request == replace && r.Subject != Item && random.IntN(3) == 0 {
			request = follow
		}
		send(request)
		if random.IntN(2) < readOdds {
			send(r.singleRead())
		}
	}
}

// singleRead returns the request that reads one key, and is not a listing.
func (s Setup) singleRead() string {
	if s.listsVersions() {
		return inspect
	}
	return get
}

// hasPlainWrites reports whether loads send plain writes for a key.
func hasPlainWrites(key int) bool { return key%2 == 0 }

// writeFor returns the request that creates or removes a key outside a load. Some further keys use plain writes.
func (s Setup) writeFor(request string, key int) string {
	switch {
	case key == mainKey || !hasPlainWrites(key) || s.listsVersions():
		return request
	case request == create:
		return put
	}
	return del
}

// clearKeys tries to delete every key, and of its versions the newest.
func (r *run) clearKeys(ctx context.Context) {
	for _, key := range r.keys() {
		r.runInBackground(ctx, 0, func(context.Context) {
			if !r.listsVersions() {
				r.client.send(get, key%r.Replicas, key)
			}
			r.client.send(r.writeFor(remove, key), key%r.Replicas, key)
		})
	}
	r.sleep(ctx, requestPause)
}
