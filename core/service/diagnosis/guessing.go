package diagnosis

import (
	"fmt"

	"granary/core/lib/password"
	"granary/core/lib/phrase"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/identity"
)

// guessingThreshold is the number of failed passwords in a day that causes a warning. It is well above the typing
// errors of a household, and below the 288 that the limits allow one address to try on one account.
const guessingThreshold = 100

// guessingWarnings returns a warning if somebody seems to be guessing passwords at this node.
func guessingWarnings(f password.Failures) (list health.Warnings) {
	if f.Count >= guessingThreshold {
		list.Add(health.Warning{
			Kind:  warning.PasswordGuessing,
			Title: "somebody seems to be guessing passwords",
			Cause: fmt.Sprintf("%d attempts to enter the password of an account or share link have failed at "+
				"this node in 24 hours, most recently from %s.", f.Count, f.LastNetwork),
			Remedy: "Look for the addresses in the audit log, and block them.",
		})
	}
	return list
}

// shortSecretWarnings returns a single warning for all access keys with short secrets, because an import can bring
// thousands of them.
func (h *Service) shortSecretWarnings() (list health.Warnings) {
	ids, err := h.Keys.KeysWithShortSecrets()
	list.AddReadError(warning.ShortSecret, "", "the secrets of the access keys cannot be checked", err)
	if len(ids) == 0 {
		return list
	}

	title := fmt.Sprintf("the access key %s has a short secret", ids[0])
	if len(ids) > 1 {
		title = fmt.Sprintf("%d access keys have short secrets, including %s and %s", len(ids), ids[0], ids[1])
	}
	list.Add(health.Warning{
		Kind:  warning.ShortSecret,
		Title: title,
		Cause: fmt.Sprintf("Anybody who sees one presigned link or signed request can test guesses of its secret "+
			"offline, and may find one of fewer than %d characters.", identity.RecommendedSecretLength),
		Remedy: fmt.Sprintf("Unless this store is only for tests, run `granary key rotate %s --overlap 24h`, and give "+
			"the new secret to the key's applications. The old secret counts as short until the overlap ends.",
			phrase.QuoteForShell(string(ids[0]))),
	})
	return list
}
