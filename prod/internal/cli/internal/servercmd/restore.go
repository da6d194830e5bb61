package servercmd

import (
	"cmp"
	"errors"

	"granary/core/api/admin"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/statusapi"
	"granary/core/layout/plan"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/backupcmd"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/config"
)

// restoreCluster creates a cluster from a backup, or resumes that. hasReplicas reports whether --replicas was given.
func (i Init) restoreCluster(a *app.App, loaded *config.Loaded, hasReplicas bool) error {
	recovery, err := backupcmd.OpenRecovery(a, i.From, i.RecoveryFlags)
	if err != nil {
		return err
	}
	defer recovery.Close()

	// The questions precede the start of a node, which would decide whether its data directory is encrypted.
	var s statusapi.Status
	err = admin.GetStatus.Call(a.Ctx, app.NewSocketClient(loaded.Data.Dir), statusapi.StatusQuery{}, &s)
	if errors.Is(err, app.ErrNoServer) {
		s.Storage.Encrypted = loaded.Encryption.KeyFile != ""
	} else if err != nil {
		return err
	}
	if err := recovery.CheckNode(s); err != nil {
		return err
	}

	params := recovery.Config.Layout.Params
	if hasReplicas && i.Replicas != params.Replicas {
		params = layoutapi.Params{Replicas: i.Replicas, Partitions: params.Partitions, Tolerance: params.Tolerance}
	}
	entry := entryPlan{needsOthers: params.Replicas > 1 || i.Gateway, isRestore: true}
	if err := cmp.Or(i.checkMinZones(params.Replicas), checkEntry(a, loaded, entry)); err != nil {
		return err
	}
	if err := recovery.ConfirmRisks(a, s.Storage.Encrypted); err != nil {
		return err
	}
	if i.Zones != 0 {
		i.Replicas = params.Replicas
		if i.MinZones, err = i.chooseMinZones(a, false); err != nil {
			return err
		}
		params.MinZones = i.MinZones
	}
	if i.MinZones != 0 {
		params.MinZones, params.MinRegions = i.MinZones, min(params.MinRegions, i.MinZones)
	}
	if params.Code != "" { // the risks of the code were accepted in the cluster that was backed up
		i.Confirm = append(i.Confirm, string(plan.NoSpareFragment), string(plan.ZoneLossDestroysData))
	}
	return enterCluster(a, i.ConfigFlags, nil, func(server *app.Client, o clusterapi.InitialRole) (
		statusapi.Status, error) {
		defer recovery.Close()
		return i.runRecovery(a, server, recovery,
			clusterapi.InitRequest{Params: params, InitialRole: o, From: recovery.Origin()})
	}, nil)
}

// runRecovery creates the cluster unless an earlier attempt has, waits for its nodes, and restores the backup.
func (i Init) runRecovery(a *app.App, server *app.Client, recovery *backupcmd.Recovery, in clusterapi.InitRequest) (
	s statusapi.Status, err error) {
	refreshStatus := func() error {
		s = statusapi.Status{}
		return admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{}, &s)
	}
	if err := refreshStatus(); err != nil {
		return s, err
	}
	if err := recovery.CheckNode(s); err != nil {
		return s, err
	}
	if s.Cluster != nil {
		s = awaitLayoutAndPrintMembership(a, server, s, "Resuming the restore, with %s.\n",
			display.Count(s.Cluster.Replicas, "replica"))
	} else if s, err = i.createCluster(a, server, in); err != nil {
		return s, err
	}

	if !s.Ready {
		a.PrintfUnlessJSON("\nThe backed-up cluster had these nodes:\n")
		for _, r := range recovery.Config.Layout.Roles {
			a.PrintfUnlessJSON("  %s: --zone %s --capacity %d\n", r.Name, display.ShellQuoteIfNeeded(r.Zone),
				r.Capacity)
		}
		a.PrintfUnlessJSON("\nKeep this command running: the restore begins once enough nodes have joined. For a " +
			"single node, run: granary layout params --replicas 1 --min-zones 0\n")
	}
	for !s.Ready {
		a.SleepPollInterval()
		if err := refreshStatus(); err != nil {
			return s, err
		}
	}
	if err := recovery.Restore(a, server, s); err != nil {
		return s, err
	}
	err = refreshStatus()
	return s, err
}
