package repository

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kopia/kopia/repo/blob"

	"granary/core/rt"
	s3client "granary/core/s3/client"
)

const (
	// outageMax is the time for which a request to an S3 destination is repeated.
	outageMax = 90 * time.Minute
	// readAttemptsMax limits the attempts to read a blob while the rest of the destination works. The delays between
	// them add up to half a minute.
	readAttemptsMax = 7
	// outageReportDelay is the duration of an outage after which the user is told why the command waits.
	outageReportDelay = 10 * time.Second
)

var requestBackoff = rt.Backoff{Min: 500 * time.Millisecond, Max: 16 * time.Second}

// ErrOutage means that an S3 destination has been unavailable for too long. All further requests fail with it.
var ErrOutage = errors.New("the destination has been unavailable for 90 minutes")

// retryRequest calls request until it succeeds, fails permanently, or has failed for outageMax.
func (b *bucket) retryRequest(ctx context.Context, request func() error) error {
	return b.retryWhile(ctx, request, func() bool { return true })
}

// retryRead is like retryRequest, but gives up early if the destination keeps answering other requests. Otherwise each
// blob that the provider cannot read would delay a check or a restore by outageMax.
func (b *bucket) retryRead(ctx context.Context, request func() error) error {
	isolatedFailures := 0
	return b.retryWhile(ctx, request, func() bool {
		isolatedFailures++
		if _, err := b.client.List(ctx, b.path(keysBlob), ""); err != nil {
			isolatedFailures = 0
		}
		return isolatedFailures < readAttemptsMax
	})
}

func (b *bucket) retryWhile(ctx context.Context, request func() error, shouldRetry func() bool) error {
	var firstFailure time.Time
	for retries := 0; !b.hasGivenUp.Load(); retries++ {
		err := request()
		switch {
		case err == nil:
			b.reached.Store(true)
			b.isWaiting.Store(false)
			return nil
		case s3client.IsAbsent(err), errors.Is(err, blob.ErrBlobNotFound):
			return blob.ErrBlobNotFound
		case s3client.Classify(err) != s3client.Transient, !b.reached.Load(), !shouldRetry():
			return err
		case retries == 0:
			firstFailure = time.Now()
		}

		switch waited := time.Since(firstFailure); {
		case waited >= outageMax:
			b.hasGivenUp.Store(true)
			return fmt.Errorf("%w: %w", ErrOutage, err)
		case waited >= outageReportDelay && !b.isWaiting.Swap(true):
			b.warnf("waiting up to %.0f minutes for the destination: %v", outageMax.Minutes(), err)
		}
		if err := sleep(ctx, requestBackoff.Delay(retries)); err != nil {
			return err
		}
	}
	return ErrOutage
}
