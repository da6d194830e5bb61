package integration

import (
	"context"
	"errors"
	"testing"
	"time"
)

var errLost = errors.New("the test has dropped the request")

// A replica that has missed the lock gets it again, so the deletion survives the failure of one that has it.
func TestDeletionResendsLock(t *testing.T) {
	w := newTestCluster(t, 0)
	if _, err := w.create(0, "photos", "me"); err != nil {
		t.Fatal(err)
	}
	w.run(time.Second)

	missed := false
	w.onRequest = func(_ context.Context, from, to int, method string) error {
		if from == 1 && to == 2 && method == "table.write" && !missed {
			missed = true
			return errLost
		}
		if to == 0 && (method == "table.list" || method == "k2v.has_items") {
			return errLost
		}
		return nil
	}
	if err := w.deleteBucket(1, "photos"); err != nil || !missed {
		t.Errorf("deletion: %v; the lock was dropped: %v", err, missed)
	}
}
