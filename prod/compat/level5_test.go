package compat

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"granary/core/lib/kv/keyspace"
)

// This file defines the content of new fixtures that needs feature level 5, and what 0.5.0 has added to backups.

// awaitJobSchedule waits until every node has saved the time of a periodic pass. No command causes that. The earliest
// such pass is the first snapshot, a minute after the start, and the node saves its time within another minute.
func (g *generator) awaitJobSchedule() {
	for i := range g.Nodes {
		g.awaitWithin(2*time.Minute+testTimeout, func() error {
			logs, err := filepath.Glob(filepath.Join(g.dataDir(i), "metadata.db-log?"))
			check(g.t, err)
			for _, log := range logs {
				if bytes.Contains(readFile(g.t, log), []byte(keyspace.JobSchedule)) {
					return nil
				}
			}
			return fmt.Errorf("node %d has not saved its job schedule", i)
		})
	}
}

// disableBackupReminder switches off the warning of a cluster that has data but no backup.
func (g *generator) disableBackupReminder() {
	const kind = "backup-missing"
	g.awaitWarning(kind) // otherwise its absence would prove nothing
	g.runCommands("backup reminder --disable")
	g.AbsentWarnings = append(g.AbsentWarnings, kind)
}

// writeBackupFindings adds runs 2 and 3 to the backup, and reports a failed job. Both runs leave out a nested backup.
// Run 3 finds that a bucket has been emptied, and therefore keeps run 2.
func (g *generator) writeBackupFindings() {
	repository := filepath.Join(g.backupRoot, repositoryDir)
	g.sendOK(request{Line: "PUT /nested"})
	for _, name := range []string{"kopia.repository.f", "granary.repository.f"} {
		g.putObject("nested/"+name, string(readFile(g.t, filepath.Join(repository, name))))
	}
	g.sendOK(request{Line: "PUT /shrunk"})
	g.putObject("shrunk/file", "only in the kept run")
	g.runCommand(0, createBackup+repository, backupPassphrase())

	g.deleteObject("shrunk/file")
	g.runCommand(0, createBackup+repository, backupPassphrase())

	g.runCommands("backup report nightly --exit-status 1")
	g.Warnings = append(g.Warnings, "backup-nested", "backup-bucket-shrunk", "backup-job-failed")
}

// checkPrunedBackup checks a backup from which a prune has removed the first of four runs. It returns the result of
// listBackupRuns.
func (g *generator) checkPrunedBackup(repository string) []string {
	g.runCommand(0, "backup check "+repository, backupPassphrase())
	if len(readFile(g.t, filepath.Join(repository, "granary.pruned.f"))) == 0 {
		g.t.Error("the backup's list of pruned packs is empty")
	}

	runs := g.listBackupRuns(repository)
	for _, field := range []string{"/count=3", "/0/run=2", "/0/kept=true", "/1/shrunk/0/bucket=shrunk",
		"/2/allow_local=true", "/2/verified/round_runs=30"} {
		if !slices.Contains(runs, field) {
			g.t.Errorf("the backup's runs lack %q: %q", field, runs)
		}
	}
	return runs
}
