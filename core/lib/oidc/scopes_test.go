package oidc

import (
	"strings"
	"testing"
)

func TestDefaultScopes(t *testing.T) {
	for _, c := range []struct{ issuer, offered, want string }{
		{"https://id.example/application/o/granary/", "openid groups", "profile email groups"},
		{"https://id.example", "openid", "profile email"},
		{"https://id.example/realms/home", "openid groups", "profile email"},
		{"https://id.example/auth/realms/home/", "openid groups", "profile email"},
	} {
		if got := strings.Join(defaultScopes(c.issuer, strings.Fields(c.offered)), " "); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
