package importer

import (
	"net/http"
	"testing"
	"time"

	s3client "granary/core/s3/client"
)

// TestOriginalDates checks that the copy of a replica's version gets the date that replication has recorded, and is
// recognized by it. The source is not asked for that date if the listings agree.
func TestOriginalDates(t *testing.T) {
	requests := 0
	replica := newTestBucket(t, func(w http.ResponseWriter, r *http.Request) {
		requests++
		w.Header().Set("Content-Length", "1")
		original := map[string]int64{"a50": 1, "b50": 2}[r.URL.Query().Get("versionId")]
		w.Header().Set(s3client.HeaderOriginalDate, time.Unix(original, 0).UTC().Format(time.RFC3339))
	})
	m := newHistoryTask(replica, newHistoryBucket(t))
	m.remote = replica

	for _, tt := range []struct {
		to, missing string
		requests    int
	}{{"a1", "b50 -60", 2}, {"a1 b2 -60", "", 2}, {"a50 b50 -60", "", 0}} {
		requests = 0
		p := keyVersions{key: "k", from: parseHistory("a50 b50 -60"), to: parseHistory(tt.to)}
		plan, err := planKey(t.Context(), m, p, false)
		if got := formatHistory(plan.missing); err != nil || got != tt.missing || requests != tt.requests {
			t.Errorf("to %q: missing %q after %d requests, %v; want %q after %d", tt.to, got, requests, err, tt.missing,
				tt.requests)
		}
	}

	v := &parseHistory("a50")[0]
	h, _, err := replica.CopyParams(t.Context(), v)
	if err == nil {
		err = (&Importer{Skip: []string{propertyTags}}).addAttributes(t.Context(), m, v, h)
	}
	want := time.Unix(1, 0).UTC().Format(http.TimeFormat)
	if err != nil || h.Get(s3client.HeaderModified) != want || h.Get(s3client.HeaderOriginalDate) != "" {
		t.Errorf("the copy has the headers %v, %v; want the date %s and no metadata", h, err, want)
	}
}

// TestDeleteMarkerDates checks that the date of a delete marker, which a replica cannot record, is no omission.
func TestDeleteMarkerDates(t *testing.T) {
	m := &BucketTask{dates: true, versions: true}
	p := keyVersions{from: parseHistory("a1 -60 b70"), to: parseHistory("a1* -2* b3*")}
	new(Importer).tallyKey(m, p, keyPlan{copies: []int{0, 1, 2}})
	if m.tally.otherDates != 1 {
		t.Errorf("%d versions count as having another date, want only the last", m.tally.otherDates)
	}
}
