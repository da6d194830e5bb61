package mail

import (
	"testing"
	"time"
)

// scanCache uses n entries of one byte in order, adds those that are missing, and returns the number of hits.
func scanCache(c *cache, a *Account, n int, now time.Duration) (hits int) {
	for page := range UID(n) {
		key := cacheKey{account: a, page: page}
		if c.get(key, now) != nil {
			hits++
		} else {
			c.put(key, page, 1, now)
		}
	}
	return hits
}

func TestScanDoesNotEmptyCache(t *testing.T) {
	c := newCache(80)
	anna, bob := &Account{}, &Account{}
	for _, step := range []struct {
		what          string
		account       *Account
		entries, hits int
		at            time.Duration
	}{
		{"a first scan", anna, 200, 0, 0},
		{"its repetition", anna, 200, 70, 0},
		{"a repetition after an hour", anna, 200, 70, time.Hour},
		{"a few entries in a full cache", bob, 10, 0, time.Hour},
		{"their repetition", bob, 10, 10, time.Hour},
		{"a scan that replaces idle entries", bob, 80, 10, 2 * time.Hour},
		{"its repetition", bob, 80, 80, 2 * time.Hour},
	} {
		if hits := scanCache(c, step.account, step.entries, step.at); hits != step.hits || len(c.entries) > 80 {
			t.Errorf("%s: %d hits, want %d; %d entries", step.what, hits, step.hits, len(c.entries))
		}
	}
	c.removeAccount(bob)
	if len(c.entries) != 0 || c.main.room+c.overflow.room != 80 {
		t.Errorf("%d entries remain, and %d bytes are free", len(c.entries), c.main.room+c.overflow.room)
	}
}

// The pages of a mailbox are derived from its summaries, which fill the cache first.
func TestSummariesDoNotCrowdOutPages(t *testing.T) {
	c, anna := newCache(80), &Account{}
	readSummaries := func() {
		for i := range byte(200) {
			c.put(cacheKey{account: anna, blob: BlobID{1, i}}, i, 1, 0)
		}
	}
	readSummaries()
	scanCache(c, anna, 50, 0)
	readSummaries()
	if hits := scanCache(c, anna, 50, 0); hits != 50 || len(c.entries) != 80 {
		t.Errorf("%d of 50 pages were kept, among %d entries", hits, len(c.entries))
	}
}
