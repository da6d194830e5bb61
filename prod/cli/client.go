package cli

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"time"

	"granary/core/api/admin"
	"granary/prod/config"
	"granary/prod/daemon"
)

const (
	// requestTimeout is the timeout for one admin API request. It exceeds the server's own timeout.
	requestTimeout = 40 * time.Second
	// maxResponseSize is the maximum size of an admin API response in bytes.
	maxResponseSize = 64 << 20
)

// errNoServer means that no process is listening at the server's address.
var errNoServer = errors.New("no server is running")

// adminClient sends requests to one node's admin API.
type adminClient struct {
	http     *http.Client
	base     string
	token    string
	location string // "at URL" or "in DIR", for error messages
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
		folder = loaded.Config.Data.Folder
	}
	return newSocketClient(folder), nil
}

// newSocketClient returns a client for the admin socket in a data directory.
func newSocketClient(dataDir string) *adminClient {
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return daemon.DialAdmin(ctx, dataDir)
	}}
	return &adminClient{http: &http.Client{Transport: transport, Timeout: requestTimeout}, base: "http://granary",
		location: "in " + dataDir}
}

// call sends one admin API request with in as its JSON body, and decodes the response into out. Either may be
// nil. An error response is returned as an *admin.Error.
func (c *adminClient) call(ctx context.Context, method, path string, in, out any) error {
	var body io.Reader
	if in != nil {
		raw, err := json.Marshal(in)
		if err != nil {
			return err
		}
		body = bytes.NewReader(raw)
	}
	req, err := http.NewRequestWithContext(ctx, method, c.base+path, body)
	if err != nil {
		return err
	}
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Errorf("%w %s: start it with granary server, or with sudo systemctl start granary",
				errNoServer, c.location)
		}
		if errors.Is(err, os.ErrPermission) {
			return fmt.Errorf("the server %s belongs to another user: run this command with sudo", c.location)
		}
		if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
			return fmt.Errorf("request to the server %s: %w\nto trust a self-signed certificate, set "+
				"SSL_CERT_FILE to its path", c.location, err)
		}
		return fmt.Errorf("request to the server %s: %w", c.location, err)
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseSize))
	if err != nil {
		return fmt.Errorf("read the response from the server %s: %w", c.location, err)
	}
	if resp.StatusCode != http.StatusOK {
		apiErr := &admin.Error{Status: resp.StatusCode}
		if json.Unmarshal(raw, apiErr) != nil || apiErr.Message == "" {
			return fmt.Errorf("the server %s returned %s: %.200q", c.location, resp.Status, raw)
		}
		return apiErr
	}
	if out == nil {
		return nil
	}
	if err := json.Unmarshal(raw, out); err != nil {
		return fmt.Errorf("invalid response from the server %s (does it run a different version?): %w", c.location, err)
	}
	return nil
}

// callAdmin sends one request to the admin API selected by the global flags.
func (a *app) callAdmin(method, path string, in, out any) error {
	c, err := a.newAdminClient()
	if err != nil {
		return err
	}
	return c.call(a.ctx, method, path, in, out)
}

// callAndPrint sends one request to the admin API and prints the response: as JSON if --json is set, and with
// printText otherwise.
func callAndPrint[T any](a *app, method, path string, in any, printText func(T)) error {
	var out T
	if err := a.callAdmin(method, path, in, &out); err != nil {
		return err
	}
	return a.printResult(out, func() { printText(out) })
}

// callAndPrintSuccess sends one request whose response carries no data, and prints a confirmation: an empty object
// if --json is set, and the formatted message otherwise.
func (a *app) callAndPrintSuccess(method, path string, in any, format string, args ...any) error {
	if err := a.callAdmin(method, path, in, nil); err != nil {
		return err
	}
	return a.printResult(admin.EmptyResponse{}, func() { a.printf(format, args...) })
}

// loadDevStore returns the credentials and status of the --dev store in the data directory. Commands fall
// back to it when the environment does not configure a client. endpointEnv names the endpoint variable for
// the error message.
func (a *app) loadDevStore(endpointEnv string) (dev daemon.DevCredentials, s admin.Status, err error) {
	loaded, err := a.loadConfig(configFlags{})
	if err != nil {
		return dev, s, err
	}
	dev, err = daemon.LoadDevCredentials(loaded.Config.Data.Folder)
	if errors.Is(err, fs.ErrNotExist) {
		return dev, s, usageError{fmt.Errorf("no endpoint or credentials: set %s, AWS_ACCESS_KEY_ID and "+
			"AWS_SECRET_ACCESS_KEY (granary env prints them for a --dev store), or select a --dev store with --data",
			endpointEnv)}
	}
	if err == nil {
		err = newSocketClient(loaded.Config.Data.Folder).call(a.ctx, "GET", "/v1/status", nil, &s)
	}
	return dev, s, err
}
