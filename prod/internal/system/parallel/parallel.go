package parallel

import (
	"context"
	"iter"
	"sync"
	"time"

	"granary/core/s3/transfer"
)

// ForEach calls f for each value concurrently, and returns the first error. An error of f cancels the other calls,
// whereas an error of the sequence lets them finish.
//
// sizeOf estimates the bytes that a call transfers. Up to transfer.Workers calls of any size run at a time, and as many
// small ones as a transfer.Window admits.
func ForEach[T any](
	parent context.Context, values iter.Seq2[T, error], sizeOf func(T) int64, f func(context.Context, T) error,
) (err error) {
	ctx, cancel := context.WithCancelCause(parent)
	defer cancel(nil)
	var running sync.WaitGroup
	var window transfer.Window
	workers := make(chan struct{}, transfer.Workers)
	for value, readErr := range values {
		if err = readErr; err != nil || ctx.Err() != nil {
			break
		}
		size, began := sizeOf(value), time.Now()
		release := func() { window.End(size, time.Since(began)) }
		if !window.TryBegin(size) {
			workers <- struct{}{}
			release = func() { <-workers }
		}
		running.Go(func() {
			defer release()
			if err := f(ctx, value); err != nil {
				cancel(err)
			}
		})
	}
	running.Wait()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// Run calls a few functions concurrently. The first error cancels the others, and is returned.
func Run(ctx context.Context, steps ...func(context.Context) error) error {
	call := func(ctx context.Context, step func(context.Context) error) error { return step(ctx) }
	return ForEach(ctx, Values(steps), NoContent, call)
}

// NoContent is the size function of ForEach for calls that send only short requests.
func NoContent[T any](T) int64 { return 0 }

// UnknownSize is the size function of ForEach for calls that may transfer any amount.
func UnknownSize[T any](T) int64 { return transfer.UnknownSize }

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
