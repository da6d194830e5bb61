package node_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/route"
	"granary/core/node"
	"granary/core/store/identity"
)

// sessionResponse holds the fields of several responses of the admin API.
type sessionResponse struct {
	Secret, Scope, Code, URL string
	Expires                  time.Time
}

// sendAs sends a request with a bearer token to node i, and checks the status of the response.
func (tc *adminCluster) sendAs(i, status int, bearer string, c command) (out sessionResponse) {
	tc.t.Helper()
	resp := httptest.NewRecorder()
	tc.must(i, func(ctx context.Context, n *node.Node) error {
		r := httptest.NewRequestWithContext(ctx, c.method, "https://example.org/v1/"+c.path, strings.NewReader(c.body))
		r.Header.Set("Authorization", "Bearer "+bearer)
		config := adminConfig
		config.Console.S3 = "https://s3.example.org"
		n.Admin(config).WithTokenAuth().ServeHTTP(resp, r)
		return nil
	})
	if err := json.Unmarshal(resp.Body.Bytes(), &out); err != nil || resp.Code != status {
		tc.t.Errorf("%v after %v: got %d %s, want %d", c, tc.Sched.Now(), resp.Code, resp.Body, status)
	}
	return out
}

// skipTo advances the virtual time, and lets the nodes reconnect.
func (tc *adminCluster) skipTo(at time.Duration) {
	tc.t.Helper()
	if err := tc.SkipTime(at - tc.Sched.Now()); err != nil {
		tc.t.Fatal(err)
	}
	tc.run(20 * time.Second)
}

// inviteOperator creates the user olga with the scope admin, and returns her first session.
func (tc *adminCluster) inviteOperator() string {
	var token string
	tc.must(0, func(ctx context.Context, n *node.Node) (err error) {
		users := n.Identities()
		_, errGroup := users.CreateIdentity(ctx, identity.Key{ID: "group/ops", Scope: "admin"})
		_, errUser := users.CreateIdentity(ctx, identity.Key{ID: "user/olga", Groups: []identity.KeyID{"group/ops"}})
		token, err = users.Invitations.Create(ctx, "user/olga",
			identity.InviteOptions{Expires: n.Env().Wall().Add(time.Hour), ByAdmin: true})
		return errors.Join(errGroup, errUser, err)
	})
	accept := command{"POST", "invitation/accept", `{"token":"` + token + `","password":"walnut tree"}`}
	return tc.sendAs(0, http.StatusOK, "", accept).Secret
}

// expectNoScope checks that every operation that needs a scope refuses a session because of its age.
func (tc *adminCluster) expectNoScope(bearer string) {
	placeholder := regexp.MustCompile(`\{[\w.]+\}`)
	for _, d := range admin.Operations() {
		path, ok := strings.CutPrefix(placeholder.ReplaceAllString(d.Path, "photos"), "/v1/")
		if !ok || d.Scope == route.ScopeNone || d.Scope == route.ScopeUser {
			continue
		}
		c := command{strings.Fields(d.Method + " GET")[0], path, ""}
		if got := tc.sendAs(1, http.StatusForbidden, bearer, c); got.Code != "scope_expired" {
			tc.t.Errorf("%s: got the code %q", d.Pattern(), got.Code)
		}
	}
}

// expectShortURLs checks that neither a presigned URL nor its credentials last as long as their session.
func (tc *adminCluster) expectShortURLs(bearer string) {
	for _, query := range []string{"op=get&object=a&seconds=604800", "op=zip"} {
		got := tc.sendAs(0, http.StatusOK, bearer, command{"GET", "my/buckets/photos/presign?" + query, ""})
		tc.must(0, func(ctx context.Context, n *node.Node) error {
			signed, err := url.Parse(got.URL)
			if err != nil {
				return err
			}
			id, _, _ := strings.Cut(signed.Query().Get("X-Amz-Credential"), "/")
			token := signed.Query().Get("X-Amz-Security-Token")
			signer, err := n.Identities().FindSigner(ctx, identity.KeyID(id), token)
			end := n.Env().Wall().Add(12 * time.Hour)
			if err == nil && (got.Expires.After(end) || signer.Session.Expires.After(end)) {
				tc.t.Errorf("%s: the URL lasts until %v, and its token until %v", query, got.Expires,
					signer.Session.Expires)
			}
			return err
		})
	}
}

func TestSessionLifetimes(t *testing.T) {
	const day = 24 * time.Hour
	account, tokens := command{"GET", "my/account", ""}, command{"GET", "session", ""}
	login := command{"POST", "login/password", `{"name":"olga","password":"walnut tree"}`}
	tc := newAdminCluster(t, "")
	regular := tc.inviteOperator()
	unused := tc.sendAs(0, http.StatusOK, "", login).Secret
	usedOnce := tc.sendAs(0, http.StatusOK, "", login).Secret
	start := tc.Sched.Now()
	tc.expectShortURLs(regular)

	tc.skipTo(start + 12*time.Hour - time.Minute)
	tc.sendAs(1, http.StatusOK, regular, tokens)
	tc.skipTo(start + 12*time.Hour)
	tc.expectNoScope(regular)
	tc.sendAs(2, http.StatusOK, tc.sendAs(2, http.StatusOK, "", login).Secret, tokens)

	// Each use is at another node than the previous one. A refused request does not extend a session.
	for i, step := range []struct {
		at     time.Duration
		bearer string
		status int
	}{
		{30*day - time.Minute, usedOnce, 200},
		{30 * day, unused, 401},
		{30 * day, regular, 200},
		{30*day + 2*time.Hour, unused, 401},
		{59 * day, regular, 200},
		{60*day + time.Minute, usedOnce, 401},
		{88 * day, regular, 200},
		{90*day - time.Minute, regular, 200},
		{90 * day, regular, 401},
	} {
		tc.skipTo(start + step.at)
		if got := tc.sendAs(i%3, step.status, step.bearer, account); got.Scope != "" {
			t.Errorf("after %v, the session has the scope %s", step.at, got.Scope)
		}
	}
}
