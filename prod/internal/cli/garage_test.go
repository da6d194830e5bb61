package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
)

// TestImportGarageKeys checks that imported keys receive their grants on a renamed bucket. An expired key
// receives none, and neither does a key whose own, different bucket has the same name. The import benchmark
// covers a real Garage cluster.
func TestImportGarageKeys(t *testing.T) {
	here := t.TempDir()
	from, _ := startDevStore(t, t.TempDir(), "demo")
	to, _ := startDevStore(t, here, "moved")
	const demo = `"buckets":[{"id":"1","globalAliases":["demo"],"permissions":{"read":true}}]`
	keys := map[string]string{from.Key: demo, "GKreader": `"expiration":null,` + demo,
		"GKexpired":  `"expiration":"2001-01-01T00:00:00Z",` + demo,
		"GKstranger": `"buckets":[{"id":"2","localAliases":["demo"],"permissions":{"read":true}}]`}
	garage := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch id := r.FormValue("id"); {
		case r.Header.Get("Authorization") != "Bearer token":
			w.WriteHeader(http.StatusForbidden)
		case r.URL.Path == "/v2/ListKeys":
			fmt.Fprintf(w, `[{"id":%q},{"id":"GKreader"},{"id":"GKexpired"},{"id":"GKstranger"}]`, from.Key)
		default:
			fmt.Fprintf(w, `{"accessKeyId":%q,"secretAccessKey":%q,%s}`, id, from.Secret, keys[id])
		}
	}))
	defer garage.Close()
	t.Setenv("GARAGE_ADMIN_TOKEN", "token")
	code, text := startGranaryWithInput(t, here, from.Secret+"\n", "import", from.Endpoint, "demo:moved", "--key",
		from.Key, "--garage-admin", garage.URL).awaitExit()
	want := regexp.MustCompile(`"demo" was imported as moved\n.*GKexpired.*skipped.*\n.*GKstranger.*skipped`)
	if code != 0 || !want.MatchString(text) || strings.Contains(text, from.Secret) {
		t.Fatalf("exit %d: %s", code, text)
	}
	for key := range keys {
		to.Key, to.Secret = key, from.Secret
		if _, err := to.List(t.Context(), "", ""); (err == nil) != (key == "GKreader" || key == from.Key) {
			t.Errorf("%s lists: %v", key, err)
		}
		if to.Delete(t.Context(), "k", "") == nil {
			t.Errorf("%s may write", key)
		}
	}
}
