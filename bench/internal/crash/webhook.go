package crash

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/sim/check"
)

const (
	// webhookAddress is where the webhook listens in the network namespace of every node.
	webhookAddress = "127.0.0.1:3999"
	// deliveryTimeout is how long the last events may take to arrive after the clients have stopped.
	deliveryTimeout = time.Minute
	// subscriptionDelay is how long nodes may keep using a bucket's old settings after a change.
	subscriptionDelay = 10 * time.Second
)

// webhookReceiver records event notifications. It is safe for concurrent use.
type webhookReceiver struct {
	server *http.Server

	mu     sync.Mutex
	events check.EventLog // by bucket, in the order of arrival
}

func newWebhookReceiver() *webhookReceiver {
	h := &webhookReceiver{events: check.EventLog{}}
	h.server = &http.Server{Handler: h}
	return h
}

// ServeHTTP implements http.Handler. It rejects malformed messages, whose events are then reported as
// missing.
func (wr *webhookReceiver) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	wr.mu.Lock()
	defer wr.mu.Unlock()
	if err := wr.events.Record(r.Body); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
}

// eventsOf returns the events of a bucket so far.
func (wr *webhookReceiver) eventsOf(bucket string) []check.NotificationEvent {
	wr.mu.Lock()
	defer wr.mu.Unlock()
	return wr.events[bucket]
}

// subscribe enables event notifications for the buckets and waits until the setting has reached every node.
func (wr *webhookReceiver) subscribe(ctx context.Context, via *cluster.Node, buckets ...string) error {
	for _, bucket := range buckets {
		if _, err := via.RunCommand(ctx, "bucket", "notify", bucket, "http://"+webhookAddress); err != nil {
			return err
		}
	}
	return harness.Sleep(ctx, subscriptionDelay)
}

// awaitAllEvents waits until replaying the received events in sequencer order reproduces the bucket's contents.
func (wr *webhookReceiver) awaitAllEvents(ctx context.Context, client *minio.Core, bucket string,
	versioned bool) error {
	bounded, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	err := cluster.Poll(bounded, time.Second, func() error {
		versions, err := listVersions(ctx, client, bucket)
		if err != nil {
			return err
		}
		contents := &check.BucketContents{Bucket: bucket, Versioned: versioned, Versions: versions}
		return describeViolations(check.EventsReproduceBucket(contents, wr.eventsOf(bucket)), nil)
	})
	if err != nil {
		return fmt.Errorf("event notifications: %w", err)
	}
	return nil
}
