// Package parallel runs the iterations of a loop concurrently, for benchmarks and experiments. Each function
// waits for all of its calls to return, and joins their errors in a fixed order.
//
// This package is not public API, and may change at any time.
package parallel

import (
	"errors"
	"runtime"
	"sync"
)

// All calls f for 0 to n-1, each in its own goroutine.
func All(n int, f func(i int) error) error {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { errs[i] = f(i) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// PerCPU is like [All], but runs at most GOMAXPROCS calls at a time. It suits CPU-bound work such as
// simulations.
func PerCPU(n int, f func(i int) error) error {
	slots := make(chan struct{}, runtime.GOMAXPROCS(0))
	return All(n, func(i int) error {
		slots <- struct{}{}
		defer func() { <-slots }()
		return f(i)
	})
}

// Workers calls f for 0 to n-1 from a fixed number of goroutines. Worker w handles w, w+workers and so on,
// and stops at its first error.
func Workers(workers, n int, f func(i int) error) error {
	return All(workers, func(w int) (err error) {
		for i := w; i < n && err == nil; i += workers {
			err = f(i)
		}
		return err
	})
}
