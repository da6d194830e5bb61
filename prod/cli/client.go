package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"syscall"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/prod/config"
	"granary/prod/daemon"
)

// requestTimeout is the timeout for one admin API request. It exceeds the server's own timeout.
const requestTimeout = 40 * time.Second

// errNoServer means that no process is listening at the server's address.
var errNoServer = errors.New("no server is running")

// adminClient sends requests to one node's admin API.
type adminClient struct {
	http     *http.Client
	base     string
	token    string
	location string // "at URL" or "in DIR", for error messages
	dataDir  string // empty unless the client uses the socket in that directory
}

// newAdminClient returns a client for the URL in --admin or GRANARY_ADMIN_URL, or else for the admin socket
// in the data directory.
func (a *app) newAdminClient() (*adminClient, error) {
	url := a.Admin
	if url == "" {
		url = a.getenv("GRANARY_ADMIN_URL")
	}
	if url != "" {
		if !strings.HasPrefix(url, "http://") && !strings.HasPrefix(url, "https://") {
			return nil, usageError{fmt.Errorf("--admin %s: expected http://host:port or https://host:port", url)}
		}
		host := strings.TrimSuffix(strings.TrimPrefix(url, "http://"), "/")
		token := a.getenv("GRANARY_ADMIN_TOKEN")
		if token != "" && host != url && !config.IsLoopback(host) {
			return nil, usageError{fmt.Errorf("--admin %s: refusing to send the token to a remote host without "+
				"TLS: use https", url)}
		}
		return &adminClient{http: &http.Client{Timeout: requestTimeout}, base: strings.TrimSuffix(url, "/"),
			token: token, location: "at " + url}, nil
	}
	folder := a.dataDir()
	if a.Data == "" {
		loaded, err := a.loadConfig(configFlags{})
		if err != nil {
			return nil, err
		}
		folder = loaded.Config.Data.Dir
	}
	return newSocketClient(folder), nil
}

// newSocketClient returns a client for the admin socket in a data directory.
func newSocketClient(dataDir string) *adminClient {
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return daemon.DialAdmin(ctx, dataDir)
	}}
	return &adminClient{http: &http.Client{Transport: transport, Timeout: requestTimeout}, base: "http://granary",
		location: "in " + dataDir, dataDir: dataDir}
}

// String implements admin.Client.
func (c *adminClient) String() string { return "the server " + c.location }

// Send implements admin.Client. Its errors give the remedy for common connection failures.
func (c *adminClient) Send(r *http.Request) (*http.Response, error) {
	target, err := url.Parse(c.base + r.URL.RequestURI())
	if err != nil {
		return nil, err
	}
	r.URL, r.Host = target, target.Host
	if c.token != "" {
		r.Header.Set("Authorization", "Bearer "+c.token)
	}
	resp, err := c.http.Do(r)
	if err == nil {
		return resp, nil
	}
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) {
		return nil, fmt.Errorf("%w %s: start it with granary server, or with sudo systemctl start granary",
			errNoServer, c.location)
	}
	if errors.Is(err, os.ErrPermission) {
		return nil, fmt.Errorf("%s belongs to another user: run this command with sudo", c)
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return nil, fmt.Errorf("request to %s: %w\nto trust a self-signed certificate, set SSL_CERT_FILE to its path",
			c, err)
	}
	return nil, fmt.Errorf("request to %s: %w", c, err)
}

// callAdmin runs an operation on the node selected by the global flags, and stores the result in out unless that
// is nil. An error response is returned as an *admin.Error.
func callAdmin[In, Out any](a *app, op route.Operation[In, Out], in In, out *Out) error {
	c, err := a.newAdminClient()
	if err != nil {
		return err
	}
	return op.Call(a.ctx, c, in, out)
}

// callAndPrint runs an operation and prints the result: as JSON if --json is set, and with printText otherwise.
func callAndPrint[In, Out any](a *app, op route.Operation[In, Out], in In, printText func(Out)) error {
	var out Out
	if err := callAdmin(a, op, in, &out); err != nil {
		return err
	}
	return a.printResult(out, func() { printText(out) })
}

// callAndPrintSuccess runs an operation that returns no data, and prints a confirmation: an empty object if --json
// is set, and the formatted message otherwise.
func callAndPrintSuccess[In any](a *app, op route.Operation[In, route.EmptyResponse], in In, format string,
	args ...any) error {
	if err := callAdmin(a, op, in, nil); err != nil {
		return err
	}
	return a.printResult(route.EmptyResponse{}, func() { a.printf(format, args...) })
}

// loadDevStore returns the credentials and status of the --dev store in the data directory. Commands fall
// back to it when the environment does not configure a client. endpointEnv names the endpoint variable for
// the error message.
func (a *app) loadDevStore(endpointEnv string) (dev daemon.DevCredentials, s statusapi.Status, err error) {
	loaded, err := a.loadConfig(configFlags{})
	if err != nil {
		return dev, s, err
	}
	dev, err = daemon.LoadDevCredentials(loaded.Config.Data.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return dev, s, usageError{fmt.Errorf("no endpoint or credentials: set %s, AWS_ACCESS_KEY_ID and "+
			"AWS_SECRET_ACCESS_KEY (granary env --key KEY prints them), or select a --dev store with --data",
			endpointEnv)}
	}
	if err == nil {
		err = admin.GetStatus.Call(a.ctx, newSocketClient(loaded.Config.Data.Dir), statusapi.StatusQuery{}, &s)
	}
	return dev, s, err
}
