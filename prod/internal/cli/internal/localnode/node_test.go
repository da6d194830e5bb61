package localnode

import "testing"

func TestIsSecretVariable(t *testing.T) {
	for entry, want := range map[string]bool{
		"GRANARY_PASSPHRASE=x":    true,
		"GRANARY_BACKUP_SECRET=x": true,
		"FORMER_PASSPHRASE=x":     true,
		"GRANARY_CONFIG=x":        false,
	} {
		if got := isSecretVariable(entry); got != want {
			t.Errorf("%s: got %t, want %t", entry, got, want)
		}
	}
}
