package explore

import (
	"iter"
	"runtime"
	"sync"
)

// lookahead is the number of results per worker that may wait for a slower seed or for the consumer.
const lookahead = 4

// RunSeeds calls run for each seed, on up to workers goroutines, and yields the results in the order of the
// seeds. The sequence therefore does not depend on the machine. If workers is 0 or less, there is one per
// processor.
//
// Concurrency: calls of run must share no mutable state. When the consumer stops, no more calls begin, and the
// iterator waits for those in progress.
func RunSeeds[R any](seeds iter.Seq[uint64], workers int, run func(seed uint64) R) iter.Seq[R] {
	if workers <= 0 {
		workers = runtime.GOMAXPROCS(0)
	}
	return func(yield func(R) bool) {
		pending := make(chan chan R, lookahead*workers) // one channel per started seed, in order
		busy, stop := make(chan struct{}, workers), make(chan struct{})
		var tasks sync.WaitGroup
		defer tasks.Wait()
		defer close(stop)
		tasks.Go(func() {
			defer close(pending)
			for seed := range seeds {
				result := make(chan R, 1)
				if !send(pending, result, stop) || !send(busy, struct{}{}, stop) {
					return
				}
				tasks.Go(func() {
					result <- run(seed)
					<-busy
				})
			}
		})
		for result := range pending {
			if !yield(<-result) {
				return
			}
		}
	}
}

// send sends v unless stop is closed first, and reports whether it did.
func send[T any](to chan<- T, v T, stop <-chan struct{}) bool {
	select {
	case <-stop:
		return false
	default:
	}
	select {
	case to <- v:
		return true
	case <-stop:
		return false
	}
}

// SeedRange returns n consecutive seeds, starting at first.
func SeedRange(first, n uint64) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for i := uint64(0); i < n && yield(first+i); i++ {
		}
	}
}
