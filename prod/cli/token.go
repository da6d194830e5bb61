package cli

import (
	"cmp"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
)

// formatExpiry formats an expiry time. The zero time means "never".
func formatExpiry(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return formatTime(t)
}

type tokenCreateCmd struct {
	Name    string     `arg:"" help:"Token name, which appears in the audit log."`
	Scope   string     `required:"" enum:"${scopes}" help:"One of ${enum}; each includes the preceding scopes."`
	Expires expiryFlag `placeholder:"TIME" help:"Lifetime or date, such as 90d (default: unlimited)."`
}

// Run creates an admin API token.
func (c tokenCreateCmd) Run(a *app) error {
	in := accessapi.CreateTokenRequest{Name: c.Name, Scope: c.Scope, ValidSeconds: c.Expires.seconds()}
	return callAndPrint(a, admin.CreateToken, in, func(t accessapi.Token) {
		a.printf("%s\n\nThe token is shown only once. Send it as a bearer token, or set GRANARY_ADMIN_TOKEN for "+
			"granary --admin URL.\n", t.Secret)
	})
}

type tokenListCmd struct{}

// Run lists the admin API tokens.
func (tokenListCmd) Run(a *app) error {
	return callAndPrint(a, admin.ListTokens, nil, func(list []accessapi.Token) {
		t := a.newTable("TOKEN", "SCOPE", "CREATED", "EXPIRES", "OWNER")
		for _, token := range list {
			t.addRow(token.Name, token.Scope, formatTime(token.Created), formatExpiry(token.Expires),
				cmp.Or(token.Owner, "-"))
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
