package cli

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"granary/core/api/admin"
)

// durationFlag is a duration on the command line: a number of days such as 90d, or whole seconds in the
// syntax of time.ParseDuration.
type durationFlag time.Duration

// UnmarshalText parses a number of days such as 90d, or a duration such as 12h. It rejects negative durations
// and fractions of a second.
func (s *durationFlag) UnmarshalText(text []byte) error {
	if days, ok := strings.CutSuffix(string(text), "d"); ok {
		if n, err := strconv.ParseUint(days, 10, 16); err == nil {
			*s = durationFlag(time.Duration(n) * 24 * time.Hour)
			return nil
		}
	}
	d, err := time.ParseDuration(string(text))
	if err != nil || d < 0 || d%time.Second != 0 {
		return fmt.Errorf("%.40q: expected a duration such as 90d, 12h or 30s", text)
	}
	*s = durationFlag(d)
	return nil
}

// seconds returns the duration in seconds, the unit of the admin API.
func (s durationFlag) seconds() int64 { return int64(time.Duration(s) / time.Second) }

// formatExpiry formats an expiry time. The zero time means "never".
func formatExpiry(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return formatTime(t)
}

type tokenCreateCmd struct {
	Name    string       `arg:"" help:"Token name, which appears in the audit log."`
	Scope   string       `required:"" enum:"${scopes}" help:"One of ${enum}; each includes the preceding scopes."`
	Expires durationFlag `placeholder:"TIME" help:"Lifetime, such as 90d or 12h (default: unlimited)."`
}

// Run creates an admin API token.
func (c tokenCreateCmd) Run(a *app) error {
	in := admin.CreateTokenRequest{Name: c.Name, Scope: c.Scope, ValidSeconds: c.Expires.seconds()}
	return callAndPrint(a, admin.CreateToken, in, func(t admin.Token) {
		a.printf("%s\n\nThe token is shown only once. Send it as a bearer token, or set GRANARY_ADMIN_TOKEN for "+
			"granary --admin URL.\n", t.Secret)
	})
}

type tokenListCmd struct{}

// Run lists the admin API tokens.
func (tokenListCmd) Run(a *app) error {
	return callAndPrint(a, admin.ListTokens, nil, func(list []admin.Token) {
		t := a.newTable("TOKEN", "SCOPE", "CREATED", "EXPIRES")
		for _, token := range list {
			t.addRow(token.Name, token.Scope, formatTime(token.Created), formatExpiry(token.Expires))
		}
		t.flush("no tokens; create one with granary token create NAME --scope SCOPE")
	})
}

type tokenDeleteCmd struct {
	Name string `arg:"" help:"Token name."`
}

// Run revokes an admin API token.
func (c tokenDeleteCmd) Run(a *app) error {
	return callAndPrintSuccess(a, admin.DeleteToken.For(c.Name), nil, "revoked token %s\n", c.Name)
}
