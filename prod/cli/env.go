package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/statusapi"
	"granary/prod/config"
	"granary/prod/daemon"
)

type envCmd struct {
	Key        string `placeholder:"KEY" help:"Access key name or ID (default: the key of a --dev store)."`
	ShowSecret bool   `help:"Include the secret in --json output."`
}

// Run prints the environment variables that point S3 clients at the node.
func (c envCmd) Run(a *app) error {
	server, err := a.newAdminClient()
	if err != nil {
		return err
	}
	key, err := c.findKey(a, server)
	if err != nil {
		return err
	}
	var s statusapi.Status
	if err := admin.GetStatus.Call(a.ctx, server, statusapi.StatusQuery{Brief: true}, &s); err != nil {
		if c.Key == "" && errors.Is(err, errNoServer) {
			err = fmt.Errorf("%w in %s: start it with granary server --dev", errNoServer, server.dataDir)
		}
		return err
	}
	if u, err := url.Parse(s.S3.Endpoint); err == nil && !s.Dev && config.IsLoopback(u.Host) {
		fmt.Fprintf(a.Err, "note: %s works only on the node's machine; elsewhere, use an address at which s3.listen "+
			"is reachable\n", s.S3.Endpoint)
	}
	type variable struct{ name, value string }
	vars := []variable{
		{"AWS_ENDPOINT_URL", s.S3.Endpoint}, {"AWS_ACCESS_KEY_ID", key.ID}, {"AWS_SECRET_ACCESS_KEY", key.Secret},
		{"AWS_REGION", s.S3.Region}, {"AWS_DEFAULT_REGION", s.S3.Region},
	}
	if s.K2V != "" {
		vars = append(vars, variable{"K2V_ENDPOINT", s.K2V})
	}
	shown := map[string]string{}
	for _, v := range vars {
		if c.ShowSecret || v.name != "AWS_SECRET_ACCESS_KEY" {
			shown[v.name] = v.value
		}
	}
	return a.printResult(shown, func() {
		for _, v := range vars {
			a.printf("export %s=%s\n", v.name, shellQuote(v.value))
		}
	})
}

// findKey returns the selected access key with its secret.
func (c envCmd) findKey(a *app, server *adminClient) (k accessapi.Key, err error) {
	if c.Key != "" {
		err = admin.GetKeySecret.For(c.Key).Call(a.ctx, server, nil, &k)
		return k, err
	}
	if server.dataDir == "" {
		return k, usageError{errors.New("choose an access key with --key: see granary key list")}
	}
	dev, err := daemon.LoadDevCredentials(server.dataDir)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("no --dev store in %s: choose an access key of a cluster with --key, start a store with "+
			"granary server --dev, or select its directory with --data", server.dataDir)
	}
	return accessapi.Key{ID: dev.KeyID, Secret: dev.Secret}, err
}
