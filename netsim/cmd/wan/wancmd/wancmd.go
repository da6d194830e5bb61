//go:build linux

// Package wancmd implements the command wan, so that other programs can contain it.
//
// This package is not public API, and may change at any time.
package wancmd

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"granary/netsim"
	"granary/netsim/wan"
	"granary/prod/textfile"
)

const usage = `usage: wan up TOPOLOGY [-name NAME] [-queue 100ms] [-seed 1] [-congestion cubic] [-wait]
       wan nodes | exec NODE -- PROGRAM … | cut A B | heal A B | set FROM TO delay=… | stats [-reset] | down
       wan nat-timeout ZONE DURATION | renumber ZONE
TOPOLOGY is a file or one of: `

// Main runs the command line of this process, and exits if that fails.
func Main() {
	err := errors.New(usage + strings.Join(netsim.PresetNames(), " "))
	if len(os.Args) > 1 {
		err = run(os.Args[1], os.Args[2:])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "wan:", err)
		os.Exit(1)
	}
}

// subcommandArgs holds the parsed arguments and flags of a wan subcommand.
type subcommandArgs struct {
	args       []string // positional arguments
	name       string
	queue      time.Duration
	seed       uint64
	congestion string
	// sysctl holds the key=value arguments of -sysctl.
	sysctl []string
	wait   bool
	reset  bool
}

func run(verb string, args []string) error {
	var c subcommandArgs
	flags := flag.NewFlagSet("wan "+verb, flag.ExitOnError)
	flags.StringVar(&c.name, "name", os.Getenv("WAN_NAME"),
		"`name` of the network (default: WAN_NAME, the topology's name, or the only running network)")
	switch verb {
	case "up":
		flags.DurationVar(&c.queue, "queue", 100*time.Millisecond,
			"maximum queueing delay; packets that would wait longer are dropped")
		flags.Uint64Var(&c.seed, "seed", 1, "`seed` of jitter and losses")
		flags.StringVar(&c.congestion, "congestion", "",
			"TCP congestion control `algorithm` of the nodes, such as cubic (default: the host's)")
		flags.Func("sysctl", "kernel `setting=value` for every namespace (repeatable)",
			func(s string) error {
				c.sysctl = append(c.sysctl, s)
				return nil
			})
		flags.BoolVar(&c.wait, "wait", false, "stay in the foreground")
	case "stats":
		flags.BoolVar(&c.reset, "reset", false, "reset the counters")
	}
	// Flags may appear before or after positional arguments, up to "--".
	for len(args) > 0 {
		flags.Parse(args)
		if args = flags.Args(); len(args) == 0 {
			break
		}
		if verb == "exec" {
			c.args = args
			break
		}
		c.args, args = append(c.args, args[0]), args[1:]
	}
	if verb == "up" {
		return c.startNetwork()
	}
	return c.runClientCommand(verb)
}

// startNetwork implements wan up. It runs the network in a separate process unless -wait is given.
func (a *subcommandArgs) startNetwork() error {
	if len(a.args) != 1 {
		return errors.New(usage + strings.Join(netsim.PresetNames(), " "))
	}
	topology, err := netsim.LoadTopology(a.args[0], textfile.ReadList)
	if err != nil {
		return err
	}
	a.name = cmp.Or(a.name, topology.Name)
	if !a.wait {
		return a.startInBackground()
	}
	sysctl, err := parseSettings(a.sysctl)
	if err != nil {
		return err
	}
	// The router could be delayed by garbage collection, or by a thread that the OS suspends while it holds
	// one of the runtime's processors. So collect rarely and provide spare processors.
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(2 * wan.BufferMax)
	runtime.GOMAXPROCS(16)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	options := wan.Options{Queue: a.queue, Seed: a.seed, Congestion: a.congestion, Sysctl: sysctl}
	n, err := wan.StartNetwork(topology, options)
	if err != nil {
		return err
	}
	err = wan.ServeControl(ctx, a.name, n)
	return errors.Join(err, n.Close())
}

// startInBackground re-executes this program with -wait, and returns once the network is up.
func (a *subcommandArgs) startInBackground() error {
	if _, err := wan.Connect(a.name); err == nil {
		return fmt.Errorf("%s: %w: stop it with wan down", a.name, wan.ErrAlreadyRunning)
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	args := []string{"up", "-wait", "-name", a.name, "-queue", a.queue.String(), "-seed", fmt.Sprint(a.seed)}
	args = append(args, "-congestion", a.congestion)
	for _, s := range a.sysctl {
		args = append(args, "-sysctl", s)
	}
	cmd := exec.Command(self, append(args, a.args[0])...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	var stderr strings.Builder
	cmd.Stderr = &stderr
	if err := cmd.Start(); err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	for {
		select {
		case err := <-ended:
			return fmt.Errorf("%s: %w", strings.TrimPrefix(strings.TrimSpace(stderr.String()), "wan: "), err)
		case <-time.After(5 * time.Millisecond):
		}
		if n, err := wan.Connect(a.name); err == nil {
			return printNodes(n)
		}
	}
}

// runClientCommand executes a subcommand against a running network.
func (a *subcommandArgs) runClientCommand(verb string) error {
	want := map[string]int{"nodes": 0, "cut": 2, "heal": 2, "stats": 0, "down": 0, "nat-timeout": 2, "renumber": 1}
	if n, ok := want[verb]; ok && len(a.args) != n {
		return fmt.Errorf("wan %s takes %d arguments, not %q", verb, n, a.args)
	}
	if verb == "exec" {
		if len(a.args) > 1 && a.args[1] == "--" {
			a.args = slices.Delete(a.args, 1, 2)
		}
		if len(a.args) < 2 {
			return errors.New("usage: wan exec NODE -- PROGRAM ARGUMENTS")
		}
	}
	if a.name == "" {
		var err error
		if a.name, err = wan.OnlyRunningNetwork(); err != nil {
			return err
		}
	}
	n, err := wan.Connect(a.name)
	if err != nil {
		return err
	}
	switch verb {
	case "nodes":
		return printNodes(n)
	case "cut":
		return n.Cut(a.args[0], a.args[1])
	case "heal":
		return n.Heal(a.args[0], a.args[1])
	case "stats":
		return printStats(n, a.reset)
	case "nat-timeout":
		timeout, err := time.ParseDuration(a.args[1])
		if err != nil {
			return err
		}
		return n.SetNATTimeout(a.args[0], timeout)
	case "renumber":
		return n.ChangePublicAddress(a.args[0])
	case "down":
		return n.Shutdown()
	case "set":
		return setPath(n, a.args)
	case "exec":
		return n.Exec(a.args[0], a.args[1:])
	}
	return fmt.Errorf("unknown command %q\n%s%s", verb, usage, strings.Join(netsim.PresetNames(), " "))
}

func setPath(n *wan.Client, args []string) error {
	if len(args) < 3 {
		return errors.New("wan set FROM TO delay=… jitter=… loss=… bandwidth=…")
	}
	settings, err := parseSettings(args[2:])
	if err != nil {
		return err
	}
	return n.SetPath(args[0], args[1], settings)
}

// parseSettings parses arguments of the form setting=value.
func parseSettings(args []string) (map[string]string, error) {
	settings := map[string]string{}
	for _, text := range args {
		setting, value, found := strings.Cut(text, "=")
		if !found {
			return nil, fmt.Errorf("%q: want setting=value", text)
		}
		settings[setting] = value
	}
	return settings, nil
}

func printNodes(n *wan.Client) error {
	nodes, err := n.Nodes()
	if err != nil {
		return err
	}
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "node\tzone\taddress")
	for _, p := range nodes {
		fmt.Fprintf(w, "%s\t%s\t%s\n", p.Name, p.Zone, p.Addr)
	}
	return w.Flush()
}

func printStats(n *wan.Client, reset bool) error {
	s, err := n.Stats(reset)
	if err != nil {
		return err
	}
	fmt.Println(s)
	return nil
}
