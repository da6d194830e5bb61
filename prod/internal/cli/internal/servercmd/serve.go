package servercmd

import (
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"syscall"

	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/applycmd"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/cli/internal/mailcmd"
	"granary/prod/internal/cli/internal/wakeup"
	"granary/prod/internal/config"
	"granary/prod/internal/daemon"
	"granary/prod/internal/storage/refusal"
	"granary/prod/textfile"
)

// Server is the command granary server.
type Server struct {
	Dev bool `help:"Run a single-node development store with a ready-made access key and bucket."`
	app.ConfigFlags
}

// Run runs a node until it is stopped.
func (server Server) Run(a *app.App) error {
	a.Dev = server.Dev
	loaded, err := a.LoadConfig(server.ConfigFlags)
	if err != nil && a.ConfigFile() != "" && refusal.CodeOf(err) == "" {
		return refusal.New("config-invalid", err, "Correct the configuration. If "+a.ConfigFile()+" is damaged or "+
			"unreadable, repair it or copy it back from a backup.")
	}
	if err != nil {
		return err
	}

	release := a.TrapSignals()
	next := newRelauncher(a, server.ConfigFlags, false)
	next.warnOfOverriddenSettings(loaded)
	d, err := startDaemon(a, loaded, server.Dev, next)
	if err != nil {
		return err
	}
	if release() != nil { // /readyz may already have reported ready, so treat the signal as a normal shutdown
		return d.StopWithShortTimeout()
	}
	if server.Dev {
		printDevBanner(a, d, loaded.Config)
		warnIfUnreachableInContainer(a, loaded.Config)
		return d.Run(a.Ctx)
	}

	// The banner makes no request, so that a slow disk cannot delay or fail the start here.
	a.Printf("granary %s is running in %s: S3 at %s\n", a.Version, d.DataDir(), d.PublicS3URL())
	warnIfUnreachableInContainer(a, loaded.Config)
	if err := d.CheckReady(); err != nil {
		a.Printf("S3 is not ready yet: %s\n", err)
	}
	if err := notifySystemd(a); err != nil {
		return errors.Join(err, d.StopWithShortTimeout())
	}
	return next.runDaemon(d)
}

// warnIfUnreachableInContainer warns that a port which is published from a container does not lead to the container's
// loopback address.
func warnIfUnreachableInContainer(a *app.App, c config.Config) {
	if a.Getenv(config.ImageVariable) != "" && config.IsLoopback(c.S3.Listen) {
		fmt.Fprintf(a.Err, "warning: S3 listens at %s inside the container, which a published port does not reach; "+
			"unless the container uses the host's network, set GRANARY_S3_LISTEN=0.0.0.0:3900: see "+
			"docs/how-to/containers.md\n", c.S3.Listen)
	}
}

// notifySystemd sends READY=1 to systemd if the node runs as a Type=notify service. It is called once CLI
// commands can reach the node.
func notifySystemd(a *app.App) error {
	socket := a.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return nil
	}
	c, err := net.Dial("unixgram", socket)
	if err == nil {
		_, err = c.Write([]byte("READY=1"))
		err = errors.Join(err, c.Close())
	}
	if err != nil {
		return fmt.Errorf("notify systemd at %s that the node has started: %w", socket, err)
	}
	return nil
}

// startDaemon starts the server. For a --dev store, it first applies development defaults to the log level
// and listen addresses.
func startDaemon(a *app.App, loaded *config.Loaded, dev bool, next *relauncher) (*daemon.Daemon, error) {
	c := loaded.Config
	if dev && loaded.Origin("log.level") == "default" {
		c.Log.Level = "warn"
	}

	setDevDefault := func(key, port string, listen *string) {
		if !dev || loaded.Origin(key) != "default" {
			return
		}
		if loaded.Origin("s3.listen") != "default" {
			port = "0" // with a custom S3 address, another store may be using the default ports
		}
		*listen = "127.0.0.1:" + port
	}

	setDevDefault("k2v.listen", config.K2VPort, &c.K2V.Listen)
	setDevDefault("web.listen", config.WebPort, &c.Web.Listen)
	for _, l := range c.Mail.Listeners() {
		if dev && l.DevPort != "" {
			setDevDefault(l.ConfigKey(), freePortOrZero(l.DevPort), l.Addr)
		}
	}

	opts := daemon.Options{
		Config:             c,
		Dev:                dev,
		Version:            a.Version,
		Log:                a.Err,
		Init:               loaded.Init,
		FromDev:            a.FromDev,
		Signals:            a.Signals,
		Tuning:             a.Tuning,
		ConfigText:         configText(loaded),
		CheckRestart:       next.checkRestart,
		ReplaceProcess:     next.replaceAfterSleep,
		PauseLimitResetsAt: wakeup.PauseLimitResetsAt(a),
	}
	opts.InitManifest = applycmd.InitialManifest{File: loaded.Init.ApplyFile, Env: a.Env}
	opts.Sockets = next.sockets
	opts.Joined = func() error {
		_, err := saveConfig(a, loaded)
		return err
	}
	return wakeup.AwaitNetwork(a, isAddressMissing, func() (*daemon.Daemon, error) { return daemon.Start(a.Ctx, opts) })
}

// isAddressMissing reports whether a listener has failed because the machine does not have its address, or cannot
// look it up.
func isAddressMissing(err error) bool {
	_, isLookup := errors.AsType[*net.DNSError](err)
	return isLookup || errors.Is(err, syscall.EADDRNOTAVAIL)
}

// freePortOrZero returns port if it is free on loopback, and "0" otherwise, so that a busy mail port does not
// prevent a --dev store from starting.
func freePortOrZero(port string) string {
	l, err := net.Listen("tcp", "127.0.0.1:"+port)
	if err != nil {
		return "0"
	}
	l.Close()
	return port
}

// printDevBanner prints the endpoints of a --dev store and instructions for using it.
func printDevBanner(a *app.App, d *daemon.Daemon, c config.Config) {
	data := ""
	if filepath.Clean(c.Data.Dir) != config.DefaultDir {
		data = " --data " + display.ShellQuoteIfNeeded(c.Data.Dir)
	}
	a.Printf(`granary is ready: a development store in %s

  endpoint   %s
  key id     %s
  region     %s
  bucket     %s
  k2v        %s
  websites   %s
%s  console    %s prints a link

To configure the AWS CLI and SDKs, including the secret key, run in another shell:

  eval "$(%s)"

Press Ctrl-C to stop the server. The data is kept.
`, c.Data.Dir, d.S3URL(), d.DevCredentials().KeyID, c.S3.RegionName(), daemon.DevBucket, d.K2VURL(), d.WebURL(),
		devMailBanner(d), a.ProgramName()+" console"+data, a.ProgramName()+" env"+data)
}

// devMailBanner returns the mail lines of the --dev banner, or "" if mail is disabled.
func devMailBanner(d *daemon.Daemon) string {
	listen := d.MailSettings().Listen
	if len(listen) == 0 {
		return ""
	}
	return fmt.Sprintf("  mail       %s, password %s\n             %s\n", daemon.DevMailAddress,
		d.DevCredentials().MailPassword(), mailcmd.FormatMailListeners(listen))
}

// configText returns the configuration file, followed by comments with the settings from flags and variables.
func configText(loaded *config.Loaded) string {
	file, err := textfile.Read(loaded.File, textfile.DocumentMax)
	if err != nil {
		return loaded.OverridesTOML()
	}
	omit := []string{"data.dir"}
	for _, v := range loaded.Values() {
		if strings.Contains(v.Origin, loaded.File) {
			omit = append(omit, v.Key)
		}
	}
	others := strings.TrimSpace(loaded.OverridesTOML(omit...))
	if others == "" {
		return string(file)
	}
	return string(file) + strings.ReplaceAll("\nSet by flags and variables:\n"+others, "\n", "\n# ") + "\n"
}
