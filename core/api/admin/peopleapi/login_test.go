package peopleapi

import (
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/identity"
	"granary/sim/sched"
)

func TestNewPasswordRestartsSignInLimit(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	defer s.Stop()
	env := s.NewEnv(rt.NodeID{1}, "node")
	h := &Handler{Limits: NewLimits(env)}
	var errOld, errNew error
	env.Go("sign in", func() {
		for range 100 {
			errOld = h.admitSession(identity.Login{Rule: "old password"})
		}
		errNew = h.admitSession(identity.Login{Rule: "new password"})
	})
	if err := s.Run(time.Second); err != nil || errOld == nil || errNew != nil {
		t.Errorf("run: %v; the old password: %v; the new one: %v", err, errOld, errNew)
	}
}
