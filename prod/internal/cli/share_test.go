package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
)

// The command asks for the check of the folder, and does without it if the node runs version 0.1.
func TestShareCreateAtOldNode(t *testing.T) {
	var checks []bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		check := strings.Contains(string(body), "check_folder")
		if checks = append(checks, check); check {
			http.Error(w, `{"code":"bad_request","message":"invalid JSON in the request body: json: `+
				`unknown field \"check_folder\""}`, http.StatusBadRequest)
			return
		}
		io.WriteString(w, "{}")
	}))
	defer server.Close()

	var output strings.Builder
	code := Main(t.Context(), Invocation{
		Args: strings.Fields("share create b/f --expires 1d --admin " + server.URL),
		Out:  &output,
		Err:  &output,
		Env:  []string{"GRANARY_ADMIN_TOKEN=token"},
	})
	if code != 0 || !slices.Equal(checks, []bool{true, false}) {
		t.Errorf("exit status %d after requests with the checks %v: %s", code, checks, &output)
	}
}
