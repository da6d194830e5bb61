package integration

import (
	"testing"
	"time"
)

// TestVersioningRoundTripBudgets compares the round trips of back-to-back operations on a versioned bucket
// with their budgets.
func TestVersioningRoundTripBudgets(t *testing.T) {
	w, c := flatWorld(t, 5)
	c.do("PUT", "/bucket", nil, "X-Amz-Bucket-Object-Lock-Enabled", "true")
	w.Sched.Run(5 * time.Second)
	put := func(rounds float64, header ...string) (version, etag string) {
		t.Helper()
		h := c.must(200, rounds, "PUT", "/bucket/k", content(1024), header...).Header()
		return "versionId=" + h.Get("X-Amz-Version-Id"), h.Get("ETag")
	}
	first, etag := put(2, "If-None-Match", "*")
	second, _ := put(2, "If-Match", etag)
	third, _ := put(1)
	until := w.Env.Wall().Add(time.Hour).UTC().Format(time.RFC3339)
	for _, change := range [][2]string{
		{"tagging", "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"},
		{"legal-hold", "<LegalHold><Status>OFF</Status></LegalHold>"},
		{"retention", "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>" + until +
			"</RetainUntilDate></Retention>"},
	} {
		for _, version := range []string{"", "&" + third, "&" + first} {
			rounds := 4.0
			if version == "&"+first { // the object row stays as it is
				rounds = 3
			}
			c.must(200, rounds, "PUT", "/bucket/k?"+change[0]+version, []byte(change[1]))
		}
	}
	remove := func(rounds float64, version string) {
		t.Helper()
		c.must(204, rounds, "DELETE", "/bucket/k?"+version, nil, "X-Amz-Bypass-Governance-Retention", "true")
	}
	remove(3, first)
	remove(7, third)
	c.must(200, 1, "GET", "/bucket/k", nil)
	c.must(404, 1, "GET", "/bucket/k?"+third, nil)
	remove(5, second)
	c.must(404, 1, "GET", "/bucket/k", nil)
}
