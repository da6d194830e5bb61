package parallel

import (
	"context"
	"iter"
	"sync"
)

// ForEach calls f for each value, in up to the given number of goroutines, and returns the first error. An error of f
// cancels the other calls, whereas an error of the sequence lets them finish.
func ForEach[T any](
	parent context.Context, workers int, values iter.Seq2[T, error], f func(context.Context, T) error,
) (err error) {
	ctx, cancel := context.WithCancelCause(parent)
	defer cancel(nil)
	var running sync.WaitGroup
	queue := make(chan T)
	for range workers {
		running.Go(func() {
			for value := range queue {
				if err := f(ctx, value); err != nil {
					cancel(err)
				}
			}
		})
	}
	for value, readErr := range values {
		if err = readErr; err != nil || ctx.Err() != nil {
			break
		}
		queue <- value
	}
	close(queue)
	running.Wait()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// Values returns the elements of a slice as a sequence that never fails.
func Values[T any](list []T) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for _, value := range list {
			if !yield(value, nil) {
				return
			}
		}
	}
}
