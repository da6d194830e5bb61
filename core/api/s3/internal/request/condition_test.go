package request

import (
	"net/http"
	"testing"
	"time"

	"granary/core/lib/hlc"
	"granary/core/store/object"
)

// TestConditions checks S3's precedence among conditional headers.
func TestConditions(t *testing.T) {
	epoch := time.Date(2026, 3, 4, 5, 6, 7, 89e6, time.UTC)
	info := object.Info{ETag: "e", Stamp: hlc.At(epoch)}
	before := epoch.Add(-time.Hour)
	at := epoch
	after := epoch.Add(time.Hour)
	tests := []struct {
		match, noneMatch string
		modified, unmod  time.Time
		want             int
	}{
		{want: 0},
		{match: `"e"`, want: 0},
		{match: `"x", "e"`, want: 0},
		{match: "e", want: 0},
		{match: "*", want: 0},
		{match: `W/"e"`, want: 412},
		{match: `"x"`, want: 412},
		{match: `"e"`, unmod: before, want: 0},
		{match: `"x"`, unmod: after, want: 412},
		{unmod: before, want: 412},
		{unmod: at, want: 0},
		{noneMatch: `"e"`, want: 304},
		{noneMatch: `W/"e"`, want: 304},
		{noneMatch: `"x"`, want: 0},
		{noneMatch: `"e"`, modified: before, want: 304},
		{noneMatch: `"x"`, modified: after, want: 0},
		{modified: before, want: 0},
		{modified: at, want: 304},
		{match: `"e"`, noneMatch: `"e"`, want: 304},
		{modified: after, unmod: before, want: 412},
	}
	for _, tt := range tests {
		r := &Request{Headers: http.Header{}}
		for name, value := range map[string]string{"If-Match": tt.match, "If-None-Match": tt.noneMatch} {
			if value != "" {
				r.Headers.Set(name, value)
			}
		}
		for name, value := range map[string]time.Time{
			"If-Modified-Since":   tt.modified,
			"If-Unmodified-Since": tt.unmod,
		} {
			if !value.IsZero() {
				r.Headers.Set(name, value.Format(http.TimeFormat))
			}
		}
		k := r.ParsePreconditions("")
		status := map[string]int{IfMatch: 412, IfUnmodifiedSince: 412, IfNoneMatch: 304, IfModifiedSince: 304}
		if got := status[k.FailedHeader(&info, after)]; got != tt.want {
			t.Errorf("%v: %d, want %d", r.Headers, got, tt.want)
		}
	}
}
