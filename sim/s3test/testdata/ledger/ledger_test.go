package ledger

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"granary/sim/s3test"
)

func TestLedger(t *testing.T) {
	options := s3test.Options{Faults: s3test.DefaultFaults(), IgnoreInvocationID: true}
	s3test.Run(t, options, 50, func(t *testing.T, c *s3test.Cluster) {
		// Two clients book three entries each. Under faults, a booking is allowed to fail.
		var clients sync.WaitGroup
		confirmed := make(chan string, 6)
		for _, name := range []string{"a", "b"} {
			store := connect(t, c)
			clients.Go(func() {
				for i := range 3 {
					entry := fmt.Sprint(name, i)
					if Book(t.Context(), store, entry) == nil {
						confirmed <- entry
					}
				}
			})
		}
		clients.Wait()
		close(confirmed)

		// Check the result on a healthy cluster.
		c.SetFaults(s3test.Faults{})
		c.Heal()
		entries, _, err := connect(t, c).Read(t.Context())
		if err != nil || len(confirmed) == 0 {
			t.Fatalf("%d bookings were confirmed; reading the ledger: %v", len(confirmed), err)
		}
		for entry := range confirmed {
			if !slices.Contains(entries, entry) {
				t.Errorf("%s is missing: %v", entry, entries)
			}
		}
		for i, entry := range entries {
			if slices.Contains(entries[:i], entry) {
				t.Errorf("%s is booked twice: %v", entry, entries)
			}
		}
	})
}
