package admin_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

// A deleted name can be taken again, but needs a confirmation if a policy would pass its access on.
func TestReusedNameNeedsConfirmation(t *testing.T) {
	w := newCluster(t)
	for range 2 { // no policy refers to the name yet
		w.must("POST", "/v1/identities", `{"id":"user/marianne"}`, nil)
		w.must("DELETE", "/v1/identities/user%2Fmarianne", "", nil)
	}

	const homes = `{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"s3:GetObject",` +
		`"Resource":"arn:aws:s3:::photos/${aws:username}/*"}}`
	w.must("POST", "/v1/identities", fmt.Sprintf(`{"id":"group/staff","policy":%q}`, homes), nil)
	w.must("POST", "/v1/identities", `{"id":"user/newcomer"}`, nil)

	for _, request := range []struct{ path, fields string }{
		{"/v1/keys/import", `"id":"marianne","secret":"0123456789abcdef0123456789abcdef"`},
		{"/v1/identities", `"id":"user/marianne"`},
	} {
		status, text := w.do("POST", request.path, "{"+request.fields+"}", nil)
		if status != http.StatusConflict || !strings.Contains(text, "group/staff") {
			t.Errorf("%s: %d %s; want a refusal that names the group", request.path, status, text)
		}
		w.must("POST", request.path, "{"+request.fields+`,"reuse_name":true}`, nil)
	}
}
