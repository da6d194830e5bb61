package route

import (
	"context"
	"net/http"
	"net/http/httptest"
	"reflect"
	"sync"
	"testing"

	"granary/core/rt"
	"granary/core/store/identity"
)

type fakeTokens struct{}

// Token implements TokenStore. The secret of a token is its scope.
func (fakeTokens) Token(secret string) (identity.AdminToken, error) {
	return identity.AdminToken{Name: secret, Scope: secret}, nil
}

// lockEnv is as much of an rt.Env as an empty set of sessions needs.
type lockEnv struct{ rt.Env }

func (lockEnv) NewLock() rt.Locker { return new(sync.Mutex) }

// TestRouteWithoutScope checks that a route that bypasses addRoute, which records scopes, requires the highest.
func TestRouteWithoutScope(t *testing.T) {
	auth := &Authenticator{Tokens: fakeTokens{}, Sessions: NewSessions(lockEnv{}),
		AwaitLease: func(context.Context) error { return nil }}
	router := NewRouter(lockEnv{}, auth, nil, nil)
	router.mux.HandleFunc("GET /v1/forgotten", func(http.ResponseWriter, *http.Request) {})

	for scope, want := range map[string]int{"keys": http.StatusForbidden, "admin": http.StatusOK} {
		r, rec := httptest.NewRequest("GET", "/v1/forgotten", nil), httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer "+scope)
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
	d := &Description{Path: "/v1/tokens", handlerType: reflect.TypeFor[fakeTokens]()}
	NewRouter(lockEnv{}, nil, nil, []*Description{d}, lockEnv{})
}
