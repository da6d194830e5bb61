package statusapi

import (
	"time"

	"granary/core/api/admin/internal/phrase"
	"granary/core/api/admin/nodeinfo"
	"granary/core/service/health"
)

const (
	// expiryNotice is how long before its expiry a certificate or an admin token causes a warning.
	expiryNotice = 14 * 24 * time.Hour
	// temporaryTokenLifetime is the lifetime below which a token is assumed to be meant for a single task.
	temporaryTokenLifetime = 25 * time.Hour
)

// certificateWarnings returns a warning for each certificate that has expired or is about to.
func certificateWarnings(certificates []nodeinfo.Certificate, now time.Time) (list health.Warnings) {
	for _, c := range certificates {
		// Short-lived certificates are renewed when a third of their lifetime is left, or earlier.
		if c.NotAfter.Sub(now) > min(expiryNotice, c.NotAfter.Sub(c.NotBefore)/4) {
			continue
		}
		remedy := "replace the file and its key; if this warning stays, the log tells why they cannot be loaded"
		if c.ACME {
			remedy = "its renewal has not succeeded; check its DNS record and the log"
		}
		list.Add("certificate-expiry", c.Name, "the TLS certificate %s %s: %s", c.Name,
			describeExpiry(c.NotAfter, now), remedy)
	}
	return list
}

// tokenWarnings returns a warning for each admin token that is about to expire. The warning stays until the token
// is deleted, because it must not be reported as resolved at the moment when the token stops working.
func (h *Handler) tokenWarnings() (list health.Warnings) {
	tokens, err := h.Keys.Tokens()
	list.AddIf(err != nil, "token-expiry", "", "cannot read the admin tokens: %v", err)
	now := h.Env.Wall()
	for _, t := range tokens {
		if t.Expires.IsZero() || t.Expires.Sub(t.Created) < temporaryTokenLifetime ||
			t.Expires.Sub(now) > expiryNotice {
			continue
		}
		list.Add("token-expiry", t.Name, "the admin token %s %s: if it is still needed, replace it with granary "+
			"token create NAME --scope %s --expires 90d, then run granary token delete %s", t.Name,
			describeExpiry(t.Expires, now), t.Scope, phrase.QuoteForShell(t.Name))
	}
	return list
}

func describeExpiry(at, now time.Time) string {
	verb := "expires"
	if !at.After(now) {
		verb = "expired"
	}
	return verb + " on " + at.UTC().Format("2006-01-02 at 15:04 UTC")
}
