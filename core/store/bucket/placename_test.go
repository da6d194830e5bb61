package bucket

import (
	"testing"

	"granary/core/store/identity"
)

func TestPlaceName(t *testing.T) {
	for user, want := range map[string]string{
		"anna":            "anna",
		"jo":              "jo-files",
		"mail":            "mail-files",
		"a_b@example.org": "a-b-example-org-files",
	} {
		got := defaultPlaceName(identity.UserID(user), []Reservation{{Names: []string{"mail"}}})
		if got != want {
			t.Errorf("%s: got %s, want %s", user, got, want)
		}
	}
}
