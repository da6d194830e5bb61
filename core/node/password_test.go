package node_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/peopleapi"
	"granary/core/node"
	"granary/core/store/identity"
	"granary/sim/sched"
)

// A change of the password gives an operator no scope unless the previous session had it.
func TestPasswordChangeRaisesNoScope(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("admin: a new password starts an unrestricted session") {
		newAdminCluster(t, mutant).must(0, func(ctx context.Context, n *node.Node) error {
			fromMembers, fromPrivate, err := scopesAfterPasswordChange(ctx, n)
			if (fromMembers == "") != (mutant == "") || fromPrivate != "admin" {
				t.Errorf("with mutant %q: a session from the members' listener gets the scope %q, and one from the "+
					"private listener %q", mutant, fromMembers, fromPrivate)
			}
			return err
		})
	}
}

// scopesAfterPasswordChange signs an operator in at each listener, and changes the password at the private one.
func scopesAfterPasswordChange(ctx context.Context, n *node.Node) (fromMembers, fromPrivate string, err error) {
	users := n.Identities()
	_, errGroup := users.CreateIdentity(ctx, identity.Key{ID: "group/ops", Scope: "admin"})
	_, errUser := users.CreateIdentity(ctx, identity.Key{ID: "user/olga", Groups: []identity.KeyID{"group/ops"}})
	invitation := identity.InviteOptions{Expires: n.Env().Wall().Add(time.Hour), ByAdmin: true}
	token, errInvite := users.Invitations.Create(ctx, "user/olga", invitation)
	err = errors.Join(errGroup, errUser, errInvite)

	post := func(listener http.Handler, path, bearer, body string) (session peopleapi.LoginSession) {
		r := httptest.NewRequestWithContext(ctx, "POST", "https://example.org/v1/"+path, strings.NewReader(body))
		r.Header.Set("Authorization", "Bearer "+bearer)
		resp := httptest.NewRecorder()
		listener.ServeHTTP(resp, r)
		if resp.Code != http.StatusOK {
			err = errors.Join(err, errors.New(path+": "+resp.Body.String()))
		}
		err = errors.Join(err, json.Unmarshal(resp.Body.Bytes(), &session))
		return session
	}
	api := n.Admin(adminConfig)
	members, private := api.ForMembers(), api.WithTokenAuth()

	session := post(members, "invitation/accept", "", `{"token":"`+token+`","password":"walnut tree"}`)
	fromMembers = post(private, "my/password", session.Secret, `{"current":"walnut tree","new":"walnut grove"}`).Scope
	session = post(private, "login/password", "", `{"name":"olga","password":"walnut grove"}`)
	fromPrivate = post(private, "my/password", session.Secret, `{"current":"walnut grove","new":"walnut wood"}`).Scope
	return fromMembers, fromPrivate, err
}
