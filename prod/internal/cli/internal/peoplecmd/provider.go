package peoplecmd

import (
	"errors"

	"granary/core/api/admin"
	"granary/core/api/admin/peopleapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/textfile"
)

// Provider holds the subcommands of granary provider.
type Provider struct {
	Add    providerAddCmd    `cmd:"" help:"Add an OpenID provider, or replace its settings."`
	List   providerListCmd   `cmd:"" help:"List the OpenID providers."`
	Remove providerRemoveCmd `cmd:"" help:"Remove an OpenID provider, and end its sessions."`
}

type providerAddCmd struct {
	Name          string   `arg:"" help:"Provider name, for trust rules and the sign-in button."`
	Issuer        string   `arg:"" help:"Issuer URL, exactly as in the provider's tokens."`
	Audience      string   `help:"Let tokens with this audience assume roles."`
	ClientID      string   `name:"client-id" placeholder:"ID" help:"Client for sign-in to the console."`
	PublicClient  bool     `help:"The client has no secret. Otherwise it is read from standard input."`
	Scopes        []string `placeholder:"SCOPE" help:"Sign-in scopes (default: profile, email, usually groups)."`
	UsernameClaim string   `placeholder:"CLAIM" help:"Claim that names new users (default: preferred_username)."`
	JWKS          string   `name:"jwks" placeholder:"FILE" help:"Use the keys in this file instead of fetching them."`
	SkipCheck     bool     `help:"Do not contact the provider now."`
}

// Run adds an OpenID provider.
func (c providerAddCmd) Run(a *app.App) (err error) {
	if c.Audience == "" && c.ClientID == "" {
		return errors.New("specify --client-id for sign-in to the console, --audience for roles, or both")
	}
	in := peopleapi.SetProviderRequest{
		SkipCheck:     c.SkipCheck,
		Issuer:        c.Issuer,
		Audience:      c.Audience,
		ClientID:      c.ClientID,
		Scopes:        c.Scopes,
		UsernameClaim: c.UsernameClaim,
	}
	if c.JWKS != "" {
		raw, err := textfile.Read(c.JWKS, textfile.DocumentMax)
		if err != nil {
			return app.UsageError(err)
		}
		in.JWKS = string(raw)
		if in.JWKS == "" {
			return errors.New(c.JWKS + " is empty")
		}
	}

	if c.ClientID != "" && !c.PublicClient {
		if in.ClientSecret, err = a.ReadTrimmedSecret("client secret"); err != nil {
			return err
		}
	}

	return app.CallAndPrint(a, admin.SetProvider.For(c.Name), in, func(p peopleapi.Provider) {
		a.Printf("added provider %s\n", p.Name)
		if p.RedirectURL != "" {
			a.Printf("Register this redirect URI at the provider: %s\n", p.RedirectURL)
		} else if p.ClientID != "" {
			a.Printf("The redirect URI is admin.console_url of a node with a console, followed by a slash.\n")
		}
		if p.MembersRedirectURL != "" {
			a.Printf("Register this redirect URI for members: %s\n", p.MembersRedirectURL)
		}
		a.Printf("Next, choose whom to trust: granary trust add --help\n")
	})
}

type providerListCmd struct{}

// Run lists the OpenID providers.
func (providerListCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.ListProviders, nil, func(all []peopleapi.Provider) {
		t := a.NewTable("NAME", "ISSUER", "CLIENT ID", "AUDIENCE", "KEYS")
		for _, p := range all {
			keys := "fetched"
			if p.JWKS != "" {
				keys = "fixed"
			}
			t.AddRow(p.Name, p.Issuer, p.ClientID, p.Audience, keys)
		}
		t.Flush("no providers; add one with granary provider add")
	})
}

type providerRemoveCmd struct {
	Name string `arg:"" help:"Provider name."`
}

// Run removes an OpenID provider.
func (c providerRemoveCmd) Run(a *app.App) error {
	return app.CallAndPrintSuccess(a, admin.RemoveProvider.For(c.Name), nil,
		"removed provider %s; the access keys and share links of its users stay valid\n", c.Name)
}
