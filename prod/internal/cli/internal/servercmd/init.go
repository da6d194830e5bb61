package servercmd

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"granary/core/api/admin"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/layout/plan"
	"granary/core/service/diagnosis"
	"granary/core/service/warning"
	"granary/prod/internal/cli/internal/accesscmd"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/backupcmd"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/cli/internal/localnode"
	"granary/prod/internal/cli/internal/statuscmd"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/datadir"
	"granary/prod/internal/system/durable"
)

// convertDevStore turns a --dev store into the first node of a cluster, keeping its data.
func (i Init) convertDevStore(a *app.App, loaded *config.Loaded) error {
	if (i.Replicas != 1 && i.Replicas != 3) || i.MinZones != 0 || i.Zones != 0 || i.Gateway || i.From != "" {
		return app.UsageError(errors.New("the data directory holds a --dev store, which keeps its data and grows to " +
			"three replicas: omit --replicas, --zones, --min-zones, --gateway and --from, or choose another " +
			"directory with --data"))
	}

	node, err := localnode.Load(a, i.ConfigFlags)
	if err != nil {
		return err
	}

	a.FromDev = true
	return enterCluster(a, i.ConfigFlags, nil, func(server *app.Client, o clusterapi.InitialRole) (
		s statusapi.Status, err error) {
		if err := admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{}, &s); err != nil {
			return s, err
		}
		// The store may be running as another user, and this process writes to its directory.
		if err := node.BecomeUser(); err != nil {
			return s, err
		}
		role := layoutapi.AssignRoleRequest{Node: s.Node.ID, Zone: o.Zone, Capacity: o.Capacity}
		if err := admin.StageRole.Call(a.Ctx, server, role, nil); err != nil {
			return s, err
		}

		apply := layoutapi.ApplyRequest{Confirmation: layoutapi.Confirmation{Confirm: i.Confirm}}
		if err := admin.ApplyLayout.Call(a.Ctx, server, apply, nil); err != nil {
			return s, errors.Join(err, admin.StageRevert.Call(a.Ctx, server, layoutapi.RevertRequest{}, nil))
		}

		_, err = saveConfig(a, loaded)
		err = errors.Join(err, datadir.ConvertDevDataDir(loaded.Config.Data.Dir),
			admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{}, &s))
		if err != nil {
			return s, err
		}

		s = awaitLayoutAndPrintMembership(a, server, s,
			"The --dev store is now the first node of a cluster. Its data and access key are kept.\n")
		return s, printJoinCommands(a, server, s, i.Replicas-1)
	}, nil)
}

// Init is the command granary init.
type Init struct {
	Replicas int  `default:"3" help:"Replicas of each object, on distinct nodes (default: ${default})."`
	Zones    int  `xor:"zones" placeholder:"N" help:"Number of zones that the nodes will span."`
	MinZones int  `xor:"zones" placeholder:"N" help:"Minimum zones per object (default: as many as possible)."`
	Gateway  bool `help:"Make this node a gateway, which stores no data."`
	// Code overrides Replicas.
	Code string `placeholder:"K+M" help:"Erasure code, such as 2+1; sets the replicas to K+M."`
	// From is a backup, or a file with only the configuration. An unfinished restore of the same run resumes.
	From    string   `placeholder:"DEST" help:"Restore a backup, by default with its number of replicas."`
	Confirm []string `placeholder:"CODE" help:"Confirm the warnings with these codes."`
	backupcmd.RecoveryFlags
	app.ConfigFlags
}

// foregroundHelp is the detailed help of init and join.
const foregroundHelp = "Unless the node is running already, as the package's service is, this command becomes the " +
	"node, and runs until it is stopped. From then on, start the node with granary server."

// Help implements kong.HelpProvider.
func (Init) Help() string {
	return foregroundHelp + "\n\nWebsites, K2V and mail need listeners, such as --set " +
		"web.listen=127.0.0.1:3902, --set k2v.listen=127.0.0.1:3904, --set mail.imap_listen=127.0.0.1:1143 or, " +
		"to receive mail, --set mail.lmtp_listen=127.0.0.1:2424. See granary config example."
}

// Run creates a cluster with this machine as its first node, or converts the --dev store in the data
// directory into one. If no server is running there, the command starts the node and runs until it is
// stopped.
func (i Init) Run(a *app.App, line *kong.Context) error {
	if i.From == "" && i.RecoveryFlags != (backupcmd.RecoveryFlags{}) {
		return app.UsageError(errors.New("--at, --key, --backup-region and --yes need --from"))
	}
	if i.Replicas < 1 {
		return app.UsageError(fmt.Errorf("--replicas %d: must be at least 1; use 3 to survive the loss of a node",
			i.Replicas))
	}
	coded, err := layout.Params{Replicas: i.Replicas}.WithCode(i.Code)
	if err != nil {
		return app.UsageError(fmt.Errorf("--code: %w", err))
	}

	loaded, err := a.LoadConfig(i.ConfigFlags)
	if err != nil {
		return err
	}
	isDevStore := datadir.IsDevDataDir(loaded.Config.Data.Dir)
	if coded.HasCode() && (isDevStore || i.From != "" ||
		(i.Replicas != coded.Replicas && i.Replicas != layout.DefaultParams().Replicas)) {
		return app.UsageError(
			errors.New("--code cannot be combined with --replicas, --from or a --dev store; set the " +
				"code later with granary layout params --code"))
	}
	i.Replicas = coded.Replicas
	if i.From != "" && !isDevStore {
		isReplicas := func(p *kong.Path) bool { return p.Flag != nil && p.Flag.Name == "replicas" }
		return i.restoreCluster(a, loaded, slices.ContainsFunc(line.Path, isReplicas))
	}
	if err := checkEntry(a, loaded, entryPlan{needsOthers: i.Replicas > 1 || i.Gateway}); err != nil {
		return err
	}
	if isDevStore {
		return i.convertDevStore(a, loaded)
	}

	if err := i.checkMinZones(i.Replicas); err != nil {
		return err
	}
	zones, err := i.chooseMinZones(a, app.IsTerminal(a.In) && app.IsTerminal(a.Out) && !a.JSON)
	if err != nil {
		return err
	}
	params := layoutapi.Params{Replicas: i.Replicas, MinZones: zones, Code: coded.CodeName()}
	return enterCluster(a, i.ConfigFlags, nil, func(server *app.Client, o clusterapi.InitialRole) (
		statusapi.Status, error) {
		return i.createCluster(a, server, clusterapi.InitRequest{Params: params, InitialRole: o})
	}, nil)
}

// createCluster makes a node the first of a new cluster, and prints the join commands for the others.
func (i Init) createCluster(a *app.App, server *app.Client, in clusterapi.InitRequest) (s statusapi.Status, err error) {
	in.Gateway, in.Confirm = i.Gateway, i.Confirm
	if err = admin.InitCluster.Call(a.Ctx, server, in, &s); err != nil {
		return s, err
	}
	s = awaitLayoutAndPrintMembership(a, server, s, "Created a cluster with %s and this machine as its first node.\n",
		display.Count(in.Params.Replicas, "replica"))
	missing := in.Params.Replicas
	if !i.Gateway {
		missing--
	}
	return s, printJoinCommands(a, server, s, missing)
}

// printJoinCommands issues a join token and prints a join command for each node that the cluster still needs.
func printJoinCommands(a *app.App, server *app.Client, s statusapi.Status, missing int) error {
	if missing < 1 || a.JSON {
		return nil
	}
	WarnIfLoopback(a, s.Node.PeersAddress)
	a.Printf("\n%s needed. On each, run one of these commands, replacing ZONE with its zone (a site, home or rack).\n"+
		"Each token can be used once, within an hour:\n\n", display.Count(missing, "more machine"))
	for range missing {
		var t clusterapi.JoinToken
		if err := admin.InviteNode.Call(a.Ctx, server, clusterapi.InviteNodeRequest{}, &t); err != nil {
			return err
		}
		a.Printf("  granary join %s --zone ZONE\n", t.Token)
	}
	a.Printf("\nNew nodes connect to %s. For more tokens, run: granary node invite\n", s.Node.PeersAddress)
	return nil
}

// advertiseHint explains how to give a node an address that other machines can reach.
const advertiseHint = `set advertise = "HOST", with the machine's name or address, under [peers] in the ` +
	"configuration\n(granary.toml in /etc/granary, or in the data directory), and restart the node"

// WarnIfLoopback warns that other machines cannot use join tokens that contain a loopback address.
func WarnIfLoopback(a *app.App, address string) {
	if config.IsLoopback(address) {
		a.Printf("\nWarning: other machines cannot join, because this node's address is %s. To fix this,\n%s.\n"+
			"Then issue new tokens with granary node invite.\n", address, advertiseHint)
	}
}

// entryPlan describes what an init or a join is about to do.
type entryPlan struct {
	needsOthers bool // the new cluster cannot start until other machines have connected to this one
	isRestore   bool // it resumes an unfinished restore; Recovery.CheckNode decides that for a running node
}

// checkEntry refuses a repeated command, and a new cluster that no other machine could join. It starts no node, which
// would create files, or announce the name and the address in this command's flags to its cluster.
func checkEntry(a *app.App, loaded *config.Loaded, p entryPlan) error {
	var s statusapi.Status
	dir := loaded.Config.Data.Dir
	err := admin.GetStatus.Call(a.Ctx, app.NewSocketClient(dir), statusapi.StatusQuery{Brief: true}, &s)
	isRunning := err == nil
	if !isRunning && !errors.Is(err, app.ErrNoServer) {
		return err
	}

	if err := refuseRemovedNode(s); err != nil {
		return err
	}
	isDevStore := datadir.IsDevDataDir(dir) // it is yet to enter a real cluster
	hasAddress := !s.Node.PeersAddressIsDefault
	if !isRunning {
		hasAddress = loaded.Peers.HasAddress()
		if store := datadir.FindMember(a.Ctx, a.DataDirOptions(loaded.Config)); store != nil && !isDevStore {
			return checkStoppedMember(a, loaded, store.StoreMembership, p)
		}
	}

	isMember := s.Cluster != nil && !isDevStore
	switch {
	case isMember && !p.isRestore:
		return errAlreadyMember(a, true, nothingChanged)
	case !isMember && p.needsOthers && !hasAddress:
		return app.UsageError(fmt.Errorf("this cluster needs further machines, but none could reach this node at its "+
			"default address 127.0.0.1; nothing was changed.\nTo correct that, %s.\nFor a store on this machine "+
			"alone, give --replicas 1", display.Choose(isRunning, advertiseHint, "add --advertise HOST")))
	}
	return nil
}

// checkStoppedMember refuses an init or a join on a stopped member, unless it resumes a restore.
func checkStoppedMember(a *app.App, loaded *config.Loaded, m membership.StoreMembership, p entryPlan) error {
	if p.isRestore && m.IsRestoring {
		return nil
	}

	// The first attempt may have ended before it saved its settings. A missing file alone does not show that, since the
	// node may have its settings from elsewhere. The command must also have those that the node needs.
	hasNeededSettings := loaded.Node.Zone != "" && (loaded.Peers.HasAddress() || !m.HasPeers)
	if !hasNeededSettings {
		return errAlreadyMember(a, false, nothingChanged)
	}
	path, err := saveConfig(a, loaded)
	if err != nil {
		return err
	}
	return errAlreadyMember(a, false, display.Choose(path == "", nothingChanged,
		"it had no configuration file, so the settings of this command were saved in "+path))
}

const nothingChanged = "nothing was changed"

// refuseRemovedNode returns an error with a remedy if s is the status of a node that was removed from its cluster.
func refuseRemovedNode(s statusapi.Status) error {
	if !slices.ContainsFunc(s.Nodes, func(n diagnosis.Node) bool { return n.Self && n.Removed }) {
		return nil
	}
	e := route.ToError(membership.ErrInCluster)
	e.Message = "this node was removed from its cluster permanently; " + nothingChanged
	e.Hint = "To reuse the machine, stop the node, and repeat this command with an empty data directory and empty " +
		"block disks."
	return e
}

// errAlreadyMember says what the command has done, and how to go on with a node that has its cluster.
func errAlreadyMember(a *app.App, isRunning bool, outcome string) error {
	e := route.ToError(fmt.Errorf("%w; %s", membership.ErrInCluster, outcome))
	e.Hint = fmt.Sprintf("%s its service or, without the package, run:\n  %s server%s\n%s", display.Choose(isRunning,
		"It is running. After a stop, start", "Start"), a.ProgramName(), a.FormatDataDirFlag(), e.Hint)
	return e
}

// entryAction makes the node behind a client a member of a cluster, and returns its status.
type entryAction func(*app.Client, clusterapi.InitialRole) (statusapi.Status, error)

// enterCluster runs action, which creates or joins a cluster, against the server in the data directory. If no server is
// running, it starts one and runs it until it is stopped. token is the join token, or nil when creating a cluster.
//
// followUp, unless nil, takes the place of the advice on the next step, and may last for hours. If this process is the
// node, it therefore runs beside it, and its failure stops nothing.
func enterCluster(a *app.App, s app.ConfigFlags, token *membership.JoinToken, action entryAction,
	followUp func(*app.Client, statusapi.Status) error) error {
	loaded, err := a.LoadConfig(s)
	if err != nil {
		return err
	}
	if s.Zone != nil && *s.Zone == "ZONE" {
		return app.UsageError(errors.New("--zone ZONE: replace ZONE with the name of this machine's zone"))
	}
	if token != nil && datadir.IsDevDataDir(loaded.Config.Data.Dir) {
		return clusterapi.ErrDevStoreCannotJoin()
	}
	warnIfUnreachableInContainer(a, loaded.Config)

	server := app.NewSocketClient(loaded.Config.Data.Dir)
	var status statusapi.Status
	err = admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{}, &status)
	if err == nil {
		if err := s.CheckNoServerFlags(); err != nil {
			return err
		}
		status, err = action(server, roleOfferFromConfig(loaded.Config))
		if err != nil {
			return err
		}
		if followUp != nil {
			return followUp(server, status)
		}
		if err := printNextStep(a, status); err != nil || a.JSON || status.Console.URL == "" {
			return err
		}
		a.Printf("\n")
		return accesscmd.PrintSignInLink(a, server, accesscmd.FirstSessionScope)
	}

	if !errors.Is(err, app.ErrNoServer) {
		return err
	}
	if loaded.Config.Node.Zone == "" {
		return app.UsageError(errors.New("missing --zone: specify this node's failure domain, such as a site, " +
			"home or rack"))
	}
	if token != nil && !loaded.Config.Peers.HasAddress() {
		s.Advertise = chooseAdvertiseAddr(a, *token)
		if s.Advertise != nil {
			if loaded, err = a.LoadConfig(s); err != nil {
				return err
			}
		}
	}

	// No server is running, so this process becomes the node. The operator's command decides on its cluster.
	loaded.Init = config.Init{}
	release := a.TrapSignals()
	next := newRelauncher(a, s, true)
	d, err := startDaemon(a, loaded, false, next)
	if err != nil {
		return err
	}
	status, err = action(server, roleOfferFromConfig(loaded.Config))
	if refused, ok := errors.AsType[*route.Error](err); ok && refused.Code == "already_in_cluster" {
		err = errAlreadyMember(a, false, nothingChanged)
	}
	isMember := err == nil
	if isMember && followUp == nil {
		err = printNextStep(a, status)
	}
	if err == nil && !a.JSON && status.Console.URL != "" {
		err = accesscmd.PrintConsoleOfOwnNode(a, server, status.Console.URL)
	}

	interrupted := release()
	if interrupted != nil && !isMember {
		err = interrupted
	}
	if err != nil || interrupted != nil {
		return errors.Join(err, d.StopWithShortTimeout())
	}
	a.PrintfUnlessJSON("This process is the node and runs until it is stopped. To start it again: %s server%s\n",
		a.ProgramName(), a.FormatDataDirFlag())
	if followUp != nil {
		go func() {
			if err := followUp(server, status); err != nil {
				a.PrintError(err)
			}
		}()
	}
	return next.runDaemon(d)
}

// chooseAdvertiseAddr returns the address of a joining node that has none configured: the one in the token, or else
// this machine's on the route to the inviter. It returns nil if the inviter is at a loopback address or has no route.
func chooseAdvertiseAddr(a *app.App, token membership.JoinToken) *string {
	if token.JoinerAddr != "" {
		return &token.JoinerAddr
	}
	if config.IsLoopback(token.Addr) {
		return nil
	}
	c, err := net.Dial("udp", token.Addr) // selects a route without sending a packet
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

// saveConfig writes the non-default settings to the data directory, unless a configuration file already
// exists. It returns the path of the new file, or "" if it has written none.
func saveConfig(a *app.App, loaded *config.Loaded) (string, error) {
	omit := []string{"data.dir"}
	// A container gets its variables at every start, and has no editor. A saved copy would keep a setting such as
	// admin.allow_http in force after its variable has been removed.
	if a.Getenv(config.ImageVariable) != "" {
		for _, v := range loaded.Values() {
			if strings.HasPrefix(v.Origin, "GRANARY_") {
				omit = append(omit, v.Key)
			}
		}
	}

	text := loaded.OverridesTOML(omit...)
	if loaded.File != "" || text == "" {
		return "", nil
	}
	path := filepath.Join(loaded.Config.Data.Dir, config.FileName)
	text = "# Written when the node joined its cluster. For all settings, run: granary config example\n\n" + text
	if _, err := os.Lstat(path); err == nil {
		return "", nil
	}
	if err := durable.WriteFile(path, []byte(text), func(string) error { return nil }); err != nil {
		return "", fmt.Errorf("save the configuration: %w", err)
	}
	// If only data.dir names the directory, the next process does not find the file and still needs the flags.
	found, _ := filepath.Abs(a.ConfigFile())
	saved, _ := filepath.Abs(path)
	a.ConfigSaved.Store(found == saved)
	return path, nil
}

// awaitLayoutAndPrintMembership waits briefly for the cluster's first layout. Unless --json is set, it then
// prints which failures a cluster of several nodes survives, followed by the formatted message. It returns the
// latest status.
func awaitLayoutAndPrintMembership(a *app.App, server *app.Client, s statusapi.Status, format string,
	args ...any) statusapi.Status {
	s = awaitLayout(a, server, s)
	if !a.JSON {
		if !statuscmd.IsSingleNode(s) {
			statuscmd.PrintFaultTolerance(a, faultToleranceAfterJoin(s))
		}
		a.Printf(format, args...)
	}
	return s
}

// faultToleranceAfterJoin returns the fault tolerance of a cluster that this node has just entered. A node that has
// been running for a while counts the members to which it has no connection as offline, although they are new to it.
func faultToleranceAfterJoin(s statusapi.Status) *diagnosis.FaultTolerance {
	var names []string
	for _, n := range s.Nodes {
		if n.Partitions > 0 && !n.Connected && !n.Lost && !n.Removed {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 {
		return s.FaultTolerance
	}
	return &diagnosis.FaultTolerance{Text: "not known yet; still connecting to " + strings.Join(names, ", ")}
}

// awaitLayout polls briefly until the node is ready and has computed the cluster's fault tolerance. It
// returns at once if there are too few storage nodes for a layout. The result is the latest status.
func awaitLayout(a *app.App, server *app.Client, s statusapi.Status) statusapi.Status {
	for range maxLayoutPolls {
		tolerance := faultToleranceAfterJoin(s)
		known := tolerance == nil || tolerance.Survives != ""

		// The status is not one snapshot. A node that became ready while it was collected still lacks its partitions.
		hasLayout := slices.ContainsFunc(s.Nodes, func(n diagnosis.Node) bool { return n.Partitions > 0 })
		if (s.Ready && known && hasLayout) || s.Cluster == nil || countStorageNodes(s.Nodes, "") < s.Cluster.Replicas {
			break
		}

		select {
		case <-a.Ctx.Done():
			return s
		case <-time.After(layoutPollInterval):
		}

		var now statusapi.Status
		if admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{}, &now) != nil {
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
func printNextStep(a *app.App, s statusapi.Status) error {
	return a.PrintResult(s, func() {
		unassigned := slices.ContainsFunc(s.Nodes, func(n diagnosis.Node) bool {
			return n.Self && capacityAfterStaging(n) > 0 && n.Partitions == 0
		})
		endpoint := app.PublicS3URL(s)
		inUse := s.Stored != nil && s.Stored.Buckets > 0
		if old, found := findPredecessor(s.Nodes); found && unassigned {
			id := display.ShortID(old.ID)
			a.Printf("\nThis node stores no data yet, and node %s (%s) in the zone %s is offline. If this machine "+
				"replaces it, run:\n  granary join --replace %s%s\nOtherwise granary layout plan previews this node's "+
				"share, and granary layout apply assigns it.\n", old.Name, id, old.Zone, id, a.FormatDataDirFlag())
			return
		}
		statuscmd.PrintWarnings(a, diagnosis.DuplicateNameWarnings(s.Nodes))
		a.Printf("\n")
		switch {
		case s.Ready && a.FromDev:
			a.Printf("S3 is available at %s. The data has one replica until two more nodes have joined.\n",
				endpoint)
		case s.Ready && isGrowingFromSingleNode(s):
			a.Printf("S3 is available at %s. %s\n", endpoint, growthAdvice(s.Cluster))
		case s.Ready && s.Warnings.HasKind(warning.ReplicasRestorable):
			a.Printf("S3 is available at %s. With this node, the data can have more replicas again. Next: granary "+
				"layout plan previews that, and granary layout apply copies them\n", endpoint)
		case s.Ready && unassigned:
			a.Printf("S3 is available at %s. This node stores no data yet. Next: granary layout plan previews "+
				"its share, and granary layout apply assigns it\n", endpoint)
		case slices.ContainsFunc(s.Nodes, func(n diagnosis.Node) bool { return n.Self && n.Syncing }) && inUse:
			a.Printf("This node is syncing its data from the other nodes. Next: granary status shows the progress\n")
		case s.Ready && inUse:
			a.Printf("S3 is available at %s\n", endpoint)
		case s.Ready:
			a.Printf("The cluster is complete: S3 is available at %s. Next: granary key create NAME\n", endpoint)
		case unassigned && slices.ContainsFunc(s.Nodes, func(n diagnosis.Node) bool { return n.Partitions > 0 }):
			a.Printf("This node serves no requests yet: %s. Next: granary status\n", s.NotReadyReason)
		default:
			a.Printf("The cluster starts automatically once enough nodes have joined. Status: %s\n", s.NotReadyReason)
		}
	})
}

// checkMinZones asks for a confirmation if --min-zones lets one zone hold so many replicas that the others are no
// majority. The first layout is applied automatically, so no plan would show the operator that risk.
func (i Init) checkMinZones(replicas int) error {
	if i.MinZones < 0 || i.MinZones > replicas {
		return app.UsageError(fmt.Errorf("--min-zones %d: must be between 0 and the number of replicas, %d",
			i.MinZones, replicas))
	}
	isFullySpread := i.MinZones == 0 || i.MinZones == replicas
	inOneZone := replicas - i.MinZones + 1
	if isFullySpread || 2*inOneZone < replicas || slices.Contains(i.Confirm, string(plan.FaultToleranceReduced)) {
		return nil
	}
	return app.UsageError(fmt.Errorf("--min-zones %d lets every layout put %d of an object's %d replicas into one "+
		"zone, so the cluster may not survive the loss of a zone, however many it has. Omit the flag to use as many "+
		"zones as possible, or add --confirm %s", i.MinZones, inOneZone, replicas, plan.FaultToleranceReduced))
}

// chooseMinZones returns the minimum number of zones that a new cluster waits for. In an interactive session
// it prompts for the number of zones unless a flag provides it.
func (i Init) chooseMinZones(a *app.App, interactive bool) (int, error) {
	zones := i.Zones
	if zones == 0 && i.MinZones == 0 && i.Replicas > 1 && interactive {
		fmt.Fprintf(a.Err, "How many zones (sites, homes or racks) will the nodes span? [%d] ", i.Replicas)
		line, err := bufio.NewReader(a.In).ReadString('\n')
		zones, line = i.Replicas, strings.TrimSpace(line)
		if line != "" {
			zones, err = strconv.Atoi(line)
		}
		if err != nil || zones < 1 {
			return 0, app.UsageError(fmt.Errorf("invalid number of zones %q: must be at least 1", line))
		}
	}

	switch {
	case zones < 0:
		return 0, app.UsageError(fmt.Errorf("--zones %d: must be at least 1", zones))
	case zones >= i.Replicas:
		i.MinZones = i.Replicas
	case zones == 1 || zones == 2:
		fmt.Fprintf(a.Err, "With %s, a zone outage can make the cluster unavailable; surviving one requires three "+
			"zones. You can add zones later.\n", display.Count(zones, "zone"))
	}
	return layout.FitMinZones(i.MinZones, i.Replicas), nil // 0 also spreads replicas over zones that are added later
}
