package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/core/rt"
	"granary/core/s3/auth"
	s3client "granary/core/s3/client"
	"granary/prod/config"
	"granary/prod/daemon"
	"granary/prod/internal/inbound"
	mailserver "granary/prod/internal/mail"
	"granary/prod/internal/outbound"
	"granary/prod/internal/telemetry"
	"granary/prod/sched"
)

// maxLocalIMAPConns is the connection limit of granary mail serve.
const maxLocalIMAPConns = 256

type mailServeCmd struct {
	Bucket      string `required:"" placeholder:"NAME" help:"The user's bucket, as shown by mail user list."`
	Endpoint    string `placeholder:"URL" help:"S3 endpoint (default: AWS_ENDPOINT_URL)."`
	K2VEndpoint string `name:"k2v-endpoint" placeholder:"URL" help:"K2V endpoint (default: K2V_ENDPOINT)."`
	Listen      string `default:"127.0.0.1:1143" placeholder:"ADDR" help:"IMAP address (default: ${default})."`
	// KeepDeleted is how long deleted mail stays recoverable. The flag exists because this local server, like
	// a node, purges expired mail.
	KeepDeleted time.Duration `default:"168h" placeholder:"TIME" help:"See mail.keep_deleted (default: ${default})."`
}

// openStore returns the mail store in the user's bucket, using the access key from the environment.
func (c mailServeCmd) openStore(a *app, env rt.Env) (*mail.Store, error) {
	httpClient := outbound.NewHTTPClient()
	httpClient.Transport.(*http.Transport).MaxConnsPerHost = 0 // each open mailbox holds a connection for its long poll
	s3 := s3client.Bucket{Env: env, HTTP: httpClient, Name: c.Bucket,
		Endpoint: cmp.Or(c.Endpoint, a.getenv("AWS_ENDPOINT_URL")),
		Key:      a.getenv("AWS_ACCESS_KEY_ID"), Secret: a.getenv("AWS_SECRET_ACCESS_KEY"),
		Region: cmp.Or(a.getenv("AWS_REGION"), a.getenv("AWS_DEFAULT_REGION"), config.Default().S3.Region)}
	items := k2v.Client{HTTP: httpClient, Bucket: c.Bucket,
		Endpoint: cmp.Or(c.K2VEndpoint, a.getenv("K2V_ENDPOINT")),
		Region:   s3.Region, Key: auth.KeyID(s3.Key), Secret: auth.Secret(s3.Secret), Now: time.Now}
	if s3.Endpoint == "" || items.Endpoint == "" || s3.Key == "" || s3.Secret == "" {
		return nil, usageError{errors.New("missing endpoints or credentials: set --endpoint and --k2v-endpoint, and " +
			"an access key for the bucket in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")}
	}
	ctx, cancel := context.WithTimeout(a.ctx, requestTimeout)
	defer cancel()
	if _, err := items.Read(ctx, "probe", "probe"); err != nil && !errors.Is(err, k2v.ErrNoSuchItem) {
		return nil, fmt.Errorf("read the bucket %s at %s: %w", c.Bucket, items.Endpoint, err)
	}
	return mail.New(env, mail.Config{K2V: items, S3: s3, Vault: mailserver.NewVault(env), Bucket: c.Bucket,
		KeepDeleted: c.KeepDeleted}), nil
}

// Run serves IMAP on a loopback address until it is stopped.
func (c mailServeCmd) Run(a *app) error {
	if !config.IsLoopback(c.Listen) || c.KeepDeleted < time.Hour || c.KeepDeleted > 8784*time.Hour {
		return usageError{errors.New("--listen must be a loopback address, because there is no TLS, and " +
			"--keep-deleted must be between 1h and 8784h")}
	}
	log, err := telemetry.NewLog(telemetry.LogOptions{Out: a.Err, Level: "warn"})
	if err != nil {
		return err
	}
	env := sched.New(rt.NodeID{}, sched.Options{Logger: log})
	store, err := c.openStore(a, env)
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", c.Listen)
	if err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	defer a.trapSignals()()
	server := mailserver.New(mailserver.Config{Env: env, Store: store, Host: "localhost", Version: Version()})
	server.Serve(config.IMAP, &inbound.Listener{Listener: l,
		Limiter: inbound.NewConnLimiter(inbound.LimiterOptions{Listener: config.IMAP, Max: maxLocalIMAPConns,
			Log: log})})
	a.printf("Serving the mail in %s at imap://%s. Passwords and keys stay on this machine.\n", c.Bucket, l.Addr())
	<-a.ctx.Done()
	ctx, cancel := context.WithTimeout(context.Background(), daemon.StopTimeout)
	defer cancel()
	return server.Stop(ctx)
}
