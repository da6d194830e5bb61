package app

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"syscall"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/lib/link"
	"granary/prod/internal/config"
	"granary/prod/internal/daemon"
)

// RequestTimeout is the timeout for one admin API request. It exceeds the server's own timeout.
const RequestTimeout = 40 * time.Second

// ErrNoServer means that no process is listening at the server's address.
var ErrNoServer = errors.New("no server is running")

// Client sends requests to one node's admin API.
type Client struct {
	HTTP     *http.Client
	Base     string
	Token    string
	location string // "at URL" or "in DIR", for error messages
	DataDir  string // empty unless the client uses the socket in that directory

	hidesService bool // the default data directory exists, and was preferred to the installed service
}

// NewAdminClient returns a client for the URL in --admin or GRANARY_ADMIN_URL, or else for the admin socket
// in the data directory.
func (a *App) NewAdminClient() (*Client, error) {
	if a.AdminHandler != nil {
		return &Client{
			HTTP:     &http.Client{Transport: handlerTransport{a.AdminHandler}},
			Base:     "http://granary",
			location: "in this process",
		}, nil
	}

	if url := cmp.Or(a.Admin, a.Getenv("GRANARY_ADMIN_URL")); url != "" {
		if !strings.HasPrefix(url, "http://") && !strings.HasPrefix(url, "https://") {
			return nil, UsageError(fmt.Errorf("--admin %s: expected http://host:port or https://host:port", url))
		}
		host := strings.TrimSuffix(strings.TrimPrefix(url, "http://"), "/")
		token := a.Getenv("GRANARY_ADMIN_TOKEN")
		if token != "" && host != url && !config.IsLoopback(host) {
			return nil, UsageError(fmt.Errorf("--admin %s: refusing to send the token to a remote host without "+
				"TLS: use https", url))
		}
		return &Client{
			HTTP:     &http.Client{Timeout: RequestTimeout},
			Base:     strings.TrimSuffix(url, "/"),
			Token:    token,
			location: "at " + url,
		}, nil
	}

	folder, err := a.findSocketDir()
	if err != nil {
		return nil, err
	}
	client := NewSocketClient(folder)
	client.hidesService = folder == config.DefaultDir && pathExists(config.SystemFile)
	return client, nil
}

// findSocketDir returns the data directory of the node on this machine. A running node is not affected by a mistake in
// its configuration file, so that yields only a warning, provided that the directory is still known.
func (a *App) findSocketDir() (string, error) {
	if a.Data != "" {
		return a.Data, nil
	}
	loaded, err := a.LoadConfig(ConfigFlags{})
	if err == nil {
		return loaded.Config.Data.Dir, nil
	}
	if _, isInvalid := errors.AsType[config.ValidationErrors](err); !isInvalid {
		return "", err
	}

	dir := config.FindDataDir(a.ConfigSources(nil))
	if dir == "" {
		return "", err
	}
	if !a.hasWarnedOfConfig.Swap(true) {
		fmt.Fprintf(a.Err, "warning: the node would not start with its present configuration:\n%s\n",
			EscapeTerminalText(err.Error()))
	}
	return dir, nil
}

// handlerTransport passes requests to a handler without a connection, and buffers each response.
type handlerTransport struct{ handler http.Handler }

// RoundTrip implements http.RoundTripper.
func (t handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	response := httptest.NewRecorder()
	t.handler.ServeHTTP(response, r.Clone(r.Context()))
	return response.Result(), nil
}

// NewSocketClient returns a client for the admin socket in a data directory.
func NewSocketClient(dataDir string) *Client {
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return daemon.DialAdmin(ctx, dataDir)
	}}
	return &Client{
		HTTP:     &http.Client{Transport: transport, Timeout: RequestTimeout},
		Base:     "http://granary",
		location: "in " + dataDir,
		DataDir:  dataDir,
	}
}

// String implements route.Client.
func (c *Client) String() string { return "the server " + c.location }

// Send implements route.Client. Its errors give the remedy for common connection failures.
func (c *Client) Send(r *http.Request) (*http.Response, error) {
	target, err := url.Parse(c.Base + r.URL.RequestURI())
	if err != nil {
		return nil, err
	}

	r.URL, r.Host = target, target.Host
	if c.Token != "" {
		r.Header.Set("Authorization", "Bearer "+c.Token)
	}

	client := *c.HTTP
	if r.Method != http.MethodGet { // the server stretches the timeout of a change on a slow link
		client.Timeout *= link.TimeoutFactorMax
	}
	resp, err := client.Do(r)
	if err == nil {
		return resp, nil
	}
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) {
		if c.hidesService {
			return nil, fmt.Errorf("%w %s: start it with granary server.\nThe systemd service is a separate node, "+
				"which commands reach from any other working directory. To give it this node's data, see "+
				"\"Move a node into the service\" in docs/how-to/install.md", ErrNoServer, c.location)
		}
		return nil, fmt.Errorf("%w %s: start it with granary server, or with sudo systemctl start granary",
			ErrNoServer, c.location)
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

// Call runs an operation on the node selected by the global flags, and stores the result in out unless that
// is nil. An error response is returned as an *route.Error.
func Call[In, Out any](a *App, op route.Operation[In, Out], in In, out *Out) error {
	c, err := a.NewAdminClient()
	if err != nil {
		return err
	}
	return op.Call(a.Ctx, c, in, out)
}

// AwaitReady waits until a node is running and ready, and is not restoring a backup. If the limit passes first, it
// returns the last reason. With a limit of zero, it does nothing.
func (a *App) AwaitReady(server *Client, limit time.Duration) error {
	if limit <= 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(a.Ctx, limit)
	defer cancel()

	reason := errors.New("it has not answered")
	for ctx.Err() == nil {
		var s statusapi.Status
		err := admin.GetStatus.Call(ctx, server, statusapi.StatusQuery{Brief: true, Probe: true}, &s)
		switch {
		case ctx.Err() != nil: // the previous reason says more than this timeout
		case err != nil:
			reason = err
		case !s.Ready:
			reason = errors.New(s.NotReadyReason)
		case s.Restore != nil:
			reason = errors.New("a backup is being restored")
		default:
			return nil
		}
		a.SleepPollInterval()
	}
	return fmt.Errorf("the node is not ready after %v: %w", limit, reason)
}

// CallAndPrint runs an operation and prints the result: as JSON if --json is set, and with printText otherwise.
func CallAndPrint[In, Out any](a *App, op route.Operation[In, Out], in In, printText func(Out)) error {
	var out Out
	if err := Call(a, op, in, &out); err != nil {
		return err
	}
	return a.PrintResult(out, func() { printText(out) })
}

// CallAndShow is like [CallAndPrint] for a printing function that several commands share.
func CallAndShow[In, Out any](a *App, op route.Operation[In, Out], in In, printText func(*App, Out)) error {
	return CallAndPrint(a, op, in, func(out Out) { printText(a, out) })
}

// CallAndPrintSuccess runs an operation that returns no data, and prints a confirmation: an empty object if --json
// is set, and the formatted message otherwise.
func CallAndPrintSuccess[In any](a *App, op route.Operation[In, route.EmptyResponse], in In, format string,
	args ...any) error {
	if err := Call(a, op, in, nil); err != nil {
		return err
	}
	return a.PrintResult(route.EmptyResponse{}, func() { a.Printf(format, args...) })
}

// LoadDevStore returns the credentials and status of the --dev store in the data directory. Commands fall
// back to it when the environment does not configure a client. endpointEnv names the endpoint variable for
// the error message.
func (a *App) LoadDevStore(endpointEnv string) (dev daemon.DevCredentials, s statusapi.Status, err error) {
	loaded, err := a.LoadConfig(ConfigFlags{})
	if err != nil {
		return dev, s, err
	}
	dev, err = daemon.LoadDevCredentials(loaded.Config.Data.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return dev, s, UsageError(fmt.Errorf("no endpoint or credentials: set %s, AWS_ACCESS_KEY_ID and "+
			"AWS_SECRET_ACCESS_KEY (granary env --key KEY prints them), or select a --dev store with --data",
			endpointEnv))
	}
	if err == nil {
		err = admin.GetStatus.Call(a.Ctx, NewSocketClient(loaded.Config.Data.Dir), statusapi.StatusQuery{}, &s)
	}
	return dev, s, err
}
