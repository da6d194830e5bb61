package route

import (
	"net/http"
	"net/http/httptest"
	"reflect"
	"testing"

	"granary/core/rt"
	"granary/sim/sched"
)

// TestRouteWithoutScope checks that a route that bypasses addRoute, which records scopes, requires the highest.
func TestRouteWithoutScope(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	defer s.Stop()
	env := s.NewEnv(rt.NodeID{1}, "node")
	auth := &Authenticator{Sessions: NewSessions(env), CheckRestored: func() error { return nil }}
	router := NewRouter(env, auth, nil, nil)
	router.mux.HandleFunc("GET /v1/forgotten", func(http.ResponseWriter, *http.Request) {})

	for scope, want := range map[string]int{"keys": http.StatusForbidden, "admin": http.StatusOK} {
		r, rec := httptest.NewRequest("GET", "/v1/forgotten", nil), httptest.NewRecorder()
		_, secret := auth.Sessions.Add(scope, false, SessionLifetime)
		r.Header.Set("Authorization", "Bearer "+secret)
		if router.WithTokenAuth().ServeHTTP(rec, r); rec.Code != want {
			t.Errorf("with the scope %s: status %d, want %d", scope, rec.Code, want)
		}
	}
}

// TestOperationNeedsHandler checks that a subject that was not connected is noticed when the node starts, and not
// by the first request.
func TestOperationNeedsHandler(t *testing.T) {
	defer func() {
		if _, ok := recover().(rt.Broken); !ok {
			t.Error("NewRouter accepted an operation without its handler")
		}
	}()
	d := &Description{Path: "/v1/tokens", handlerType: reflect.TypeFor[*Sessions]()}
	NewRouter(nil, nil, nil, []*Description{d}, &Authenticator{})
}
