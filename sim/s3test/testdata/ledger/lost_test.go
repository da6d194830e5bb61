package ledger

import (
	"testing"

	"granary/sim/s3test"
)

func TestLostResponse(t *testing.T) {
	options := s3test.Options{IgnoreInvocationID: true}
	s3test.Run(t, options, 1, func(t *testing.T, c *s3test.Cluster) {
		store := connect(t, c)
		c.LoseNextResponse(nil) // or pass a function that selects the request
		if err := Book(t.Context(), store, "rent"); err != nil {
			t.Fatal(err)
		}
		if entries, _, err := store.Read(t.Context()); err != nil || len(entries) != 1 {
			t.Errorf("the ledger is %v, with error %v", entries, err)
		}
	})
}
