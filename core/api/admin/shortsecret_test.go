package admin_test

import (
	"testing"
	"time"
)

// A supplied secret may have eight characters, and raises a warning for as long as it is accepted.
func TestShortSecrets(t *testing.T) {
	w := startNodes(t, options(1, "here@paris")).form()
	expectWarning := func(want string) {
		t.Helper()
		got := ""
		for _, warning := range w.status().Warnings {
			if warning.Kind == "short-secret" {
				got += warning.Title
			}
		}
		if got != want {
			t.Errorf("the warning is %q, want %q", got, want)
		}
	}

	if code, text := w.do("POST", "/v1/keys/import", `{"id":"seven","secret":"1234567"}`, nil); code != 400 {
		t.Errorf("a secret of seven characters: %d %s", code, text)
	}
	w.must("POST", "/v1/keys/import", `{"id":"sixteen","secret":"1234567890123456"}`, nil)
	w.must("POST", "/v1/keys/import",
		`{"id":"disabled","secret":"12345678","allow_short_secret":true,"disabled":true}`, nil)
	expectWarning("")

	const fifteen = `{"id":"fifteen","secret":"123456789012345"`
	if code, text := w.do("POST", "/v1/keys/import", fifteen+"}", nil); code != 409 {
		t.Errorf("a secret of 15 characters without a confirmation: %d %s", code, text)
	}
	w.must("POST", "/v1/keys/import", `{"id":"eight","secret":"12345678","allow_short_secret":true}`, nil)
	w.must("POST", "/v1/keys/import", fifteen+`,"allow_short_secret":true}`, nil)
	w.must("POST", "/v1/keys/import", fifteen+"}", nil) // a repetition creates nothing
	expectWarning("2 access keys have short secrets, including eight and fifteen")

	w.must("DELETE", "/v1/keys/fifteen", "", nil)
	w.must("POST", "/v1/keys/eight/rotate", `{"overlap_seconds":60}`, nil)
	expectWarning("the access key eight has a short secret")
	w.wait(time.Minute + time.Second)
	expectWarning("")
}
