package outbound

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"granary/core/rt/outbound"
)

// TestRedirectsAreNotFollowed checks that the client returns responses unmodified, including redirects.
func TestRedirectsAreNotFollowed(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("the redirect was followed")
	}))
	defer other.Close()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if accepts := r.Header.Get("Accept-Encoding"); accepts != "" {
			t.Errorf("asks for the encodings %s", accepts)
		}
		http.Redirect(w, r, other.URL, http.StatusTemporaryRedirect)
	}))
	defer s.Close()
	var c outbound.Client = NewHTTPClient()
	req, err := http.NewRequestWithContext(t.Context(), "POST", s.URL, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	answer, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if _, err := io.ReadAll(answer.Body); err != nil || answer.StatusCode != http.StatusTemporaryRedirect {
		t.Error(answer.Status, err)
	}
}
