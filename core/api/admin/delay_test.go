package admin

import (
	"net/http"
	"testing"

	"granary/core/api/admin/route"
	"granary/core/store/bucket"
)

// A console session ends before a waiting period does, so object lock leaves it no way to invite a machine.
func TestSessionCannotInviteWithObjectLock(t *testing.T) {
	w := newWorld()
	w.buckets.buckets[0].ObjectLock = &bucket.ObjectLock{}
	w.reconfigure(func(c *Config) { c.Env = &sessionEnv{} })
	_, secret := w.api.subjects.access.Sessions.Add("admin", false, route.SessionLifetime)
	if code := w.ask("POST", "/v1/nodes", secret); code != http.StatusConflict {
		t.Errorf("status %d, want 409", code)
	}
}
