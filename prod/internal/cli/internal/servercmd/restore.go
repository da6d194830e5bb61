package servercmd

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/backupcmd"
	"granary/prod/internal/cli/internal/display"
)

// withBackupRestore wraps createCluster, an action for initOrJoinCluster, so that it also waits until the cluster
// is ready and then restores the backup's entries. An unfinished restore of the same backup resumes.
func withBackupRestore(a *app.App, b *backupapi.Backup, createCluster func(*app.Client, clusterapi.InitialRole) (
	statusapi.Status, error)) func(*app.Client, clusterapi.InitialRole) (statusapi.Status, error) {
	return func(server *app.Client, o clusterapi.InitialRole) (s statusapi.Status, err error) {
		var apiErr *route.Error
		if s, err = createCluster(server, o); errors.As(err, &apiErr) && apiErr.Code == "restore_in_progress" {
			if err = admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{}, &s); err == nil {
				s = awaitLayoutAndPrintMembership(a, server, s, "Resuming the restore.\n")
			}
		}
		if err != nil {
			return s, err
		}

		a.PrintfUnlessJSON("\nThe backed-up cluster had these nodes:\n")
		for _, r := range b.Layout.Roles {
			a.PrintfUnlessJSON("  %s: --zone %s --capacity %d\n", r.Name, display.ShellQuoteIfNeeded(r.Zone),
				r.Capacity)
		}

		a.PrintfUnlessJSON("\nKeep this command running: %v will be restored once enough nodes have joined.\n",
			backupcmd.CountBackupEntries(b.Entries))
		for !s.Ready {
			if err := admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{}, &s); err != nil {
				return s, err
			}
			a.SleepPollInterval()
		}
		err = restoreBackupEntries(a, server, b.Entries)
		return s, cmp.Or(a.Ctx.Err(), err)
	}
}

// restoreBackupEntries restores the access keys and buckets of a backup. Entries that fail are reported on
// standard error and skipped, and make it return an error at the end.
func restoreBackupEntries(a *app.App, server *app.Client, all []backupapi.BackupEntry) error {
	var restored []backupapi.BackupEntry
	for _, entry := range all {
		var done backupapi.RestoreResult
		err := admin.RestoreBackupEntry.Call(a.Ctx, server, entry, &done)
		for apiErr := new(route.Error); errors.As(err, &apiErr) && a.Ctx.Err() == nil &&
			apiErr.Status == http.StatusServiceUnavailable; { // retry while the cluster is unavailable
			a.SleepPollInterval()
			err = admin.RestoreBackupEntry.Call(a.Ctx, server, entry, &done)
		}
		if err != nil {
			fmt.Fprintf(a.Err, "not restored: %s: %v\n",
				entry.Provider+entry.Key+entry.Webhook+entry.Bucket+entry.Alert+entry.Setting, err)
			continue
		}

		restored = append(restored, entry)
		if to := done.ReplicatedTo; to != nil {
			a.PrintfUnlessJSON("Replication of %s is disabled. Its replicated objects are in %s/%s/%s\n", entry.Bucket,
				strings.TrimSuffix(to.Endpoint, "/"), to.Bucket, to.Prefix)
		}
	}
	a.PrintfUnlessJSON("Restored %v, without objects.\n", backupcmd.CountBackupEntries(restored))
	if len(restored) < len(all) {
		return fmt.Errorf("%d of the backup's entries could not be restored: repeat the command to try again, or "+
			"continue without them with granary node confirm-recovery --incomplete", len(all)-len(restored))
	}
	return admin.FinishRestore.Call(a.Ctx, server, backupapi.FinishRestoreRequest{Incomplete: true}, nil)
}
