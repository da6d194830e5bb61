package clustercmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

type nodeRestartCmd struct {
	Rolling bool          `help:"Restart all nodes, one at a time (default: only this node)."`
	Wait    time.Duration `default:"10m" help:"Timeout for each node to restart (default: ${default})."`
}

// Run restarts this node or, with --rolling, all nodes in turn, each once it is safe to stop. No node is
// stopped unless all have checked their configuration. It aborts at the first node that fails to come back.
func (c nodeRestartCmd) Run(a *app.App) error {
	var all, todo []diagnosis.Node
	if err := app.Call(a, admin.ListNodes, nil, &all); err != nil {
		return err
	}

	for _, n := range all {
		if n.Self { // restart this node last, because the command monitors the other nodes through it
			todo = append(todo, n)
		} else if c.Rolling && !n.Removed && !n.Lost {
			todo = slices.Insert(todo, 0, n)
		}
	}

	if len(todo) == 0 {
		return errors.New("this node is not in a cluster: stop and start it manually")
	}
	if err := checkRestarts(a, todo, time.Now().Add(c.Wait)); err != nil {
		return fmt.Errorf("no node was restarted:\n%w", err)
	}

	for i, n := range todo {
		name := cmp.Or(n.Name, display.ShortID(n.ID))
		if err := RestartNode(a, n.ID, time.Now().Add(c.Wait)); err != nil {
			return fmt.Errorf("%d of %d nodes were restarted; %s: %w", i, len(todo), name, err)
		}
		a.PrintfUnlessJSON("restarted %s (%d of %d)\n", name, i+1, len(todo))
	}
	return a.PrintResult(route.EmptyResponse{}, func() {})
}

// checkRestarts has each node check that it would start again, and returns the errors of all that would not.
func checkRestarts(a *app.App, nodes []diagnosis.Node, deadline time.Time) error {
	var errs []error
	for _, n := range nodes {
		if n.TooOld { // it cannot connect, however long the command waits
			return fmt.Errorf("%s runs a version that is too old for this cluster: stop it, and start it with "+
				"this version", cmp.Or(n.Name, display.ShortID(n.ID)))
		}
	}
	for _, n := range nodes {
		_, err := awaitNodeStart(a, n.ID, 0, deadline)
		if err == nil {
			err = app.Call(a, admin.CheckRestart.For(n.ID), nil, nil)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", cmp.Or(n.Name, display.ShortID(n.ID)), err))
		}
	}
	return errors.Join(errs...)
}

// RestartNode restarts a node once it is safe to stop, and waits until it is back online.
func RestartNode(a *app.App, id string, deadline time.Time) error {
	starts, err := awaitNodeStart(a, id, 0, deadline)
	if err != nil {
		return err
	}
	var status statusapi.Status
	if err := app.Call(a, admin.GetStatus, statusapi.StatusQuery{Brief: true}, &status); err != nil {
		return err
	}
	patience := deadline
	if status.IsPartOfOutage(id) {
		patience = time.Now()
	}
	s, err := AwaitSafeToStop(a, admin.RestartNode.For(id), nil, patience)
	switch {
	case err != nil:
		return err
	case !s.OKToStop && status.IsPartOfOutage(id):
		return fmt.Errorf("%s would stop without this node, which is full or has a failed disk. If a restart corrects "+
			"that, stop and start it yourself", s.Impact)
	case !s.OKToStop:
		return errors.New(UnsafeStopReason(s))
	}
	_, err = awaitNodeStart(a, id, starts, deadline)
	return err
}

// AwaitReady waits until the node with an ID is online, and the queried node serves requests.
func AwaitReady(a *app.App, id string, deadline time.Time) error {
	_, err := awaitNodeStart(a, id, 0, deadline)
	return err
}

// awaitNodeStart waits until a node is online with a start count greater than after, and returns that count. It
// tolerates failed status requests, because the queried server may itself be restarting.
func awaitNodeStart(a *app.App, id string, after uint64, deadline time.Time) (uint64, error) {
	for ; ; a.SleepPollInterval() {
		var s statusapi.Status
		err := app.Call(a, admin.GetStatus, statusapi.StatusQuery{}, &s)
		for _, n := range s.Nodes {
			if n.ID == id && n.Connected && n.Starts > after && s.Ready {
				return n.Starts, nil
			}
		}
		if a.Ctx.Err() != nil || time.Now().After(deadline) {
			return 0, errors.Join(errors.New("the node is offline or not ready: see its log and granary status"), err)
		}
	}
}
