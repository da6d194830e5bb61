package access

import (
	"slices"
	"testing"

	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/store/identity"
)

func panics(f func()) (panicked bool) {
	defer func() { panicked = recover() != nil }()
	f()
	return false
}

func succeed(*response.Writer, *request.Request, *Authorization) error { return nil }

func TestEveryOperationNeedsOneRoute(t *testing.T) {
	var all []Route
	for _, op := range operation.Implemented() {
		all = append(all, NewRoute(op, succeed))
	}
	claiming := NewClaimingRoute(all[0].op, func(*request.Request, *identity.Caller) bool { return true }, succeed)

	for _, tt := range []struct {
		name   string
		routes []Route
		valid  bool
	}{
		{name: "one each", routes: all, valid: true},
		{name: "also a claiming route", routes: append(slices.Clone(all), claiming), valid: true},
		{name: "one missing", routes: all[1:]},
		{name: "only a claiming route", routes: append(slices.Clone(all[1:]), claiming)},
		{name: "one twice", routes: append(slices.Clone(all), all[0])},
	} {
		if refused := panics(func() { newRouteIndex(tt.routes) }); refused == tt.valid {
			t.Errorf("%s: refused = %v", tt.name, refused)
		}
	}
}

func TestAuthorizationCoversOnlyItsRequest(t *testing.T) {
	calls, r := 0, &request.Request{}
	gate := &Gate{config: Config{Intercept: func(*response.Writer, *request.Request, *Authorization, Handler) error {
		calls++
		return nil
	}}}
	a := gate.newUnauthorized(nil, r, nil)
	if !panics(func() { CallHandler(nil, r, a) }) {
		t.Error("a request that was not authorized was served")
	}

	a.handler = succeed
	if !panics(func() { CallHandler(nil, &request.Request{}, a) }) {
		t.Error("the authorization of another request was accepted")
	}
	if err := CallHandler(nil, r, a); err != nil || calls != 1 {
		t.Errorf("%d calls, want 1; error %v", calls, err)
	}
}
