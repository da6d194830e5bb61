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
	// requestTimeout bounds one request of the admin API; it is longer than the server's own bound.
	requestTimeout = 40 * time.Second
	// answerMax bounds an answer, in bytes.
	answerMax = 64 << 20
)

// errNoServer means that no process listens at the server's address.
var errNoServer = errors.New("no server is running")

// client is a client of one admin API.
type client struct {
	http  *http.Client
	base  string
	token string
	where string // for messages
}

// client returns the client of the server on the data folder, or of --admin.
func (a *app) client() (*client, error) {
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
		return &client{http: &http.Client{Timeout: requestTimeout}, base: strings.TrimSuffix(url, "/"),
			token: token, where: "at " + url}, nil
	}
	folder := a.folder()
	if a.Data == "" {
		loaded, err := a.load(settings{})
		if err != nil {
			return nil, err
		}
		folder = loaded.Config.Data.Folder
	}
	return socketClient(folder), nil
}

// socketClient returns the client of the server on a data folder.
func socketClient(data string) *client {
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return daemon.DialAdmin(ctx, data)
	}}
	return &client{http: &http.Client{Transport: transport, Timeout: requestTimeout}, base: "http://granary",
		where: "in " + data}
}

// call sends in, if it is not nil, and reads out, if it is not nil. A refusal is an *admin.Error.
func (c *client) call(ctx context.Context, method, path string, in, out any) error {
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
				errNoServer, c.where)
		}
		if errors.Is(err, os.ErrPermission) {
			return fmt.Errorf("the server %s belongs to another user: run this command with sudo", c.where)
		}
		var unknown *tls.CertificateVerificationError
		if errors.As(err, &unknown) {
			return fmt.Errorf("request to the server %s: %w\nto trust a self-signed certificate, set "+
				"SSL_CERT_FILE to its path", c.where, err)
		}
		return fmt.Errorf("request to the server %s: %w", c.where, err)
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(resp.Body, answerMax))
	if err != nil {
		return fmt.Errorf("read the response from the server %s: %w", c.where, err)
	}
	if resp.StatusCode != http.StatusOK {
		refused := &admin.Error{Status: resp.StatusCode}
		if json.Unmarshal(raw, refused) != nil || refused.Message == "" {
			return fmt.Errorf("the server %s returned %s: %.200q", c.where, resp.Status, raw)
		}
		return refused
	}
	if out == nil {
		return nil
	}
	if err := json.Unmarshal(raw, out); err != nil {
		return fmt.Errorf("invalid response from the server %s (does it run a different version?): %w", c.where,
			err)
	}
	return nil
}

// ask calls the server that the command line names.
func (a *app) ask(method, path string, in, out any) error {
	c, err := a.client()
	if err != nil {
		return err
	}
	return c.call(a.ctx, method, path, in, out)
}

// devStore returns the credentials and the status of the --dev store in the data folder. Commands call it if
// the environment names no endpoint in variable.
func (a *app) devStore(variable string) (dev daemon.Credentials, s admin.Status, err error) {
	loaded, err := a.load(settings{})
	if err != nil {
		return dev, s, err
	}
	dev, err = daemon.LoadDev(loaded.Config.Data.Folder)
	if errors.Is(err, fs.ErrNotExist) {
		return dev, s, usageError{fmt.Errorf("no endpoint or credentials: set %s, AWS_ACCESS_KEY_ID and "+
			"AWS_SECRET_ACCESS_KEY (granary env prints them for a --dev store), or select a --dev store with --data",
			variable)}
	}
	if err == nil {
		err = socketClient(loaded.Config.Data.Folder).call(a.ctx, "GET", "/v1/status", nil, &s)
	}
	return dev, s, err
}
