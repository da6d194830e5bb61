package accesscmd

import (
	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

type tokenCreateCmd struct {
	Name    string     `arg:"" help:"Token name, which appears in the audit log."`
	Scope   string     `required:"" enum:"${scopes}" help:"One of ${enum}; each includes the preceding scopes."`
	Expires app.Expiry `placeholder:"TIME" help:"Lifetime or date, such as 90d (default: unlimited)."`
}

// Run creates an admin API token.
func (c tokenCreateCmd) Run(a *app.App) error {
	in := accessapi.CreateTokenRequest{Name: c.Name, Scope: c.Scope, ValidSeconds: c.Expires.Seconds()}
	return app.CallAndPrint(a, admin.CreateToken, in, func(t accessapi.Token) {
		a.Printf("%s\n\n%sThe token is shown only once. Send it as a bearer token, or set GRANARY_ADMIN_TOKEN for "+
			"granary --admin URL.\n", t.Secret, expiryLine(t.Expires))
	})
}

type tokenListCmd struct{}

// Run lists the admin API tokens.
func (tokenListCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.ListTokens, nil, func(list []accessapi.Token) {
		t := a.NewTable("TOKEN", "SCOPE", "CREATED", "EXPIRES", "OWNER")
		for _, token := range list {
			t.AddRow(token.Name, token.Scope, display.Time(token.Created), display.FormatExpiry(token.Expires),
				token.Owner)
		}
		t.Flush("no tokens; create one with granary token create NAME --scope SCOPE")
	})
}

type tokenDeleteCmd struct {
	Name string `arg:"" help:"Token name."`
}

// Run revokes an admin API token.
func (c tokenDeleteCmd) Run(a *app.App) error {
	return app.CallAndPrintSuccess(a, admin.DeleteToken.For(c.Name), nil, "revoked token %s\n", c.Name)
}
