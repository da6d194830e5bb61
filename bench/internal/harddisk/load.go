//go:build linux

package harddisk

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"granary/bench/content"
	"granary/bench/internal/lights3"
)

const bucketPath = "/data"

// load describes requests of one kind to the first node. Each client sends its next request as soon as the previous
// one has ended. The load ends when count requests have begun or after duration, whichever comes first.
type load struct {
	method        string // PUT, GET or DELETE
	size, clients int
	first, count  int // the objects' numbers start at first
	duration      time.Duration
	shuffled      bool // the objects are not requested in the order of their numbers
	sample        int  // if not 0, the load ends after this many of the count objects
	// prepare, if not nil, replaces the default path and content of an object. body is zero or has an earlier content.
	prepare func(number int, body []byte) (path string)
}

// unlimited is the count or duration of a load that the other one ends.
const unlimited = math.MaxInt64

// outcome is the result of one request.
type outcome struct {
	ended, latency time.Duration // ended is relative to the start of the load
	err            error
}

// outcomes are the results of a load.
type outcomes struct {
	list    []outcome
	elapsed time.Duration // until the last request ended
}

// runLoad sends the requests. A failed request is an outcome, and only the end of ctx is an error.
func (t *trial) runLoad(ctx context.Context, l load) (o outcomes, err error) {
	var next atomic.Int64
	var mu sync.Mutex
	var clients sync.WaitGroup
	var order []int
	if l.shuffled {
		order = rand.Perm(l.count)
	}
	end, began := cmp.Or(l.sample, l.count), time.Now()
	for range l.clients {
		clients.Go(func() {
			c, body := &lights3.Conn{Cluster: t.cluster}, make([]byte, l.size)
			defer c.Close()
			for n := int(next.Add(1)) - 1; n < end && ctx.Err() == nil; n = int(next.Add(1)) - 1 {
				sent := time.Since(began)
				if sent >= l.duration {
					return
				}
				if l.shuffled {
					n = order[n]
				}
				err := l.sendRequest(c, l.first+n, body)
				if err != nil {
					c.Close()
				}
				mu.Lock()
				o.list = append(o.list, outcome{time.Since(began), time.Since(began) - sent, err})
				mu.Unlock()
			}
		})
	}
	clients.Wait()
	o.elapsed = time.Since(began)
	return o, ctx.Err()
}

func objectID(number int) uint64 { return rand.NewPCG(uint64(number), 0).Uint64() }

func objectPath(c content.Content) string {
	return fmt.Sprintf("%s/%016x-%d", bucketPath, c.ID, c.Size)
}

// sendRequest writes, reads or deletes the object with the given number. body is a buffer of its size.
func (l load) sendRequest(c *lights3.Conn, number int, body []byte) error {
	r := lights3.Request{Method: l.method}
	if l.prepare != nil {
		r.Path = l.prepare(number, body)
	} else {
		object := content.Content{ID: objectID(number), Size: int64(l.size)}
		object.Fill(body, 0)
		r.Path = objectPath(object)
	}
	if l.method == "PUT" {
		r.Body = body
	}
	got, err := c.Send(r)
	if err == nil && l.method == "GET" && !bytes.Equal(got, body) {
		err = fmt.Errorf("GET %s: wrong content of %d bytes", r.Path, len(got))
	}
	return err
}

// countFailures returns the number of failed requests whose error contains the text, and the first such error.
func (o outcomes) countFailures(text string) (n int, first error) {
	for _, r := range slices.Backward(o.list) {
		if r.err != nil && strings.Contains(r.err.Error(), text) {
			n, first = n+1, r.err
		}
	}
	return n, first
}

// successRate returns the successful requests per second.
func (o outcomes) successRate() float64 {
	failed, _ := o.countFailures("")
	return float64(len(o.list)-failed) / o.elapsed.Seconds()
}

// latencyAfter returns a quantile of the latency of the requests that ended after the given time, or NaN if none did.
func (o outcomes) latencyAfter(since time.Duration, quantile float64) (seconds float64) {
	var latencies []time.Duration
	for _, r := range o.list {
		if r.ended >= since {
			latencies = append(latencies, r.latency)
		}
	}
	if len(latencies) == 0 {
		return math.NaN()
	}
	slices.Sort(latencies)
	return latencies[int(math.Ceil(quantile*float64(len(latencies))))-1].Seconds()
}

// runFlawlessLoad is like runLoad, but a failed request is an error.
func (t *trial) runFlawlessLoad(ctx context.Context, l load) (outcomes, error) {
	o, err := t.runLoad(ctx, l)
	if n, first := o.countFailures(""); n > 0 && err == nil {
		err = fmt.Errorf("%d of %d requests failed, the first with: %w", n, len(o.list), first)
	}
	return o, err
}
