package peoplecmd

import (
	"net"
	"net/url"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/peopleapi"
	"granary/core/store/identity"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/config"
)

type userInviteCmd struct {
	Name    string     `arg:"" help:"User name."`
	Expires app.Expiry `placeholder:"TIME" help:"Lifetime of the link, at most 30d (default: 7d)."`
	Revoke  bool       `help:"Also revoke the user's access keys, share links and admin tokens."`

	ReplaceOpenID bool `name:"replace-openid" help:"Replace the user's single sign-on with a password."`
}

// Run resets a user's account, and prints the link with which the person sets a password.
func (c userInviteCmd) Run(a *app.App) error {
	name := strings.TrimPrefix(c.Name, "user/")
	in := peopleapi.InviteUserRequest{
		ValidSeconds:  c.Expires.Seconds(),
		Revoke:        c.Revoke,
		ReplaceOpenID: c.ReplaceOpenID,
	}
	return app.CallAndPrint(a, admin.InviteUser.For(string(identity.UserID(name))), in,
		func(i peopleapi.UserInvitation) {
			a.Printf("%s\n\nSend this link to %s only: whoever opens it first chooses the password.\n"+
				"It works once, until %s, and replaces any earlier invitation.\n", i.URL, name, display.Time(i.Expires))
			if i.Reset {
				a.Printf("The previous password and passkeys were removed, and all sessions have ended.\n")
			}
			if c.Revoke {
				a.Printf("All access keys, share links and admin tokens of %s were revoked.\n", name)
			} else if i.Kept > 0 {
				a.Printf("The user's access keys, share links and admin tokens (%d) still work. To revoke them:\n"+
					"  granary user invite %s --revoke\n", i.Kept, name)
			}
			if u, err := url.Parse(i.URL); err == nil && config.IsLoopback(net.JoinHostPort(u.Hostname(), "0")) {
				a.Printf("The link opens only on the node's own machine. For other devices, set up HTTPS and\n" +
					"admin.members_url, or use a LAN or VPN: see docs/how-to/tls.md.\n")
			}
			if i.NeedsHTTPS {
				a.Printf("\nWarning: the link does not work yet, because this node accepts no passwords over plain " +
					"HTTP. On a network\nthat you trust, such as a VPN, set admin.allow_http_passwords = true and " +
					"restart the node: see\ndocs/how-to/tls.md. Otherwise set up HTTPS, and invite again.\n")
			}
		})
}
