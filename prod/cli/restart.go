package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"granary/core/api/admin"
	"granary/prod/daemon"
)

type nodeRestartCmd struct {
	Rolling bool          `help:"Restart all nodes, one at a time (default: only this node)."`
	Wait    time.Duration `default:"10m" help:"Timeout for each node to restart (default: ${default})."`
}

// Run restarts nodes, each when it may stop. It ends at the first that does not come back.
func (c nodeRestartCmd) Run(a *app) error {
	var all, todo []admin.Node
	if err := a.ask("GET", "/v1/nodes", nil, &all); err != nil {
		return err
	}
	for _, n := range all {
		if n.Self { // last, since it watches the others
			todo = append(todo, n)
		} else if c.Rolling && !n.Removed && !n.Lost {
			todo = slices.Insert(todo, 0, n)
		}
	}
	if len(todo) == 0 {
		return errors.New("this node is not in a cluster: stop and start it manually")
	}
	for i, n := range todo {
		name := cmp.Or(n.Name, short(n.ID))
		if err := a.restart(n.ID, time.Now().Add(c.Wait)); err != nil {
			return fmt.Errorf("%d of %d nodes were restarted; %s: %w", i, len(todo), name, err)
		}
		if !a.JSON {
			a.printf("restarted %s (%d of %d)\n", name, i+1, len(todo))
		}
	}
	return a.print(admin.Done{}, func() {})
}

// restart restarts a node, and waits until it is back.
func (a *app) restart(id string, end time.Time) error {
	starts, err := a.awaitStart(id, 0, end)
	if err != nil {
		return err
	}
	s, err := a.awaitYes("POST", "/v1/nodes/"+id+"/restart", end)
	if err != nil {
		return err
	}
	if !s.May {
		return errors.New(refusedStop(s))
	}
	_, err = a.awaitStart(id, starts, end)
	return err
}

// awaitStart waits until a node is up, after more than so many starts. It returns their number. The server
// that is asked may be down meanwhile.
func (a *app) awaitStart(id string, after uint64, end time.Time) (uint64, error) {
	for ; ; a.pause() {
		var s admin.Status
		err := a.ask("GET", "/v1/status", nil, &s)
		for _, n := range s.Nodes {
			if n.ID == id && n.Connected && n.Starts > after && s.Ready {
				return n.Starts, nil
			}
		}
		if a.ctx.Err() != nil || time.Now().After(end) {
			return 0, errors.Join(errors.New("the node is offline or not ready: see its log and granary status"), err)
		}
	}
}

// serve runs a node until it stops. For a restart, the program that is installed now takes over the process,
// as granary server with the same settings. So that needs no supervisor, and none notices it.
func (a *app) serve(d *daemon.Daemon, s settings) error {
	program, unknown := os.Executable() // before an upgrade moves the file
	if err := d.Run(a.ctx); !errors.Is(err, daemon.ErrRestart) {
		return err
	}
	flags, err := s.flags()
	args := []string{program, "server"}
	if a.Data != "" {
		args = append(args, "--data", a.Data)
	}
	if a.Config != "" {
		args = append(args, "--config", a.Config)
	}
	for _, f := range flags {
		args = append(args, "--set", f.Key+"="+f.Value)
	}
	if err = cmp.Or(err, unknown); err == nil {
		err = syscall.Exec(program, args, a.Env)
	}
	return fmt.Errorf("the node stopped, but %s could not be started: %w", program, err)
}
