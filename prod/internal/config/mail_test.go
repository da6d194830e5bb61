package config

import (
	"strings"
	"testing"
)

// TestInsecureMailSettingsAreRejected checks that settings which expose passwords or delivery to the network
// are rejected.
func TestInsecureMailSettingsAreRejected(t *testing.T) {
	const files = " tls_cert=c tls_key=k"
	for settings, want := range map[string]string{
		"imap_listen=127.0.0.1:143 lmtp_listen=/run/granary/lmtp": "",
		"imap_listen=:143 imaps_listen=:993" + files:              "",
		"lmtp_listen=:24 lmtp_from=10.0.0.0/24":                   "",
		"relay=smtps://a%40b@host:465 relay_password_file=f":      "",
		"imap_listen=:143":                    "passwords require TLS",
		"submission_listen=:587":              "passwords require TLS",
		"imaps_listen=127.0.0.1:993":          "requires mail.tls_cert",
		"lmtp_listen=:24" + files:             "LMTP has no authentication",
		"lmtp_listen=:24 lmtp_from=0.0.0.0/0": "network of mail servers",
		"lmtp_listen=lmtp.sock":               "expected host:port",
		"relay=host:25":                       "expected smtp://host:port",
		"relay=smtp://a:secret@host:25":       "relay_password_file",
		"relay=smtp://a@host:25":              "must be set together",
		"tls_cert=acme host=mail.example.org": "answers ACME challenges",
		"keep_deleted=1m":                     "must be between 1h and",
	} {
		var flags []FlagSetting
		for _, pair := range strings.Fields(settings) {
			key, value, _ := strings.Cut(pair, "=")
			flags = append(flags, FlagSetting{Key: "mail." + key, Value: value})
		}
		_, err := Load(Sources{Flags: flags})
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v, want %q", settings, err, want)
		}
	}
}
