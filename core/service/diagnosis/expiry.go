package diagnosis

import (
	"fmt"
	"time"

	"granary/core/lib/phrase"
	"granary/core/service/health"
	"granary/core/service/nodeinfo"
	"granary/core/service/warning"
)

const (
	// expiryNotice is how long before its expiry a certificate or an admin token causes a warning.
	expiryNotice = 14 * 24 * time.Hour
	// temporaryTokenLifetime is the lifetime below which a token is assumed to be meant for a single task.
	temporaryTokenLifetime = 25 * time.Hour
)

// certificateWarnings returns a warning for each certificate that cannot be reloaded, has expired or is about to.
func certificateWarnings(certificates []nodeinfo.Certificate, now time.Time) (list health.Warnings) {
	for _, c := range certificates {
		if c.LoadError != "" {
			list.Add(health.Warning{
				Kind:    warning.CertificateUnusable,
				Subject: c.Name,
				Title:   fmt.Sprintf("the TLS certificate %s cannot be reloaded", c.Name),
				Cause:   "This node serves the previous certificate, but cannot start again: " + c.LoadError + ".",
				Remedy:  "Correct the files. They are loaded without a restart.",
			})
		}
		// Short-lived certificates are renewed when a third of their lifetime is left, or earlier.
		if c.NotAfter.Sub(now) > min(expiryNotice, c.NotAfter.Sub(c.NotBefore)/4) {
			continue
		}
		remedy := "Replace the file and its key."
		if c.IsIntermediate {
			remedy = "That date is an intermediate certificate's. Get a current chain from the certificate authority."
		} else if c.ACME {
			remedy = "Check its DNS record, and look in the log for the reason why its renewal has not succeeded."
		}
		list.Add(health.Warning{
			Kind:    warning.CertificateExpiry,
			Subject: c.Name,
			Title:   fmt.Sprintf("the TLS certificate %s %s", c.Name, describeExpiry(c.NotAfter, now)),
			Cause:   "Clients refuse to connect to a server whose certificate has expired.",
			Remedy:  remedy,
		})
	}
	return list
}

// tokenWarnings returns a warning for each admin token that is about to expire. The warning stays until the token
// is deleted, because it must not be reported as resolved at the moment when the token stops working.
func (h *Service) tokenWarnings() (list health.Warnings) {
	tokens, err := h.Keys.AdminTokens.List()
	list.AddReadError(warning.TokenExpiry, "", "the admin tokens cannot be read", err)
	now := h.Env.Wall()
	for _, t := range tokens {
		if t.Expires.IsZero() || t.Expires.Sub(t.Created) < temporaryTokenLifetime ||
			t.Expires.Sub(now) > expiryNotice {
			continue
		}
		list.Add(health.Warning{
			Kind:    warning.TokenExpiry,
			Subject: t.Name,
			Title:   fmt.Sprintf("the admin token %s %s", t.Name, describeExpiry(t.Expires, now)),
			Cause:   "Programs that use an expired token are refused.",
			Remedy: fmt.Sprintf("If it is still needed, replace it with `granary token create NAME --scope %s "+
				"--expires 90d`. Then run `granary token delete %s`.", t.Scope, phrase.QuoteForShell(t.Name)),
		})
	}
	return list
}

// signInWarnings returns a warning for each user of a provider whose keys and links are about to pause, or have.
func (h *Service) signInWarnings() (list health.Warnings) {
	pauses, err := h.Keys.DuePauses()
	list.AddReadError(warning.SignInDue, "", "the sign-ins of the users cannot be read", err)
	for _, p := range pauses {
		list.Add(health.Warning{
			Kind:    warning.SignInDue,
			Subject: p.User.Name(),
			Title: fmt.Sprintf("the keys and links of %s are paused from %s", p.User,
				p.At.Format("2006-01-02 at 15:04 UTC")),
			Cause: "They work for 90 days after a sign-in, as do the person's admin tokens, because the provider " +
				"does not report whom it has removed.",
			Remedy: fmt.Sprintf("Ask the person to sign in to the console. If they have left, run "+
				"`granary user disable %s`.", phrase.QuoteForShell(p.User.Name())),
		})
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
