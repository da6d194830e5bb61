package daemon

import (
	"encoding/json"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/core/lib/limit"
	"granary/core/store/identity"
	"granary/sim/testtier"
)

func TestPasswordSignIn(t *testing.T) {
	testtier.SkipSlow(t)
	opts := options(t.TempDir())
	opts.Config.Admin.Listen, opts.Config.S3.TrustedProxies = "127.0.0.1:0", []string{"127.0.0.1"}
	opts.Config.Audit.File = filepath.Join(t.TempDir(), "audit")
	d := start(t, opts)
	s, api := d.node.Buckets(), "http://"+d.AdminAddr()+"/v1/"
	_, secret, err := s.Identities().AdminTokens.Create(t.Context(), identity.AdminToken{Name: "helper", Scope: "keys"})
	for _, k := range []identity.Key{{ID: "user/anna"}, {ID: "group/admins", Scope: "admin"},
		{ID: "user/root", Groups: []identity.KeyID{"group/admins"}}} {
		if err == nil {
			_, err = s.Identities().CreateIdentity(t.Context(), k)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	post := func(status int, path, header, body string) (out struct{ URL, Secret, Code, Message string }) {
		t.Helper()
		if err := json.Unmarshal([]byte(sendExpecting(t, status, "POST", api+path, header, body)), &out); err != nil {
			t.Fatal(err)
		}
		return out
	}
	const bearer, invite = "Authorization: Bearer ", "identities/user%2Fanna/invitation"
	operator := bearer + secret

	post(403, "identities/user%2Froot/invitation", operator, `{}`)
	post(403, invite, operator, `{"replace_openid":true}`)
	post(400, invite, operator, `{"valid_seconds":9999999}`)
	_, token, _ := strings.Cut(post(200, invite, operator, `{}`).URL, "#invitation?token=")
	accept, login := `{"token":"`+token+`","password":"walnut tree"}`, `{"name":"Anna","password":"walnut tree"}`
	for _, proxied := range []string{"X-Forwarded-For: 192.0.2.7", "X-Forwarded-Proto: http"} {
		post(403, "invitation/accept", proxied, accept)
		if got := post(403, "login/password", proxied, login); got.Code != "https_required" {
			t.Errorf("with %s: %+v", proxied, got)
		}
	}
	first := bearer + post(200, "invitation/accept", "Origin: http://"+d.AdminAddr(), accept).Secret
	post(409, "invitation/accept", "", accept)

	post(200, "login/password", "X-Forwarded-Proto: https", login)
	post(403, "login/password", "Sec-Fetch-Site: cross-site", login)
	post(403, "login/password", "Origin: http://attic.example.org", login)
	wrong := post(403, "login/password", "", `{"name":"anna","password":"walnut"}`)
	if unknown := post(403, "login/password", "", `{"name":"walnut","password":"x"}`); unknown != wrong {
		t.Errorf("an unknown user gets %+v, and a wrong password %+v", unknown, wrong)
	}

	post(403, "my/password", first, `{"current":"walnut","new":"walnut grove"}`)
	second := bearer + post(200, "my/password", first, `{"current":"walnut tree","new":"walnut grove"}`).Secret
	sendExpecting(t, 401, "GET", api+"my/account", first, "")
	sendExpecting(t, 200, "GET", api+"my/account", second, "")
	listing := sendExpecting(t, 200, "GET", api+"identities", operator, "")

	// The inviter may hold this password, so a promotion gives it no more than the inviter's scope.
	_, secret, err = s.Identities().AdminTokens.Create(t.Context(), identity.AdminToken{Name: "owner", Scope: "admin"})
	if err != nil {
		t.Fatal(err)
	}
	const newToken = `{"name":"script","scope":"admin"}`
	post(200, "identities/user%2Fanna", bearer+secret, `{"add_groups":["admins"]}`)
	post(200, "identities", second, `{"id":"user/ben"}`)
	post(403, "tokens", second, newToken)
	post(403, invite, second, `{}`)
	_, reset, _ := strings.Cut(post(200, invite, bearer+secret, `{}`).URL, "token=")
	sendExpecting(t, 401, "GET", api+"my/account", second, "")
	third := bearer + post(200, "invitation/accept", "", strings.Replace(accept, token, reset, 1)).Secret
	post(200, "tokens", third, newToken)
	post(200, "identities/user%2Fanna/sign-out", bearer+secret, "")
	details := sendExpecting(t, 200, "GET", api+"identities/user%2Fanna", operator, "")
	if !strings.Contains(details, `"tokens":["script"]`) {
		t.Errorf("the user's details lack the token that survives a sign-out: %s", details)
	}

	isWarned := func() bool {
		return strings.Contains(sendExpecting(t, 200, "GET", api+"status", operator, ""), "password-guessing")
	}
	if isWarned() {
		t.Error("a few wrong passwords cause a warning")
	}
	for range 100 { // all but the first ten are refused without a hash
		r := httptest.NewRequest("POST", "/", nil)
		s.Identities().Passwords.SignIn(limit.ContextForRequest(r), "ben", "a guess", "")
	}
	if !isWarned() {
		t.Error("sustained guessing causes no warning")
	}

	if err := d.StopWithShortTimeout(); err != nil {
		t.Fatal(err)
	}
	log, err := os.ReadFile(opts.Config.Audit.File)
	if !strings.Contains(string(log), "wrong_password") {
		t.Errorf("the audit log lacks the failed sign-ins: %s %v", log, err)
	}
	for _, secret := range []string{token, "walnut", "argon2"} {
		if strings.Contains(listing+string(log), secret) {
			t.Errorf("the listing or the audit log contains %q", secret)
		}
	}
}
