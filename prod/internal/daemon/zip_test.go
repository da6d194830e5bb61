package daemon

import (
	"archive/zip"
	"io/fs"
	"net/url"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/store/identity"
)

func TestPersonDownloadsZip(t *testing.T) {
	h := startHousehold(t)
	anna, ben := h.signIn(t, 200, "1", "anna", "family"), h.signIn(t, 200, "2", "ben", "family")
	useFile(t, 200, anna, "put", "anna/a")
	useFile(t, 403, ben, "zip", "anna/")
	useFile(t, 403, ben, "zip", "")
	callExpecting(t, 400, anna, admin.PresignMyURL.For("demo"), accessapi.PresignQuery{Op: "zip", Seconds: 901})

	for op, form := range map[string]string{"zip": "", "zip-selection": "names=a"} {
		r := callExpecting(t, 200, anna, admin.PresignMyURL.For("demo"),
			accessapi.PresignQuery{Op: op, Object: "anna/"})
		body := sendExpecting(t, 200, r.Method, r.URL, "", form)
		archive, err := zip.NewReader(strings.NewReader(body), int64(len(body)))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := fs.ReadFile(archive, "a"); err != nil || string(got) != "content of anna/a" {
			t.Errorf("%s: %q, %v", op, got, err)
		}

		// The download may take much longer than its URL is valid.
		u, err := url.Parse(r.URL)
		if err != nil {
			t.Fatal(err)
		}
		id, _, _ := strings.Cut(u.Query().Get("X-Amz-Credential"), "/")
		s, err := h.node.Identities().FindSigner(t.Context(), identity.KeyID(id), u.Query().Get("X-Amz-Security-Token"))
		if err != nil || s.Session.Expires.Sub(r.Expires) < 30*time.Minute {
			t.Errorf("%s: the URL expires at %v, and has the session %+v: %v", op, r.Expires, s.Session, err)
		}
	}
}
