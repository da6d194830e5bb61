package statusapi

import (
	"fmt"

	"granary/core/internal/lib/password"
	"granary/core/service/health"
)

// guessingThreshold is the number of failed passwords in a day that causes a warning. It is well above the typing
// errors of a household, and below the 288 that the limits allow one address to try on one account.
const guessingThreshold = 100

// guessingWarnings returns a warning if somebody seems to be guessing passwords at this node.
func guessingWarnings(f password.Failures) (list health.Warnings) {
	if f.Count >= guessingThreshold {
		list.Add(health.Warning{
			Kind:  "password-guessing",
			Title: "somebody seems to be guessing passwords",
			Cause: fmt.Sprintf("%d attempts to enter the password of an account or share link have failed at "+
				"this node in 24 hours, most recently from %s.", f.Count, f.LastNetwork),
			Remedy: "Look for the addresses in the audit log, and block them.",
		})
	}
	return list
}
