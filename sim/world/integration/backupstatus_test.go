package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/backupapi"
	"granary/core/service/backuplog"
	"granary/core/service/diagnosis"
)

// disableBackupReminder is for tests that store data, and expect only the warnings that they provoke.
func (c *client) disableBackupReminder() {
	c.t.Helper()
	answerOf[any](c, "PUT", "/v1/backup/reminder", `{"enabled":false}`)
}

// expectBackupWarnings checks that every node shows exactly the given warnings about backups, in sorted order.
func (c *client) expectBackupWarnings(want ...string) {
	c.t.Helper()
	c.w.mustRun(c.t, 2*time.Second)
	for i, m := range c.w.Machines {
		isOther := func(kind string) bool { return !strings.HasPrefix(kind, "backup") }
		got := slices.DeleteFunc(c.from(i).warningKinds(), isOther)
		slices.Sort(got)
		if !slices.Equal(got, want) {
			c.t.Errorf("%s warns %q, want %q", m.Name, got, want)
		}
	}
}

func (c *client) reportBackupRun(event, repository string) {
	c.t.Helper()
	c.post("/v1/backup/runs", backupapi.RunReport{
		Destination: "/disk",
		Event:       event,
		Repository:  repository,
		Run:         "1",
	}, "")
}

// Any kind of data needs a backup, and even a gateway says so.
func TestBackupReminder(t *testing.T) {
	for name, write := range map[string]func(*client){
		"block":        func(c *client) { c.store("large", 100_000) },
		"small object": func(c *client) { c.expect(200, "PUT", "/photos/small", []byte("1")) },
		"K2V item":     func(c *client) { c.insertItems("p", "s") },
	} {
		t.Run(name, func(t *testing.T) {
			_, c := withGateway(t)
			c.expectBackupWarnings()
			write(c)
			c.expectBackupWarnings("backup-missing")
			c.disableBackupReminder()
			c.expectBackupWarnings()
			answerOf[any](c, "PUT", "/v1/backup/reminder", `{"enabled":true}`)
			c.reportBackupRun(backupapi.RunStarted, "")
			c.expectBackupWarnings("backup-missing")
			c.reportBackupRun(backupapi.RunCompleted, "r")
			c.expectBackupWarnings()
			c.post("/v1/backup/forget", backupapi.ForgetRequest{Destination: "/disk"}, "")
			c.expectBackupWarnings("backup-missing")
		})
	}
}

func TestBackupFindings(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	report := func(destination, repository, topic, text string) {
		c.post("/v1/backup/findings", backupapi.FindingsReport{
			Destination: destination,
			Repository:  repository,
			Findings:    []diagnosis.BackupFinding{{Topic: topic, Text: text}},
		}, "")
	}
	failEverything := func() {
		report("/disk", "odd", backuplog.TopicDamage, "rot")
		report("/disk", "", backuplog.TopicPrune, "not mounted")
		report("/copy", "odd", backuplog.TopicCheck, "an unknown destination is ignored")
		c.post("/v1/backup/jobs", backupapi.JobReport{Name: "nightly", Failed: true}, "")
	}

	c.reportBackupRun(backupapi.RunCompleted, "odd")
	c.expectBackupWarnings()

	// Neither a complete run, nor the health of another disk, nor a restart ends a problem.
	failEverything()
	c.reportBackupRun(backupapi.RunCompleted, "even")
	report("/disk", "even", backuplog.TopicDamage, "")
	c.crashAndBootAll()
	w.mustRun(t, 10*time.Second)
	c.expectBackupWarnings("backup-damaged", "backup-job-failed", "backup-prune-failed")

	report("/disk", "odd", backuplog.TopicDamage, "")
	report("/disk", "even", backuplog.TopicPrune, "")
	c.post("/v1/backup/jobs", backupapi.JobReport{Name: "nightly"}, "")
	c.expectBackupWarnings()

	c.post("/v1/backup/findings", backupapi.FindingsReport{Destination: "/disk", RoundRuns: new(0)}, "")
	c.expectBackupWarnings("backup-unverified")
	c.post("/v1/backup/forget", backupapi.ForgetRequest{Destination: "/disk"}, "")
	c.expectBackupWarnings()
}
