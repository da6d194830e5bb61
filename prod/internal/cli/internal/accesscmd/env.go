package accesscmd

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"slices"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/statusapi"
	s3client "granary/core/s3/client"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/config"
	"granary/prod/internal/daemon"
)

// Env is the command granary env.
type Env struct {
	Key        string `placeholder:"KEY" help:"Access key name or ID (default: the key of a --dev store)."`
	Rclone     bool   `help:"Print a section for rclone.conf instead."`
	ShowSecret bool   `help:"Include the secret in --json output."`
}

// Run prints the environment variables that point S3 clients at the node.
func (e Env) Run(a *app.App) error {
	server, err := a.NewAdminClient()
	if err != nil {
		return err
	}
	key, err := e.findKey(a, server)
	if err != nil {
		return err
	}

	var s statusapi.Status
	if err := admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{Brief: true}, &s); err != nil {
		if e.Key == "" && errors.Is(err, app.ErrNoServer) {
			err = fmt.Errorf("%w in %s: start it with granary server --dev", app.ErrNoServer, server.DataDir)
		}
		return err
	}
	endpoint := app.PublicS3URL(s)
	if u, err := url.Parse(endpoint); err == nil && !s.Dev && config.IsLoopback(u.Host) {
		fmt.Fprintf(a.Err, "note: %s works only on the node's machine; elsewhere, use an address at which s3.listen "+
			"is reachable, or set admin.s3_url to it\n", endpoint)
	}

	if e.Rclone {
		return e.printRcloneSection(a, endpoint, s.S3.Region, key)
	}

	vars := []variable{
		{"AWS_ENDPOINT_URL", endpoint}, {"AWS_ACCESS_KEY_ID", key.ID}, {"AWS_SECRET_ACCESS_KEY", key.Secret},
		{"AWS_REGION", s.S3.Region}, {"AWS_DEFAULT_REGION", s.S3.Region},
	}
	if s.K2V != "" {
		vars = append(vars, variable{"K2V_ENDPOINT", s.K2V})
	}

	return a.PrintResult(e.selectShown(vars, "AWS_SECRET_ACCESS_KEY"), func() {
		if names := findOverridingVariables(a.Getenv); len(names) > 0 {
			a.Printf("unset %s\n", strings.Join(names, " "))
		}
		for _, v := range vars {
			a.Printf("export %s=%s\n", v.name, display.ShellQuote(v.value))
		}
	})
}

// findOverridingVariables returns the variables of another store that the caller's shell may have. Through sudo, SSH
// or a container, that shell's environment is not visible.
func findOverridingVariables(getenv func(string) string) []string {
	isHidden := getenv("SUDO_USER")+getenv("SSH_CONNECTION")+getenv(config.ImageVariable) != ""
	return slices.DeleteFunc(append([]string{"K2V_ENDPOINT"}, s3client.OverridingVariables...),
		func(name string) bool { return !isHidden && getenv(name) == "" })
}

// variable is a setting of a client.
type variable struct{ name, value string }

// selectShown returns the settings for JSON output, which has the secret only on request.
func (e Env) selectShown(settings []variable, secretName string) map[string]string {
	shown := map[string]string{}
	for _, v := range settings {
		if e.ShowSecret || v.name != secretName {
			shown[v.name] = v.value
		}
	}
	return shown
}

// printRcloneSection prints the settings of an rclone remote named granary.
func (e Env) printRcloneSection(a *app.App, endpoint, region string, key accessapi.Key) error {
	const secretName = "secret_access_key"
	settings := []variable{
		{"type", "s3"},
		{"provider", "Other"},
		{"endpoint", endpoint},
		{"region", region},
		{"access_key_id", key.ID},
		{secretName, key.Secret},
		{"directory_markers", "true"}, // stores empty folders as the console does
	}
	if !key.CreateBuckets {
		// rclone would otherwise try to create the bucket before each upload. With the setting, rclone mkdir does
		// nothing.
		settings = append(settings, variable{"no_check_bucket", "true"})
	}

	return a.PrintResult(e.selectShown(settings, secretName), func() {
		a.Printf("# Add this to the file that \"rclone config file\" names, and try it with: rclone lsd granary:\n" +
			"[granary]\n")
		for _, v := range settings {
			a.Printf("%s = %s\n", v.name, v.value)
		}
	})
}

// findKey returns the selected access key with its secret.
func (e Env) findKey(a *app.App, server *app.Client) (k accessapi.Key, err error) {
	if e.Key != "" {
		err = admin.GetKeySecret.For(e.Key).Call(a.Ctx, server, nil, &k)
		return k, err
	}
	if server.DataDir == "" {
		return k, app.UsageError(errors.New("choose an access key with --key: see granary key list"))
	}
	dev, err := daemon.LoadDevCredentials(server.DataDir)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("no --dev store in %s: choose an access key of a cluster with --key, start a store with "+
			"granary server --dev, or select its directory with --data", server.DataDir)
	}
	return accessapi.Key{ID: dev.KeyID, Secret: dev.Secret, CreateBuckets: true}, err
}
