package daemon

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/core/lib/hlc"
)

// A node that was last running years ago refuses writes until a client shows that its clock is right, and delays
// expiration until an operator confirms the date.
func TestDateAfterYearsOfDowntime(t *testing.T) {
	d := start(t, options(t.TempDir()))
	then := hlc.At(time.Now().AddDate(-3, 0, 0))
	d.node.Clock().Resume(hlc.Dates{Accepted: then, Confirmed: then}, 0)
	expectWarning := func(text string, want bool) {
		t.Helper()
		if _, status := get(t, overSocket(d), "http://x/v1/status"); strings.Contains(status, text) != want {
			t.Errorf("want %q in the status: %v, got %s", text, want, status)
		}
	}
	confirm := func(day string) int {
		t.Helper()
		resp, err := overSocket(d).Post("http://x/v1/clock/confirm", "application/json",
			strings.NewReader(`{"date": "`+day+`"}`))
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp.StatusCode
	}

	expectWarning("writes and mail are refused", true)
	expectWarning("requests are failing", true)
	_, err := s3Client(t, d).PutObject(t.Context(), DevBucket, "key", strings.NewReader("x"), 1,
		minio.PutObjectOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if status := confirm("2001-01-01"); status != http.StatusConflict {
		t.Errorf("confirming another date: status %d", status)
	}
	expectWarning("expiration is delayed", true)
	expectWarning("requests are failing", false)

	for range 2 { // in case midnight passes
		confirm(time.Now().UTC().Format(time.DateOnly))
	}
	expectWarning("date-unconfirmed", false)
}
