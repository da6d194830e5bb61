package accesscmd

import "granary/prod/internal/cli/internal/peoplecmd"

// Key holds the subcommands of granary key.
type Key struct {
	List   keyListCmd   `cmd:"" help:"List access keys."`
	Create keyCreateCmd `cmd:"" help:"Create an access key and print its secret."`
	Import keyImportCmd `cmd:"" help:"Import an access key, reading its secret from standard input."`
	Rotate keyRotateCmd `cmd:"" help:"Replace an access key's secret, with an overlap period."`
	Enable keyEnableCmd `cmd:"" help:"Enable an access key, share link or role that a recovery has disabled."`
	Delete keyDeleteCmd `cmd:"" help:"Revoke an access key and its permissions."`
	Info   keyInfoCmd   `cmd:"" help:"Show an access key and its buckets."`
	Quota  keyQuotaCmd  `cmd:"" help:"Limit the total size of the buckets that an access key owns."`
}

// Token holds the subcommands of granary token.
type Token struct {
	List   tokenListCmd   `cmd:"" help:"List admin API tokens."`
	Create tokenCreateCmd `cmd:"" help:"Create an admin API token and print it."`
	Delete tokenDeleteCmd `cmd:"" help:"Revoke an admin API token."`
}

// Access holds the subcommands of granary access.
type Access struct {
	Explain     accessExplainCmd      `cmd:"" help:"Show whether a request would be allowed, and by which rule."`
	EndSessions peoplecmd.EndSessions `cmd:"" help:"Sign out all users and roles, and replace all share links."`
}
