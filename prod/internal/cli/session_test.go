package cli

import (
	"encoding/json"
	"net/http"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// A sign-out ends one session and its presigned URLs. It survives a crash, as do the other sessions.
func TestSignOutSurvivesCrash(t *testing.T) {
	flags := []string{"--admin-listen", "127.0.0.1:0"}
	s := startTestStore(t, flags...)
	s.run(0, "", "user create ben")
	s.run(0, "", "place create user/ben")
	invite := func(user string) (origin, token string) {
		link := regexp.MustCompile(`(http\S+)/#invitation\?token=(\S+)`)
		found := link.FindStringSubmatch(s.run(0, link.String(), "user invite "+user))
		return found[1], found[2]
	}
	send := func(status int, bearer, method, url, body string) (out struct{ Secret, URL string }) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		if bearer != "" {
			r.Header.Set("Authorization", "Bearer "+bearer)
		}
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if resp.StatusCode != status {
			t.Fatalf("%s %s: status %d, want %d", method, url, resp.StatusCode, status)
		}
		_ = json.NewDecoder(resp.Body).Decode(&out) // S3 responds with XML
		return out
	}

	origin, token := invite("ben")
	const login = `{"name":"ben","password":"walnut tree"}`
	phone := send(200, "", "POST", origin+"/v1/invitation/accept", `{"token":"`+token+`","password":"walnut tree"}`)
	library := send(200, "", "POST", origin+"/v1/login/password", login)
	const presign = "/v1/my/buckets/ben/presign?op=list&seconds=3600"
	kept := send(200, phone.Secret, "GET", origin+presign, "")
	ended := send(200, library.Secret, "GET", origin+presign, "")
	send(200, "", "GET", ended.URL, "")
	send(200, library.Secret, "DELETE", origin+"/v1/my/session", "")
	send(403, "", "GET", ended.URL, "")
	send(200, "", "GET", kept.URL, "")

	s.server.signal(syscall.SIGKILL)
	s.server.awaitExit()
	s.server = startGranary(t, s.dir, append([]string{"server", "--dev", "--s3-listen", "127.0.0.1:0"}, flags...)...)
	s.server.awaitOutput(`eval "\$\(granary env\)"`)
	s.run(0, "", "user create cleo")
	origin, _ = invite("cleo") // the port has changed
	send(401, library.Secret, "GET", origin+"/v1/my/account", "")
	send(200, phone.Secret, "GET", origin+"/v1/my/account", "")

	s.run(0, "", "user disable ben")
	s.run(0, "", "user enable ben")
	send(401, phone.Secret, "GET", origin+"/v1/my/account", "")
	send(200, "", "POST", origin+"/v1/login/password", login)
}
