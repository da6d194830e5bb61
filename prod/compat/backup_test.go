package compat

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"granary/prod/internal/backup"
	"granary/sim/testtier"
)

// Existing fixtures depend on these names.
const (
	backupFixture = "backup"
	repositoryDir = "repository"
)

func backupPassphrase() string { return derivePassword("backup") }

// TestBackups creates a cluster from the backup of every release that has one, and then continues that backup.
func TestBackups(t *testing.T) {
	testtier.SkipSlow(t)
	archives, err := filepath.Glob("testdata/*/" + backupFixture + archiveSuffix)
	check(t, err)
	for _, archive := range archives {
		t.Run(filepath.Base(filepath.Dir(archive)), func(t *testing.T) {
			t.Parallel()
			c := openFixture(t, strings.TrimSuffix(archive, archiveSuffix))
			repository := filepath.Join(c.root, repositoryDir)
			c.checkRepository(repository)
			c.startDaemons()
			c.restoreBackup(repository)
			c.manifest = c.mapVersionIDs(c.manifest)
			c.checkRestoredContent()

			c.runCommand(0, "node confirm-recovery", "")
			c.runCommand(0, "backup create "+repository, backupPassphrase())
			c.runCommand(0, "backup check "+repository, backupPassphrase())
		})
	}
}

// listBackupFields returns the JSON output of a backup command as sorted lines of the form PATH=VALUE.
func (c *cluster) listBackupFields(command, repository string) (fields []string) {
	var output any
	check(c.t, json.Unmarshal(c.runCommand(0, command+" --json "+repository, backupPassphrase()), &output))
	flattenJSON(output, "", func(path string, value any) { fields = append(fields, fmt.Sprint(path, "=", value)) })
	slices.Sort(fields)
	return fields
}

func (c *cluster) listBackupRuns(repository string) []string {
	return c.listBackupFields("backup list", repository)
}

// listBackupSettings returns the stored retention, and the settings of the last job.
func (c *cluster) listBackupSettings(repository string) []string {
	return c.listBackupFields("backup retention", repository)
}

// checkRepository compares a repository's runs, settings and damage receipt with those that the manifest has.
func (c *cluster) checkRepository(repository string) {
	compare := func(subject string, got, want []string) {
		missing := slices.DeleteFunc(slices.Clone(want), func(f string) bool { return slices.Contains(got, f) })
		if len(missing) > 0 {
			c.t.Errorf("the backup's %s lack %q: %q", subject, missing, got)
		}
	}
	if c.BackupRuns != nil {
		compare("runs", c.listBackupRuns(repository), c.BackupRuns)
	}
	if c.BackupSettings != nil {
		compare("settings", c.listBackupSettings(repository), c.BackupSettings)
	}
	if c.HasDamageReceipt {
		c.checkDamageReceipt(repository)
	}
}

// checkRestoredContent is checkContent, except that it ignores the UIDVALIDITY of mailboxes, which a restore raises.
func (c *cluster) checkRestoredContent() {
	validity := regexp.MustCompile(` \d+/`)
	format := func(mail []string) string { return validity.ReplaceAllString(strings.Join(mail, "\n"), " ") }
	if got, want := format(c.listMail()), format(c.Mail); got != want {
		c.t.Errorf("mail: got %q, want %q", got, want)
	}
	c.Mail = nil
	c.checkContent(true)
}

// restoreBackup creates a cluster on a single empty node from the last run in a repository.
func (c *cluster) restoreBackup(repository string) {
	c.runCommand(0, "init --yes --from "+repository, backupPassphrase())
	c.awaitReady()
}

// mapVersionIDs returns the manifest of a backup with the version IDs that restoreBackup has assigned.
func (c *cluster) mapVersionIDs(m manifest) (mapped manifest) {
	text, err := json.Marshal(m)
	check(c.t, err)
	for line := range bytes.Lines(readFile(c.t, filepath.Join(c.dataDir(0), "restored-version-ids.jsonl"))) {
		var id backup.VersionMapping
		check(c.t, json.Unmarshal(line, &id))
		text = bytes.ReplaceAll(text, []byte(id.Old), []byte(id.New))
	}
	check(c.t, json.Unmarshal(text, &mapped))
	return mapped
}

const (
	// backupFlags gives the runs and the job exclusions of both kinds to store.
	backupFlags  = "--allow-local --exclude-sse-c --exclude objects/compressible --exclude objects/multipart "
	createBackup = "backup create " + backupFlags
)

// startBackup writes the first run of the backup fixture.
func (g *generator) startBackup() {
	g.backupRoot = g.t.TempDir()
	g.runCommand(0, createBackup+filepath.Join(g.backupRoot, repositoryDir)+" --new", backupPassphrase())
}

var (
	// unsavedRequest matches the requests for data that the backup leaves out.
	unsavedRequest = regexp.MustCompile(`sse-c|\?upload|/nested/|/objects(\?list-type|/compressible|/multipart)`)
	// unsavedField matches the fields that a restore changes: causality tokens, the IDs of buckets and of removed
	// versions, the order of the values of the first K2V item, which has a conflict, and the mark of an import.
	unsavedField = regexp.MustCompile(`/ct=|^/id=|/FormerVersionId=|^/0/items/0/v/\d|^X-Granary-Import=`)
)

// finishBackup adds an incremental run and prunes the repository. It then saves it with the configuration of a node to
// restore it on.
func (g *generator) finishBackup(fixture string) {
	repository := filepath.Join(g.backupRoot, repositoryDir)
	settings := g.runBackupJob(repository)
	runs := g.checkPrunedBackup(repository)
	g.checkDamageReceipt(repository)
	check(g.t, os.Remove(filepath.Join(repository, "granary.reserve.f"))) // over 1 MiB of padding
	writeFile(g.t, filepath.Join(g.backupRoot, filepath.Base(g.configFile(0))), readFile(g.t, g.configFile(0)))

	m := g.manifest
	m.BackupRuns = runs
	m.BackupSettings = settings
	m.HasDamageReceipt = true
	m.Uploads = nil
	m.Warnings = nil
	m.AcknowledgedWarnings = nil
	m.Snapshot = ""
	m.SnapshotProbes = nil
	m.Probes = nil
	m.Objects = slices.DeleteFunc(slices.Clone(m.Objects),
		func(o objectEntry) bool { return unsavedRequest.MatchString(o.readRequest("GET").Line) })
	for _, p := range g.Probes {
		if !unsavedRequest.MatchString(p.Line) {
			p.Fields = slices.DeleteFunc(slices.Clone(p.Fields), unsavedField.MatchString)
			m.Probes = append(m.Probes, p)
		}
	}
	saveFixture(g.t, fixture, m, g.backupRoot)
	g.LogProbes = append(g.LogProbes, g.newProbe(200, request{API: "admin", Line: "GET /v1/backup/runs"}))
}
