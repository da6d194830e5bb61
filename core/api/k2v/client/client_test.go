package client

import (
	"errors"
	"testing"
	"time"
)

// TestEmptyPartitionKey checks that a request for an empty partition key is refused instead of being sent to the whole
// bucket. The client has no transport, so it cannot send anything.
func TestEmptyPartitionKey(t *testing.T) {
	c, ctx := &Client{Bucket: "b"}, t.Context()
	errs := map[string]error{}
	_, errs["Read"] = c.Read(ctx, "", "s")
	_, errs["Poll"] = c.Poll(ctx, "", "s", "", time.Second)
	_, errs["Insert"] = c.Insert(ctx, "", "s", "", Value("v"))
	_, errs["InsertIf"] = c.InsertIf(ctx, "", "s", Condition{Absent: true}, Value("v"))
	_, errs["PollRange"] = c.PollRange(ctx, Search{}, "", time.Second)
	for method, err := range errs {
		if !errors.Is(err, errNoPartitionKey) {
			t.Errorf("%s: %v, want %v", method, err, errNoPartitionKey)
		}
	}
}
