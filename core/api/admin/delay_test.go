package admin

import (
	"crypto/sha256"
	"net/http"
	"testing"

	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// A console session ends before a waiting period does, so object lock leaves it no way to invite a machine.
func TestSessionCannotInviteWithObjectLock(t *testing.T) {
	w := newWorld()
	w.buckets.buckets[0].ObjectLock = &bucket.ObjectLock{}
	w.api.sessions.list = []session{{token: identity.AdminToken{Name: "console", Scope: "admin"},
		hash: sha256.Sum256([]byte("secret")), expiry: SessionLifetime}}
	if code := w.ask("POST", "/v1/nodes", "secret"); code != http.StatusConflict {
		t.Errorf("status %d, want 409", code)
	}
}
