package admin_test

import (
	"errors"
	"strings"
	"testing"

	"granary/core/store/bucket"
)

// A console session ends before a waiting period does, so object lock leaves it no way to invite a machine.
func TestSessionCannotInviteWithObjectLock(t *testing.T) {
	w := newConsoleCluster(t)
	w.check(errors.Join(w.SetVersioning("photos", bucket.Versioned), w.EnableObjectLock("photos")))
	if rec := w.ask("POST", "/v1/nodes", w.signIn(w.link("admin"))); !strings.Contains(rec.Body.String(), "not_local") {
		t.Errorf("%d %s, want not_local", rec.Code, rec.Body)
	}
}
