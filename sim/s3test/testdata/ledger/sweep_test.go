package ledger

import (
	"context"
	"slices"
	"testing"

	"granary/sim/s3test"
)

func connect(t *testing.T, c *s3test.Cluster) *Store {
	s, err := Open(s3test.Host, s3test.Bucket, c.AccessKey, c.SecretKey, c.Transport(s3test.AnyNode))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestSweep(t *testing.T) {
	s3test.Sweep(t, s3test.Options{IgnoreInvocationID: true}, s3test.Program{
		SetUp: func(t *testing.T, c *s3test.Cluster) {
			if err := Book(t.Context(), connect(t, c), "food"); err != nil {
				t.Fatal(err)
			}
		},
		Run: func(ctx context.Context, t *testing.T, c *s3test.Cluster) error {
			return Book(ctx, connect(t, c), "rent")
		},
		Check: func(t *testing.T, c *s3test.Cluster, bookErr error) {
			entries, _, err := connect(t, c).Read(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			// Only a booking that has reported an error may be missing.
			isBooked := slices.Equal(entries, []string{"food", "rent"})
			isUnchanged := slices.Equal(entries, []string{"food"})
			if !isBooked && !(isUnchanged && bookErr != nil) {
				t.Errorf("the ledger is %v, and Book has returned %v", entries, bookErr)
			}
		},
	})
}
