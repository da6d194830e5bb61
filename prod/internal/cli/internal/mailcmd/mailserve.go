package mailcmd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"time"

	"granary/core/mail"
	"granary/core/rt"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/wakeup"
	"granary/prod/internal/config"
	"granary/prod/internal/daemon"
	mailserver "granary/prod/internal/mail"
	"granary/prod/internal/network/inbound"
	"granary/prod/internal/system/sched"
	"granary/prod/internal/telemetry"
)

// maxLocalMailConns is the connection limit of each listener of granary mail serve.
const maxLocalMailConns = 256

// keepDeletedMax is the longest retention of deleted mail that a server accepts.
const keepDeletedMax = 366 * 24 * time.Hour

type mailServeCmd struct {
	mailBucketFlags
	Listen           string `default:"127.0.0.1:1143" placeholder:"ADDR" help:"IMAP address (default: ${default})."`
	SubmissionListen string `default:"127.0.0.1:1587" placeholder:"ADDR" help:"SMTP address (default: ${default})."`
	WebListen        string `default:"127.0.0.1:1180" placeholder:"ADDR" help:"Account page (default: ${default})."`

	Relay             string `placeholder:"URL" help:"Server for outgoing mail: smtps://[USER@]HOST:PORT."`
	RelayPasswordFile string `placeholder:"FILE" help:"File with the password of the relay's user."`
	// KeepDeleted is how long deleted mail stays recoverable. The flag exists because this local server, like
	// a node, purges expired mail.
	KeepDeleted time.Duration `default:"168h" placeholder:"TIME" help:"See mail.keep_deleted (default: ${default})."`
}

// loadRelay returns the relay that the flags name, or nil if there is none.
func (c mailServeCmd) loadRelay(a *app.App) (*mailserver.Relay, error) {
	u, err := (&config.Mail{Relay: c.Relay, RelayPasswordFile: c.RelayPasswordFile}).RelayURL()
	if err != nil {
		return nil, app.UsageError(fmt.Errorf("--relay: %w", err))
	} else if u == nil {
		return nil, nil
	}
	relay := &mailserver.Relay{URL: u}
	if c.RelayPasswordFile != "" {
		password, err := a.ReadSecret(c.RelayPasswordFile, "relay password", false)
		if err != nil {
			return nil, err
		}
		relay.Password = password.Text()
	}
	return relay, nil
}

// Run serves IMAP, submission and the account page on loopback addresses until it is stopped.
func (c mailServeCmd) Run(a *app.App) error {
	if !config.IsLoopback(c.Listen) || !config.IsLoopback(c.SubmissionListen) || !config.IsLoopback(c.WebListen) ||
		c.KeepDeleted < time.Hour || c.KeepDeleted > keepDeletedMax {
		return app.UsageError(errors.New("all listen addresses must be loopback addresses, because there " +
			"is no TLS, and --keep-deleted must be between 1h and 8784h"))
	}
	relay, err := c.loadRelay(a)
	if err != nil {
		return err
	}
	log, err := telemetry.NewLog(telemetry.LogOptions{Out: a.Err, Level: "warn"})
	if err != nil {
		return err
	}

	env := sched.New(rt.NodeID{}, sched.Options{Logger: log, OnSuspend: newSuspendHandler(a, log)})
	var address string
	isTemporary := func(err error) bool { return !errors.Is(err, mail.ErrNoUser) }
	store, err := wakeup.AwaitNetwork(a, isTemporary, func() (*mail.Store, error) {
		store, err := c.openBucketStore(a, env, c.KeepDeleted)
		if err == nil {
			address, err = store.AccountAddress(a.Ctx, c.Bucket)
		}
		return store, err
	})
	if errors.Is(err, mail.ErrNoUser) {
		return fmt.Errorf("%w: create one with granary mail init", err)
	} else if err != nil {
		return err
	}

	imap, err := net.Listen("tcp", c.Listen)
	if err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	submission, err := net.Listen("tcp", c.SubmissionListen)
	if err != nil {
		return errors.Join(fmt.Errorf("--submission-listen: %w", err), imap.Close())
	}
	page, err := net.Listen("tcp", c.WebListen)
	if err != nil {
		return errors.Join(fmt.Errorf("--web-listen: %w", err), imap.Close(), submission.Close())
	}

	defer a.TrapSignals()()
	server := mailserver.New(mailserver.Config{
		Env:     env,
		Store:   store,
		Host:    "localhost",
		Version: a.Version,
		Relay:   relay,
	})
	for protocol, l := range map[string]net.Listener{config.IMAP: imap, config.Submission: submission} {
		limiter := inbound.NewConnLimiter(inbound.LimiterOptions{Listener: protocol, Max: maxLocalMailConns, Log: log})
		server.Serve(protocol, &inbound.Listener{Listener: l, Limiter: limiter})
	}
	pages := server.WebHandler(mailserver.WebConfig{})
	web := &http.Server{
		ReadTimeout: app.RequestTimeout,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			defer inbound.AbortOnPanic(env)
			pages.ServeHTTP(w, r)
		}),
	}
	defer web.Close()
	go web.Serve(page)

	a.Printf("Serving the mail of %q at smtp://%s and imap://%s. Passwords and keys stay on this machine.\n", address,
		submission.Addr(), imap.Addr())
	a.Printf("Passwords, rules and the vacation reply are at http://%s/\n", page.Addr())
	if relay == nil {
		a.Printf("Without --relay, mail can be sent only to this address.\n")
	}

	// The runtime notices a suspension when it is next used. Without this loop, that would often be for the first
	// client that connects afterwards, and the restart would disconnect it.
	for env.Sleep(a.Ctx, time.Second) == nil {
	}
	ctx, cancel := context.WithTimeout(context.Background(), daemon.StopTimeout)
	defer cancel()
	return server.Stop(ctx)
}

// newSuspendHandler returns the sched.Options.OnSuspend of a mail server, which runs the same command again. The
// server's cached profiles and running commands may be days out of date.
func newSuspendHandler(a *app.App, log rt.Logger) func(time.Duration) {
	program, err := os.Executable() // resolved now, because an upgrade may move the binary
	return func(asleep time.Duration) {
		log.Warn("this machine was suspended; restarting to drop outdated requests", "for", asleep.Round(time.Second))
		if err == nil {
			err = wakeup.Exec(a, append([]string{program}, a.Args...), time.Time{})
		}
		log.Error("the mail server could not restart itself", "err", err)
		os.Exit(1)
	}
}
