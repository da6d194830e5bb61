package config

import (
	"strings"
	"testing"
)

func TestConsoleSettings(t *testing.T) {
	const members = "admin.members_url=https://files.example admin.s3_url=https://s3.example " +
		"admin.members_listen=:3905 "
	for _, c := range []struct{ settings, wantError string }{
		{settings: "admin.listen=:3903 admin.allow_http=true"},
		{settings: "admin.listen=:3903 s3.trusted_proxies=172.18.0.2"},
		{settings: "admin.listen=:3903 s3.allow_http=true", wantError: "admin.allow_http"},
		{settings: "admin.tls_cert=acme acme.email=a@example.org admin.console_url=https://ops.example"},
		{settings: "admin.tls_cert=acme acme.email=a@example.org", wantError: "admin.console_url"},
		{settings: "admin.s3_url=http://[2001:db8::1]:3900 admin.console_url=https://[2001:db8::1]"},
		{settings: "admin.s3_url=http://[2001:db8:0::1]", wantError: "shortest form"},
		{settings: members + "s3.trusted_proxies=10.0.0.2"},
		{settings: members + "admin.allow_http=true", wantError: "set s3.tls_cert"},
		{settings: members + "admin.s3_url=https://files.example:443", wantError: "is also admin.s3_url"},
		{settings: members + "admin.console_url=https://files.example", wantError: "is also admin.console_url"},
		{settings: members + "admin.s3_url=", wantError: "requires admin.members_url and admin.s3_url"},
		{settings: members + "admin.members_listen=", wantError: "requires admin.members_listen"},
	} {
		var flags []FlagSetting
		for setting := range strings.FieldsSeq(c.settings) {
			key, value, _ := strings.Cut(setting, "=")
			flags = append(flags, FlagSetting{Key: key, Value: value})
		}
		_, err := Load(Sources{Flags: flags})
		if (err == nil) != (c.wantError == "") || (err != nil && !strings.Contains(err.Error(), c.wantError)) {
			t.Errorf("%s: got %v, want %q", c.settings, err, c.wantError)
		}
	}
}

func TestCORSOrigins(t *testing.T) {
	for origin, valid := range map[string]bool{
		"*":                     true,
		"https://*.example.org": true,
		"http://[::1]:3000":     true,
		"example.org":           false,
		"https://example.org/":  false,
		"https://Example.org":   false,
		"https://*.example.*":   false,
	} {
		if _, err := Load(Sources{Env: []string{"GRANARY_S3_CORS_ORIGINS=" + origin}}); (err == nil) != valid {
			t.Errorf("%s: got error %v, want valid = %v", origin, err, valid)
		}
	}
}
