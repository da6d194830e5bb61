package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/layout/plan"
	"granary/prod/config"
	"granary/prod/daemon"
	"granary/prod/internal/durable"
	"granary/prod/internal/refusal"
)

type serverCmd struct {
	Dev bool `help:"Run a single-node development store with a ready-made access key and bucket."`
	configFlags
}

// Run runs a node until it is stopped.
func (c serverCmd) Run(a *app) error {
	a.dev = c.Dev
	loaded, err := a.loadConfig(c.configFlags)
	if err != nil && a.configFile() != "" {
		return refusal.New("config-invalid", err, "Correct the configuration. If "+a.configFile()+" is damaged or "+
			"unreadable, repair it or copy it back from a backup.")
	}
	if err != nil {
		return err
	}
	release := a.trapSignals()
	next := a.newRelauncher(c.configFlags, false)
	next.warnOfOverriddenSettings(loaded)
	d, err := a.startDaemon(loaded, c.Dev, next)
	if err != nil {
		return err
	}
	if release() != nil { // /readyz may already have reported ready, so treat the signal as a normal shutdown
		return d.StopWithShortTimeout()
	}
	if c.Dev {
		a.printDevBanner(d, loaded.Config)
		return d.Run(a.ctx)
	}
	var s statusapi.Status
	if err := admin.GetStatus.Call(a.ctx, newSocketClient(d.DataDir()), statusapi.StatusQuery{}, &s); err != nil {
		return errors.Join(err, d.StopWithShortTimeout())
	}
	a.printf("granary %s is running in %s: S3 at %s\n", s.Version, d.DataDir(), s.S3.Endpoint)
	if !s.Ready {
		a.printf("S3 is not ready yet: %s\n", s.NotReadyReason)
	}
	if err := a.notifySystemd(); err != nil {
		return errors.Join(err, d.StopWithShortTimeout())
	}
	return next.runDaemon(d)
}

// notifySystemd sends READY=1 to systemd if the node runs as a Type=notify service. It is called once CLI
// commands can reach the node.
func (a *app) notifySystemd() error {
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

// errInterrupted is returned when a signal stops a command before its node is serving.
var errInterrupted = errors.New("stopped by a signal before the node was ready; its stored data is intact")

// trapSignals makes SIGINT and SIGTERM cancel a.ctx, so that a node that is still starting shuts down
// cleanly. release restores the context and returns errInterrupted if a signal arrived. Otherwise, later
// signals are queued in a.signals for the running node.
func (a *app) trapSignals() (release func() error) {
	parent, signals := a.ctx, make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	ctx, cancel := context.WithCancel(parent)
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
		a.ctx = parent
		return <-result
	}
}

// startDaemon starts the server. For a --dev store, it first applies development defaults to the log level
// and listen addresses.
func (a *app) startDaemon(loaded *config.Loaded, dev bool, next *relauncher) (*daemon.Daemon, error) {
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
	return daemon.Start(a.ctx, daemon.Options{Config: c, Dev: dev, Version: Version(), Log: a.Err,
		FromDev: a.fromDev, Signals: a.signals, Joined: func() error { return a.saveConfig(loaded) },
		CheckRestart: next.checkRestart})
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
func (a *app) printDevBanner(d *daemon.Daemon, c config.Config) {
	data := ""
	if filepath.Clean(c.Data.Dir) != config.DefaultDir {
		data = " --data " + shellQuoteIfNeeded(c.Data.Dir)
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
`, c.Data.Dir, d.S3URL(), d.DevCredentials().KeyID, c.S3.Region, daemon.DevBucket, d.K2VURL(), d.WebURL(),
		devMailBanner(d), a.programName()+" console"+data, a.programName()+" env"+data)
}

// devMailBanner returns the mail lines of the --dev banner, or "" if mail is disabled.
func devMailBanner(d *daemon.Daemon) string {
	listen := d.MailSettings().Listen
	if len(listen) == 0 {
		return ""
	}
	return fmt.Sprintf("  mail       %s, password %s\n             %s\n", daemon.DevMailAddress,
		d.DevCredentials().MailPassword(), formatMailListeners(listen))
}

type initCmd struct {
	Replicas int  `default:"3" help:"Replicas of each object, on distinct nodes (default: ${default})."`
	Zones    int  `xor:"zones,from" placeholder:"N" help:"Number of zones that the nodes will span."`
	MinZones int  `xor:"zones" placeholder:"N" help:"Minimum zones per object (default: as many as possible)."`
	Gateway  bool `help:"Make this node a gateway, which stores no data."`
	// Code overrides Replicas.
	Code string `placeholder:"K+M" help:"Erasure code, such as 2+1; sets the replicas to K+M."`
	// From is a backup file to restore. If the cluster was already created from that backup, the restore
	// resumes.
	From    string   `xor:"from" placeholder:"FILE" help:"Restore keys, buckets and layout parameters from a backup."`
	Confirm []string `placeholder:"CODE" help:"Confirm the warnings with these codes."`
	configFlags
}

// Run creates a cluster with this machine as its first node, or converts the --dev store in the data
// directory into one. If no server is running there, the command starts the node and runs until it is
// stopped.
func (c initCmd) Run(a *app) error {
	if c.Replicas < 1 {
		return usageError{fmt.Errorf("--replicas %d: must be at least 1; use 3 to survive the loss of a node",
			c.Replicas)}
	}
	coded, err := layout.Params{Replicas: c.Replicas}.WithCode(c.Code)
	if err != nil {
		return usageError{fmt.Errorf("--code: %w", err)}
	}
	loaded, err := a.loadConfig(c.configFlags)
	if err != nil {
		return err
	}
	isDevStore := daemon.IsDevDataDir(loaded.Config.Data.Dir)
	if coded.HasCode() && (isDevStore || c.From != "" ||
		c.Replicas != coded.Replicas && c.Replicas != layout.DefaultParams().Replicas) {
		return usageError{errors.New("--code cannot be combined with --replicas, --from or a --dev store; set the " +
			"code later with granary layout params --code")}
	}
	if c.Replicas = coded.Replicas; isDevStore {
		return c.convertDevStore(a, loaded)
	}
	zones, err := c.chooseMinZones(a, isTerminal(a.In) && isTerminal(a.Out) && !a.JSON)
	if err != nil {
		return err
	}
	params := layoutapi.Params{Replicas: c.Replicas, MinZones: zones, Code: coded.CodeName()}
	var backup *backupapi.Backup
	if c.From != "" {
		if backup, err = a.readBackupFile(c.From); err != nil {
			return err
		}
		params = backup.Layout.Params
		if c.Replicas != params.Replicas && c.Replicas != layout.DefaultParams().Replicas ||
			c.MinZones != params.MinZones && c.MinZones != 0 {
			return usageError{errors.New("--from takes --replicas and --min-zones from the backup; change them " +
				"afterwards with granary layout params")}
		}
		c.Replicas = params.Replicas
		if params.Code != "" { // the risks of the code were accepted in the cluster that was backed up
			c.Confirm = append(c.Confirm, string(plan.NoSpareFragment), string(plan.ZoneLossDestroysData))
		}
	}
	createCluster := func(server *adminClient, o clusterapi.InitialRole) (s statusapi.Status, err error) {
		o.Gateway, o.Confirm = c.Gateway, c.Confirm
		in := clusterapi.InitRequest{Params: params, InitialRole: o}
		if err = admin.InitCluster.Call(a.ctx, server, in, &s); err != nil {
			return s, err
		}
		s = a.awaitLayoutAndPrintMembership(server, s,
			"Created a cluster with %s and this machine as its first node.\n",
			formatCount(c.Replicas, "replica"))
		missing := c.Replicas
		if !c.Gateway {
			missing--
		}
		return s, a.printJoinCommands(server, s, missing)
	}
	if backup != nil {
		createCluster = a.withBackupRestore(backup, createCluster)
	}
	return a.initOrJoinCluster(c.configFlags, nil, createCluster)
}

// printJoinCommands issues a join token and prints a join command for each node that the cluster still needs.
func (a *app) printJoinCommands(server *adminClient, s statusapi.Status, missing int) error {
	if missing < 1 || a.JSON {
		return nil
	}
	a.warnIfLoopback(s.Node.PeersAddress)
	a.printf("\n%s needed. On each, run one of these commands, replacing ZONE with its zone (a site, home or rack).\n"+
		"Each token can be used once, within an hour:\n\n", formatCount(missing, "more machine"))
	for range missing {
		var t clusterapi.JoinToken
		if err := admin.InviteNode.Call(a.ctx, server, nil, &t); err != nil {
			return err
		}
		a.printf("  granary join %s --zone ZONE\n", t.Token)
	}
	a.printf("\nNew nodes connect to %s. For more tokens, run: granary node invite\n", s.Node.PeersAddress)
	return nil
}

// advertiseHint explains how to give a node an address that other machines can reach.
const advertiseHint = `set advertise = "HOST", with the machine's name or address, under [peers] in the ` +
	"configuration\n(granary.toml in /etc/granary, or in the data directory), and restart the node"

// warnIfLoopback warns that other machines cannot use join tokens that contain a loopback address.
func (a *app) warnIfLoopback(address string) {
	if config.IsLoopback(address) {
		a.printf("\nWarning: other machines cannot join, because this node's address is %s. To fix this,\n%s.\n"+
			"Then issue new tokens with granary node invite.\n", address, advertiseHint)
	}
}

type joinCmd struct {
	Token   string   `arg:"" optional:"" help:"Join token. If omitted or -: GRANARY_JOIN_TOKEN or standard input."`
	Gateway bool     `help:"Make this node a gateway, which stores no data."`
	Confirm []string `placeholder:"CODE" help:"Confirm the warnings with these codes."`
	configFlags
}

// Run adds this machine to the cluster that issued the join token. If no server is running in the data
// directory, the command starts the node and runs until it is stopped.
func (c joinCmd) Run(a *app) error {
	word := c.Token
	if word == "" || word == "-" {
		if word = a.getenv("GRANARY_JOIN_TOKEN"); word == "" {
			line, err := a.readTrimmedSecret("join token")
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
	return a.initOrJoinCluster(c.configFlags, &token, func(server *adminClient, o clusterapi.InitialRole) (
		s statusapi.Status, err error) {
		if err = admin.GetStatus.Call(a.ctx, server, statusapi.StatusQuery{}, &s); err != nil {
			return s, err
		}
		own, local := s.Node.PeersAddress, config.IsLoopback(token.Addr)
		if s.Cluster == nil && config.IsLoopback(own) && !local {
			return s, fmt.Errorf("other nodes cannot reach this node at its address %s:\n%s.\n"+
				"Then join again; the token was not used", own, advertiseHint)
		}
		o.Gateway, o.Confirm = c.Gateway, c.Confirm
		err = admin.JoinCluster.Call(a.ctx, server, clusterapi.JoinRequest{Token: word, InitialRole: o}, &s)
		if err != nil && local && s.Cluster == nil {
			err = fmt.Errorf("%w\nThe token points to %s, which is this machine. If another machine issued it, then "+
				"on that machine\n%s", err, token.Addr, advertiseHint)
		}
		if err != nil {
			return s, err
		}
		check := s.PortCheck
		s = a.awaitLayoutAndPrintMembership(server, s, "Joined the cluster through %s; it now has %s.\n", token.Addr,
			formatCount(len(s.Nodes), "node"))
		s.PortCheck = check
		a.printPortCheck(check)
		return s, nil
	})
}

// initOrJoinCluster runs action, which creates or joins a cluster, against the server in the data directory. If no
// server is running, it starts one and runs it until it is stopped. token is the join token, or nil when
// creating a cluster.
func (a *app) initOrJoinCluster(s configFlags, token *membership.JoinToken,
	action func(*adminClient, clusterapi.InitialRole) (statusapi.Status, error)) error {
	loaded, err := a.loadConfig(s)
	if err != nil {
		return err
	}
	if s.Zone != nil && *s.Zone == "ZONE" {
		return usageError{errors.New("--zone ZONE: replace ZONE with the name of this machine's zone")}
	}
	server := newSocketClient(loaded.Config.Data.Dir)
	var status statusapi.Status
	err = admin.GetStatus.Call(a.ctx, server, statusapi.StatusQuery{}, &status)
	if err == nil {
		if err := s.checkNoServerFlags(); err != nil {
			return err
		}
		status, err = action(server, roleOfferFromConfig(loaded.Config))
		if err != nil {
			return err
		}
		if err := a.printNextStep(status); err != nil || a.JSON || status.Console.URL == "" {
			return err
		}
		a.printf("\n")
		return a.printSignInLink(server, firstSessionScope)
	}
	if !errors.Is(err, errNoServer) {
		return err
	}
	if loaded.Config.Node.Zone == "" {
		return usageError{errors.New("missing --zone: specify this node's failure domain, such as a site, " +
			"home or rack")}
	}
	if token != nil && loaded.Config.Peers == (config.Peers{}) {
		if s.Advertise = a.detectAdvertiseAddr(token.Addr); s.Advertise != nil {
			if loaded, err = a.loadConfig(s); err != nil {
				return err
			}
		}
	}
	release := a.trapSignals()
	next := a.newRelauncher(s, true)
	d, err := a.startDaemon(loaded, false, next)
	if err != nil {
		return err
	}
	status, err = action(server, roleOfferFromConfig(loaded.Config))
	isMember := err == nil
	if isMember {
		err = a.printNextStep(status)
	}
	if err == nil && !a.JSON && status.Console.URL != "" {
		err = a.printConsoleOfOwnNode(server, status.Console.URL)
	}
	interrupted := release()
	if interrupted != nil && !isMember {
		err = interrupted
	}
	if err != nil || interrupted != nil {
		return errors.Join(err, d.StopWithShortTimeout())
	}
	if !a.JSON {
		a.printf("This process is the node and runs until it is stopped. To start it again: %s server%s\n",
			a.programName(), a.formatDataDirFlag())
	}
	return next.runDaemon(d)
}

// formatDataDirFlag returns the --config or --data flag with which a later command selects the same data directory.
func (a *app) formatDataDirFlag() string {
	switch {
	case a.Config != "":
		return " --config " + shellQuoteIfNeeded(a.Config)
	case a.Data != "":
		return " --data " + shellQuoteIfNeeded(a.Data)
	}
	return ""
}

// detectAdvertiseAddr returns this machine's address on the route to peer, with the default peer port. It
// returns nil if peer is a loopback address or the route cannot be determined.
func (a *app) detectAdvertiseAddr(peer string) *string {
	if config.IsLoopback(peer) {
		return nil
	}
	c, err := net.Dial("udp", peer) // selects a route without sending a packet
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

// roleOfferFromConfig returns the zone and capacity with which this node joins a cluster.
func roleOfferFromConfig(c config.Config) clusterapi.InitialRole {
	return clusterapi.InitialRole{Zone: c.Node.Zone, Capacity: uint64(c.Node.Capacity)}
}

// checkNoServerFlags rejects configuration flags that cannot take effect on an already running server, which
// is all except --zone and --capacity.
func (s configFlags) checkNoServerFlags() error {
	s.Zone, s.Capacity = nil, nil
	flags, err := s.overrides()
	if err != nil {
		return usageError{err}
	}
	var names []string
	for _, f := range flags {
		f.Flag = cmp.Or(f.Flag, "--set "+f.Key)
		names = append(names, f.Flag)
	}
	if len(names) == 0 {
		return nil
	}
	return usageError{fmt.Errorf("a server is already running in this data directory, and %s cannot change its "+
		"settings: stop it first, or omit the flags", strings.Join(names, ", "))}
}

// saveConfig writes the non-default settings to the data directory, unless a configuration file already
// exists.
func (a *app) saveConfig(loaded *config.Loaded) error {
	text := loaded.OverridesTOML("data.dir")
	if loaded.File != "" || text == "" {
		return nil
	}
	path := filepath.Join(loaded.Config.Data.Dir, config.FileName)
	text = "# Written when the node joined its cluster. For all settings, run: granary config example\n\n" + text
	if _, err := os.Lstat(path); err == nil {
		return nil
	}
	if err := durable.WriteFile(path, []byte(text), func(string) error { return nil }); err != nil {
		return fmt.Errorf("save the configuration: %w", err)
	}
	// If only data.dir names the directory, the next process does not find the file and still needs the flags.
	found, _ := filepath.Abs(a.configFile())
	saved, _ := filepath.Abs(path)
	a.configSaved.Store(found == saved)
	return nil
}

// awaitLayoutAndPrintMembership waits briefly for the cluster's first layout. Unless --json is set, it then
// prints which failures the cluster survives, followed by the formatted message. It returns the latest
// status.
func (a *app) awaitLayoutAndPrintMembership(server *adminClient, s statusapi.Status, format string,
	args ...any) statusapi.Status {
	if s = a.awaitLayout(server, s); !a.JSON {
		a.printFaultTolerance(s.FaultTolerance)
		a.printf(format, args...)
	}
	return s
}

// awaitLayout polls briefly until the node is ready and has computed the cluster's fault tolerance. It
// returns at once if there are too few storage nodes for a layout. The result is the latest status.
func (a *app) awaitLayout(server *adminClient, s statusapi.Status) statusapi.Status {
	for range maxLayoutPolls {
		storageNodes := 0
		for _, n := range s.Nodes {
			if *cmp.Or(n.StagedCapacity, &n.Capacity) > 0 && !n.Removed {
				storageNodes++
			}
		}
		known := s.FaultTolerance == nil || s.FaultTolerance.Survives != ""
		if s.Ready && known || s.Cluster == nil || storageNodes < s.Cluster.Replicas {
			break
		}
		select {
		case <-a.ctx.Done():
			return s
		case <-time.After(layoutPollInterval):
		}
		var now statusapi.Status
		if admin.GetStatus.Call(a.ctx, server, statusapi.StatusQuery{}, &now) != nil {
			break
		}
		s = now
	}
	return s
}

// init and join wait at most maxLayoutPolls × layoutPollInterval for the first layout.
const (
	maxLayoutPolls     = 20
	layoutPollInterval = 100 * time.Millisecond
)

// printNextStep prints the state of the cluster after init or join, and the operator's next step.
func (a *app) printNextStep(s statusapi.Status) error {
	return a.printResult(s, func() {
		unassigned := slices.ContainsFunc(s.Nodes, func(n statusapi.Node) bool {
			return n.Self && *cmp.Or(n.StagedCapacity, &n.Capacity) > 0 && n.Partitions == 0
		})
		inUse := s.Stored != nil && s.Stored.Buckets > 0
		a.printWarnings(statusapi.DuplicateNameWarnings(s.Nodes))
		a.printf("\n")
		switch {
		case s.Ready && a.fromDev:
			a.printf("S3 is available at %s. The data has one replica until two more nodes have joined.\n",
				s.S3.Endpoint)
			return
		case s.Ready && isGrowingFromSingleNode(s):
			a.printf("S3 is available at %s. %s\n", s.S3.Endpoint, growthAdvice(s.Cluster))
			return
		case s.Ready && unassigned:
			a.printf("S3 is available at %s. This node stores no data yet. Next: granary layout plan previews "+
				"its share, and granary layout apply assigns it\n", s.S3.Endpoint)
			return
		case slices.ContainsFunc(s.Nodes, func(n statusapi.Node) bool { return n.Self && n.Syncing }) && inUse:
			a.printf("This node is syncing its data from the other nodes. Next: granary status shows the progress\n")
			return
		case s.Ready && inUse:
			a.printf("S3 is available at %s\n", s.S3.Endpoint)
			return
		case s.Ready:
			a.printf("The cluster is complete: S3 is available at %s. Next: granary key create NAME\n", s.S3.Endpoint)
			return
		}
		a.printf("The cluster starts automatically once enough nodes have joined. Status: %s\n", s.NotReadyReason)
	})
}

// shellQuoteIfNeeded returns s as a single POSIX shell word, quoting it only if necessary.
func shellQuoteIfNeeded(s string) string {
	if s != "" && strings.Trim(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./:=+,@") == "" {
		return s
	}
	return shellQuote(s)
}

// shellQuote returns s as a single-quoted POSIX shell word.
func shellQuote(s string) string {
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
