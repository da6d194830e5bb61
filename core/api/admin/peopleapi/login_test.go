package peopleapi

import (
	"net/http/httptest"
	"testing"
	"time"

	"granary/core/api/admin/route"
	"granary/core/api/admin/subject"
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

func TestPasswordsOverPlainHTTP(t *testing.T) {
	for _, c := range []struct {
		name, url, origin string
		want              bool
	}{
		{name: "published port", url: "http://localhost:3903", origin: "http://localhost:3903", want: true},
		{name: "IPv6 loopback", url: "http://[::1]:3903", want: true},
		{name: "home network", url: "http://192.168.1.5:3903"},
		{name: "proxy that rewrites the host", url: "http://localhost:3903", origin: "http://attic.example.org"},
	} {
		r := httptest.NewRequest("POST", c.url, nil)
		r.RemoteAddr = "172.18.0.1:40000"
		r.Header.Set("Origin", c.origin)
		h := &Handler{Dependencies: new(subject.Dependencies)}
		if got := h.isSecure(r); got != c.want {
			t.Errorf("%s: accepted is %v, want %v", c.name, got, c.want)
		}
	}
}

// TestMadeUpInvitations checks that visits to the URL of a made-up invitation, which any page can cause, leave the
// visitor's other attempts untouched.
func TestMadeUpInvitations(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	defer s.Stop()
	env := s.NewEnv(rt.NodeID{1}, "node")
	keys := subject.Components{Keys: new(identity.Store)}
	h := &Handler{Limits: NewLimits(env), Dependencies: &subject.Dependencies{Components: keys}}
	r := route.Request{Ctx: t.Context(), HTTP: httptest.NewRequest("POST", "https://home.example/", nil)}

	var errMadeUp, errReal, errPasskey error
	env.Go("visit", func() {
		for range 2 * loginBurst {
			_, errMadeUp = h.admitInvitation(r, "made up")
		}
		_, errReal = h.admitInvitation(r, "real")
		errPasskey = h.admitLogin(r, "passkey")
	})
	if err := s.Run(time.Second); err != nil || errMadeUp == nil || errReal != nil || errPasskey != nil {
		t.Errorf("run: %v; the made-up invitation: %v; a real one: %v; a passkey: %v", err, errMadeUp, errReal,
			errPasskey)
	}
}
