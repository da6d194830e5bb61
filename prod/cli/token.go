package cli

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"granary/core/api/admin"
)

// span is a time on the command line: 90d, or as time.ParseDuration has it.
type span time.Duration

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *span) UnmarshalText(text []byte) error {
	if days, ok := strings.CutSuffix(string(text), "d"); ok {
		if n, err := strconv.ParseUint(days, 10, 16); err == nil {
			*s = span(time.Duration(n) * 24 * time.Hour)
			return nil
		}
	}
	d, err := time.ParseDuration(string(text))
	if err != nil || d < 0 || d%time.Second != 0 {
		return fmt.Errorf("%.40q: expected a duration such as 90d, 12h or 30s", text)
	}
	*s = span(d)
	return nil
}

// seconds returns the time as the admin API has it.
func (s span) seconds() int64 { return int64(time.Duration(s) / time.Second) }

// end prints when something ends.
func end(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return day(t)
}

type tokenCreateCmd struct {
	Name    string `arg:"" help:"Token name, which appears in the audit log."`
	Scope   string `required:"" enum:"${scopes}" help:"One of ${enum}; each includes the preceding scopes."`
	Expires span   `placeholder:"TIME" help:"Lifetime, such as 90d or 12h (default: unlimited)."`
}

// Run creates a token of the admin API.
func (c tokenCreateCmd) Run(a *app) error {
	var t admin.Token
	in := admin.NewToken{Name: c.Name, Scope: c.Scope, ValidSeconds: c.Expires.seconds()}
	if err := a.ask("POST", "/v1/tokens", in, &t); err != nil {
		return err
	}
	return a.print(t, func() {
		a.printf("%s\n\nThe token is shown only once. Send it as a bearer token, or set GRANARY_ADMIN_TOKEN for "+
			"granary --admin URL.\n", t.Secret)
	})
}

type tokenListCmd struct{}

// Run lists the tokens of the admin API.
func (tokenListCmd) Run(a *app) error {
	var list []admin.Token
	if err := a.ask("GET", "/v1/tokens", nil, &list); err != nil {
		return err
	}
	return a.print(list, func() {
		t := a.table("TOKEN", "SCOPE", "CREATED", "EXPIRES")
		for _, token := range list {
			t.row(token.Name, token.Scope, day(token.Created), end(token.Expires))
		}
		t.end("no tokens; create one with granary token create NAME --scope SCOPE")
	})
}

type tokenDeleteCmd struct {
	Name string `arg:"" help:"Token name."`
}

// Run revokes a token of the admin API.
func (c tokenDeleteCmd) Run(a *app) error {
	if err := a.ask("DELETE", "/v1/tokens/"+url.PathEscape(c.Name), nil, nil); err != nil {
		return err
	}
	return a.print(admin.Done{}, func() { a.printf("revoked token %s\n", c.Name) })
}
