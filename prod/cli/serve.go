package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/core/api/admin"
	"granary/core/cluster/membership"
	"granary/prod/config"
	"granary/prod/daemon"
)

type serverCmd struct {
	Dev bool `help:"Run a single-node development store with a ready-made access key and bucket."`
	settings
}

// Run runs a node until it is stopped.
func (c serverCmd) Run(a *app) error {
	a.dev = c.Dev
	loaded, err := a.load(c.settings)
	if err != nil {
		return err
	}
	release := a.untilSignal()
	d, err := a.start(loaded, c.Dev)
	if err != nil {
		return err
	}
	if release() != nil { // /readyz may have said yes already, so this is an ordinary stop
		return d.StopNow()
	}
	if c.Dev {
		a.welcome(d, loaded.Config)
		return d.Run(a.ctx)
	}
	var s admin.Status
	if err := socketClient(d.Data()).call(a.ctx, "GET", "/v1/status", nil, &s); err != nil {
		return errors.Join(err, d.StopNow())
	}
	a.printf("granary %s is running in %s: S3 at %s\n", s.Version, d.Data(), s.S3.Endpoint)
	if !s.Ready {
		a.printf("S3 is not ready yet: %s\n", s.Missing)
	}
	if err := a.tellSystemd(); err != nil {
		return errors.Join(err, d.StopNow())
	}
	return a.serve(d, c.settings)
}

// tellSystemd ends the start of a service of Type=notify: commands find the node from now on.
func (a *app) tellSystemd() error {
	socket := a.getenv("NOTIFY_SOCKET")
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

// errInterrupted ends a command that was told to stop before its node served.
var errInterrupted = errors.New("stopped by a signal before the node was ready; its stored data is intact")

// untilSignal cancels a.ctx on SIGINT and SIGTERM, so that a node that is starting is closed in order.
// release ends that, and returns errInterrupted if a signal came. Else a later signal waits in a.signals for
// the node.
func (a *app) untilSignal() (release func() error) {
	whole, signals := a.ctx, make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	ctx, cancel := context.WithCancel(whole)
	a.ctx, a.signals = ctx, signals
	result := make(chan error, 1)
	go func() {
		select {
		case <-signals:
			signal.Stop(signals)
			result <- errInterrupted
			cancel()
		case <-ctx.Done():
			result <- nil
		}
	}()
	return func() error {
		cancel()
		a.ctx = whole
		return <-result
	}
}

// start starts the server.
func (a *app) start(loaded *config.Loaded, dev bool) (*daemon.Daemon, error) {
	c := loaded.Config
	if dev && loaded.Origin("log.level") == "default" {
		c.Log.Level = "warn"
	}
	usual := func(key, port string, listen *string) {
		if !dev || loaded.Origin(key) != "default" {
			return
		}
		if loaded.Origin("s3.listen") != "default" {
			port = "0" // the default ports may be another store's
		}
		*listen = "127.0.0.1:" + port
	}
	usual("k2v.listen", config.K2VPort, &c.K2V.Listen)
	usual("web.listen", config.WebPort, &c.Web.Listen)
	usual("admin.listen", config.AdminPort, &c.Admin.Listen)
	for _, l := range c.Mail.Listeners() {
		if dev && l.DevPort != "" {
			usual(l.Key(), portOrAny(l.DevPort), l.Addr)
		}
	}
	return daemon.Start(a.ctx, daemon.Options{Config: c, Dev: dev, Version: Version(), Log: a.Err,
		FromDev: a.fromDev, Signals: a.signals, Joined: func() error { return a.keep(loaded) }})
}

// portOrAny returns a port of loopback, or 0 if another program has it. So mail keeps no --dev store from
// starting.
func portOrAny(usual string) string {
	l, err := net.Listen("tcp", "127.0.0.1:"+usual)
	if err != nil {
		return "0"
	}
	l.Close()
	return usual
}

// welcome prints how to use a --dev store.
func (a *app) welcome(d *daemon.Daemon, c config.Config) {
	data := ""
	if filepath.Clean(c.Data.Folder) != config.DefaultFolder {
		data = " --data " + shellWord(c.Data.Folder)
	}
	a.printf(`granary is ready: a development store in %s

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
`, c.Data.Folder, d.S3URL(), d.Dev().KeyID, c.S3.Region, daemon.DevBucket, d.K2VURL(), d.WebURL(),
		demoMail(d), a.program()+" console"+data, a.program()+" env"+data)
}

// demoMail returns the lines of the welcome about mail.
func demoMail(d *daemon.Daemon) string {
	listen := d.Mail().Listen
	if len(listen) == 0 {
		return ""
	}
	return fmt.Sprintf("  mail       %s, password %s\n             %s\n", daemon.DevAddress,
		d.Dev().MailPassword(), mailListeners(listen))
}

type initCmd struct {
	Replicas int  `default:"3" help:"Replicas of each object, on distinct nodes (default: ${default})."`
	Zones    int  `xor:"zones,from" aliases:"sites" placeholder:"N" help:"Number of zones that the nodes will span."`
	MinZones int  `xor:"zones" placeholder:"N" help:"Minimum zones per object (default: as many as possible)."`
	Gateway  bool `help:"Make this node a gateway, which stores no data."`
	// From may also go on with a cluster that was founded with it.
	From string `xor:"from" placeholder:"FILE" help:"Restore keys, buckets and layout parameters from a backup."`
	settings
}

// Run creates a cluster.
func (c initCmd) Run(a *app) error {
	if c.Replicas < 1 {
		return usageError{fmt.Errorf("--replicas %d: must be at least 1; use 3 to survive the loss of a node",
			c.Replicas)}
	}
	loaded, err := a.load(c.settings)
	if err != nil {
		return err
	}
	if daemon.IsDev(loaded.Config.Data.Folder) {
		return c.fromDev(a, loaded)
	}
	zones, err := c.minZones(a, isTerminal(a.In) && isTerminal(a.Out) && !a.JSON)
	if err != nil {
		return err
	}
	params := admin.Params{Replicas: c.Replicas, MinZones: zones}
	var from *admin.Backup
	if c.From != "" {
		if from, err = a.openBackup(c.From); err != nil {
			return err
		}
		params = from.Layout.Params
		c.Replicas = params.Replicas
	}
	found := func(server *client, o admin.Offer) (s admin.Status, err error) {
		o.Gateway = c.Gateway
		in := admin.Init{Params: params, Offer: o}
		if err = server.call(a.ctx, "POST", "/v1/init", in, &s); err != nil {
			return s, err
		}
		s = a.greet(server, s, "Created a cluster with %s and this machine as its first node.\n",
			plural(c.Replicas, "replica"))
		missing := c.Replicas
		if !c.Gateway {
			missing--
		}
		return s, a.invite(server, s, missing)
	}
	if from != nil {
		found = a.thenLoad(from, found)
	}
	return a.member(c.settings, nil, found)
}

// invite prints a join command for each machine that is missing.
func (a *app) invite(server *client, s admin.Status, missing int) error {
	if missing < 1 || a.JSON {
		return nil
	}
	a.onlyHere(s.Node.PeersAddress)
	a.printf("\n%s needed. On each, run one of these commands, replacing ZONE with its zone (a site, home or rack).\n"+
		"Each token can be used once, within an hour:\n\n", plural(missing, "more machine"))
	for range missing {
		var t admin.JoinToken
		if err := server.call(a.ctx, "POST", "/v1/nodes", nil, &t); err != nil {
			return err
		}
		a.printf("  granary join %s --zone ZONE\n", t.Token)
	}
	a.printf("\nNew nodes connect to %s. For more tokens, run: granary node invite\n", s.Node.PeersAddress)
	return nil
}

// setAdvertise is how a node gets an address that other machines reach.
const setAdvertise = `set advertise = "HOST", with the machine's name or address, under [peers] in the ` +
	"configuration\n(granary.toml in /etc/granary, or in the data directory), and restart the node"

// onlyHere warns before join tokens that name an address of loopback.
func (a *app) onlyHere(address string) {
	if config.IsLoopback(address) {
		a.printf("\nWarning: other machines cannot join, because this node's address is %s. To fix this,\n%s.\n"+
			"Then issue new tokens with granary node invite.\n", address, setAdvertise)
	}
}

type joinCmd struct {
	Token   string `arg:"" optional:"" help:"Join token. If omitted or -: GRANARY_JOIN_TOKEN or standard input."`
	Gateway bool   `help:"Make this node a gateway, which stores no data."`
	settings
}

// Run joins a cluster.
func (c joinCmd) Run(a *app) error {
	word := c.Token
	if word == "" || word == "-" {
		if word = a.getenv("GRANARY_JOIN_TOKEN"); word == "" {
			line, err := a.readWord("join token")
			if err != nil {
				return err
			}
			word = line
		}
	}
	token, err := membership.ParseToken(word)
	if err != nil {
		return usageError{err}
	}
	return a.member(c.settings, &token, func(server *client, o admin.Offer) (s admin.Status, err error) {
		if err = server.call(a.ctx, "GET", "/v1/status", nil, &s); err != nil {
			return s, err
		}
		own, local := s.Node.PeersAddress, config.IsLoopback(token.Addr)
		if s.Cluster == nil && config.IsLoopback(own) && !local {
			return s, fmt.Errorf("other nodes cannot reach this node at its address %s:\n%s.\n"+
				"Then join again; the token was not used", own, setAdvertise)
		}
		o.Gateway = c.Gateway
		err = server.call(a.ctx, "POST", "/v1/join", admin.Join{Token: word, Offer: o}, &s)
		if err != nil && local && s.Cluster == nil {
			err = fmt.Errorf("%w\nThe token points to %s, which is this machine. If another machine issued it, then "+
				"on that machine\n%s", err, token.Addr, setAdvertise)
		}
		if err != nil {
			return s, err
		}
		return a.greet(server, s, "Joined the cluster through %s; it now has %s.\n", token.Addr,
			plural(len(s.Nodes), "node")), nil
	})
}

// member makes this node a member of a cluster: it calls act with the server that runs on the data folder. If
// none runs, it starts one, and keeps it running. token is the join token, nil for a new cluster.
func (a *app) member(s settings, token *membership.Token,
	act func(*client, admin.Offer) (admin.Status, error)) error {
	loaded, err := a.load(s)
	if err != nil {
		return err
	}
	if s.Zone != nil && *s.Zone == "ZONE" {
		return usageError{errors.New("--zone ZONE: replace ZONE with the name of this machine's zone")}
	}
	server := socketClient(loaded.Config.Data.Folder)
	var now admin.Status
	err = server.call(a.ctx, "GET", "/v1/status", nil, &now)
	if err == nil {
		if err := s.onlyOffer(); err != nil {
			return err
		}
		now, err = act(server, offer(loaded.Config))
		if err != nil {
			return err
		}
		if err := a.joined(now); err != nil || a.JSON || now.Console.URL == "" {
			return err
		}
		a.printf("\n")
		return a.signInLink(server, "keys") // not below, where the output may be the log of a service
	}
	if !errors.Is(err, errNoServer) {
		return err
	}
	if loaded.Config.Node.Zone == "" {
		return usageError{errors.New("missing --zone: specify this node's failure domain, such as a site, " +
			"home or rack")}
	}
	if token != nil && loaded.Config.Peers == (config.Peers{}) {
		if s.Advertise = a.advertise(token.Addr); s.Advertise != nil {
			if loaded, err = a.load(s); err != nil {
				return err
			}
		}
	}
	release := a.untilSignal()
	d, err := a.start(loaded, false)
	if err != nil {
		return err
	}
	now, err = act(server, offer(loaded.Config))
	isMember := err == nil
	if isMember {
		err = a.joined(now)
	}
	told := release()
	if told != nil && !isMember {
		err = told
	}
	if err != nil || told != nil {
		return errors.Join(err, d.StopNow())
	}
	if !a.JSON {
		a.printf("This process is the node and runs until it is stopped. To start it again: %s server%s\n",
			a.program(), a.dataFlag())
	}
	return a.serve(d, s)
}

// dataFlag returns the flag by which a later command names the same data folder.
func (a *app) dataFlag() string {
	switch {
	case a.Config != "":
		return " --config " + shellWord(a.Config)
	case a.Data != "":
		return " --data " + shellWord(a.Data)
	}
	return ""
}

// advertise returns the local address of this machine towards a peer, nil if the peer is on this machine.
func (a *app) advertise(peer string) *string {
	if config.IsLoopback(peer) {
		return nil
	}
	c, err := net.Dial("udp", peer) // sends nothing
	if err != nil {
		return nil
	}
	defer c.Close()
	host, _, err := net.SplitHostPort(c.LocalAddr().String())
	if err != nil {
		return nil
	}
	addr := net.JoinHostPort(host, config.PeersPort)
	fmt.Fprintf(a.Err, "other nodes will connect to this node at %s; use --advertise HOST to override\n", addr)
	return &addr
}

// offer returns the zone and the capacity of the configuration.
func offer(c config.Config) admin.Offer {
	return admin.Offer{Zone: c.Node.Zone, Capacity: uint64(c.Node.Capacity)}
}

// onlyOffer refuses flags that cannot change a running server.
func (s settings) onlyOffer() error {
	s.Zone, s.Capacity = nil, nil
	flags, err := s.flags()
	if err != nil {
		return usageError{err}
	}
	var names []string
	for _, f := range flags {
		if f.Flag == "" {
			f.Flag = "--set " + f.Key
		}
		names = append(names, f.Flag)
	}
	if len(names) == 0 {
		return nil
	}
	return usageError{fmt.Errorf("a server is already running in this data directory, and %s cannot change its "+
		"settings: stop it first, or omit the flags", strings.Join(names, ", "))}
}

// keep saves the settings in the data folder, unless a configuration file exists.
func (a *app) keep(loaded *config.Loaded) error {
	text := loaded.Chosen("data.folder")
	if loaded.File != "" || text == "" {
		return nil
	}
	path := filepath.Join(loaded.Config.Data.Folder, config.FileName)
	text = "# Written when the node joined its cluster. For all settings, run: granary config example\n\n" + text
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("save the configuration: %w", err)
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Sync(), f.Close())
}

// greet prints the first lines of a new member: what may fail now, then a greeting. It returns the status
// that it went by.
func (a *app) greet(server *client, s admin.Status, format string, args ...any) admin.Status {
	if s = a.awaitLayout(server, s); !a.JSON {
		a.survival(s.Survival)
		a.printf(format, args...)
	}
	return s
}

// awaitLayout waits a moment for the first layout if the cluster has enough nodes for one, and until the node
// knows what may fail. It returns the last status.
func (a *app) awaitLayout(server *client, s admin.Status) admin.Status {
	for range layoutPolls {
		stores := 0
		for _, n := range s.Nodes {
			if n.Capacity > 0 && !n.Removed {
				stores++
			}
		}
		known := s.Survival == nil || s.Survival.Loss != ""
		if s.Ready && known || s.Cluster == nil || stores < s.Cluster.Replicas {
			break
		}
		select {
		case <-a.ctx.Done():
			return s
		case <-time.After(layoutPoll):
		}
		var now admin.Status
		if server.call(a.ctx, "GET", "/v1/status", nil, &now) != nil {
			break
		}
		s = now
	}
	return s
}

// layoutPolls times layoutPoll is how long join waits for the first layout.
const (
	layoutPolls = 20
	layoutPoll  = 100 * time.Millisecond
)

// joined prints whether the cluster is complete, and if not, what is missing.
func (a *app) joined(s admin.Status) error {
	return a.print(s, func() {
		waits := slices.ContainsFunc(s.Nodes, func(n admin.Node) bool {
			return n.Self && n.Capacity > 0 && n.Partitions == 0
		})
		inUse := s.Stored != nil && s.Stored.Buckets > 0
		a.warnings(admin.SharedNames(s.Nodes))
		a.printf("\n")
		switch {
		case s.Ready && a.fromDev:
			a.printf("S3 is available at %s. The data has one replica until two more nodes have joined.\n",
				s.S3.Endpoint)
			return
		case s.Ready && grows(s):
			a.printf("S3 is available at %s. %s\n", s.S3.Endpoint, growth(s.Cluster))
			return
		case s.Ready && waits:
			a.printf("S3 is available at %s. This node stores no data yet. Next: granary layout plan previews "+
				"its share, and granary layout apply assigns it\n", s.S3.Endpoint)
			return
		case slices.ContainsFunc(s.Nodes, func(n admin.Node) bool { return n.Self && n.Syncing }) && inUse:
			a.printf("This node is syncing its data from the other nodes. Next: granary status shows the progress\n")
			return
		case s.Ready && inUse:
			a.printf("S3 is available at %s\n", s.S3.Endpoint)
			return
		case s.Ready:
			a.printf("The cluster is complete: S3 is available at %s. Next: granary key create NAME\n",
				s.S3.Endpoint)
			return
		}
		a.printf("The cluster starts automatically once enough nodes have joined. Status: %s\n", s.Missing)
	})
}

type envCmd struct{}

// Run prints the environment of S3 clients.
func (envCmd) Run(a *app) error {
	loaded, err := a.load(settings{})
	if err != nil {
		return err
	}
	data := loaded.Config.Data.Folder
	c, err := daemon.LoadDev(data)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("no --dev store in %s: start one with granary server --dev, or select its "+
			"directory with --data", data)
	}
	if err != nil {
		return err
	}
	var s admin.Status
	if err := socketClient(data).call(a.ctx, "GET", "/v1/status", nil, &s); err != nil {
		if errors.Is(err, errNoServer) {
			err = fmt.Errorf("%w in %s: start it with granary server --dev", errNoServer, data)
		}
		return err
	}
	type variable struct{ name, value string }
	vars := []variable{
		{"AWS_ENDPOINT_URL", s.S3.Endpoint}, {"AWS_ACCESS_KEY_ID", c.KeyID},
		{"AWS_SECRET_ACCESS_KEY", c.Secret},
		{"AWS_REGION", s.S3.Region}, {"AWS_DEFAULT_REGION", s.S3.Region},
	}
	if s.K2V != "" {
		vars = append(vars, variable{"K2V_ENDPOINT", s.K2V})
	}
	shown := map[string]string{}
	for _, v := range vars {
		if v.name != "AWS_SECRET_ACCESS_KEY" {
			shown[v.name] = v.value
		}
	}
	return a.print(shown, func() {
		for _, v := range vars {
			a.printf("export %s=%s\n", v.name, shellQuote(v.value))
		}
	})
}

// shellWord returns s as one word of a POSIX shell, quoted only where it must be.
func shellWord(s string) string {
	if s != "" && strings.Trim(s,
		"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./:=+,@") == "" {
		return s
	}
	return shellQuote(s)
}

// shellQuote returns s as one quoted word of a POSIX shell.
func shellQuote(s string) string {
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
