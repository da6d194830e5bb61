package config

import (
	"strings"
	"testing"
)

// TestAdminRejectsACME checks that the admin listener, for which no certificate is ever requested, cannot be
// configured to use ACME.
func TestAdminRejectsACME(t *testing.T) {
	for _, key := range []string{"", "/etc/granary/admin.key"} {
		_, err := Load(Sources{Flags: []FlagSetting{{Key: "admin.tls_cert", Value: ACME},
			{Key: "admin.tls_key", Value: key}, {Key: "acme.email", Value: "a@example.org"}}})
		if err == nil || !strings.Contains(err.Error(), "admin.tls_cert: acme is not supported") {
			t.Errorf("admin.tls_key = %q: got %v, want an error that rejects acme", key, err)
		}
	}
}
