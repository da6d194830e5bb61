package identity_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"granary/core/api/admin"
	"granary/core/api/admin/nodeinfo"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// The scope that may delete a user may also finish an interrupted deletion, and so remove the grants that it has left.
func TestKeysScopeFinishesDeletion(t *testing.T) {
	w := newTestCluster(t, 0)
	node := w.Machines[0].Node
	w.withAccount(0, func(a accountTest) {
		a.create(identity.Key{ID: invitee})
		_, errBucket := node.Buckets().Create(a.ctx, "photos", invitee)
		_, secret, errToken := a.CreateToken(a.ctx, identity.AdminToken{Name: "script", Scope: "keys"})
		a.expect(nil)(nil, errors.Join(errBucket, errToken, a.DeleteLocally(a.ctx, invitee)))

		r := httptest.NewRequestWithContext(a.ctx, http.MethodDelete, "/v1/identities/user%2Fanna", nil)
		r.Header.Set("Authorization", "Bearer "+secret)
		response := httptest.NewRecorder()
		describe := func(context.Context) nodeinfo.Process { return nodeinfo.Process{} }
		node.Admin(admin.Config{ProcessInfo: describe, Ready: node.Ready}).WithTokenAuth().ServeHTTP(response, r)
		if response.Code != http.StatusNotFound {
			t.Errorf("the repeated deletion gets %d %s", response.Code, response.Body)
		}
	})

	var b bucket.Bucket
	w.must(0, func(ctx context.Context, _ *identity.Store) (err error) {
		b, err = node.Buckets().ByNameFromQuorum(ctx, "photos")
		return err
	})
	if len(b.Grants) > 0 {
		t.Errorf("the grants %v remain", b.Grants)
	}
}
