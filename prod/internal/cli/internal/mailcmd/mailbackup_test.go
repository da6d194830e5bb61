package mailcmd

import (
	"testing"

	"granary/core/mail"
)

// TestFailedRestoreIsShownAsFailed checks that a restored address does not hide that the user's mail was not restored.
func TestFailedRestoreIsShownAsFailed(t *testing.T) {
	result := mail.TransferResult{AddressRestored: true, Problems: []string{"the archive is unreachable"}}
	if got := describeSnapshot(result); got != "failed" {
		t.Errorf("got %q, want failed", got)
	}
}
