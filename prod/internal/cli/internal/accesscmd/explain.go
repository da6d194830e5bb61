package accesscmd

import (
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/peoplecmd"
)

type accessExplainCmd struct {
	Key    string `arg:"" help:"Access key ID or name, user/NAME, role/NAME, or - for an anonymous request."`
	Action string `arg:"" help:"Policy action, such as s3:GetObject or s3:ListBucket."`
	Where  string `arg:"" name:"bucket/key" help:"Bucket or object to access."`
	From   string `placeholder:"ADDRESS" help:"Source IP address of the request."`
	TLS    bool   `name:"tls" help:"Assume that the request uses TLS."`
	Prefix string `placeholder:"PREFIX" help:"Prefix of a list request."`

	SessionPolicy string `placeholder:"FILE" help:"JSON file with the policy of temporary credentials."`
}

// Run reports whether an S3 request with the given access key, action and resource would be allowed, and
// which grant, policy statement or ACL decides it.
func (c accessExplainCmd) Run(a *app.App) error {
	name, object, _ := strings.Cut(c.Where, "/")
	in := accessapi.AccessQuery{Action: c.Action, Object: object, From: c.From, TLS: c.TLS, Prefix: c.Prefix}
	if c.Key != "-" {
		in.Key = c.Key
	}

	var err error
	if in.SessionPolicy, err = peoplecmd.ReadIdentityPolicy(c.SessionPolicy); err != nil {
		return err
	}

	return app.CallAndPrint(a, admin.ExplainAccess.For(name), in, func(d accessapi.AccessDecision) {
		if d.Allowed {
			a.Printf("allowed by %s\n", app.EscapeTerminalLine(d.Rule))
			return
		}
		a.Printf("denied: %s\n", app.EscapeTerminalLine(d.Rule))
		if d.Warning != "" {
			a.Printf("warning: %s\n", app.EscapeTerminalLine(d.Warning))
		}
	})
}
