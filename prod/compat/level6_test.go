package compat

import (
	"encoding/json"
	"net"
	"slices"

	"granary/core/service/health"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/daemon"
)

// This file defines the content of new fixtures that needs feature level 6, what 0.6.0 has added to backups and to
// access keys, and the checks that only this content needs.

// switchToChaCha20 stores a block with the cipher that suits the processor, which is usually AES-GCM. It then hides
// the processor's AES instructions from the node, which encrypts all later blocks and records with ChaCha20-Poly1305.
func (g *generator) switchToChaCha20() {
	g.putObject("objects/first-cipher", textContent("first cipher", blockSize))
	g.env = append(g.env, "GODEBUG=cpu.aes=off")
	g.restartProcesses()
}

// acknowledgePlainHTTP raises and acknowledges the warning about S3 without TLS. That opens the S3 port to other
// machines for a moment, so it must precede the import of the access keys, whose secrets are public.
func (g *generator) acknowledgePlainHTTP() {
	const kind = "plain-http"
	_, port, err := net.SplitHostPort(g.addrs[0]["s3"])
	check(g.t, err)
	g.restartProcesses("GRANARY_S3_LISTEN=0.0.0.0:"+port, "GRANARY_S3_ALLOW_HTTP=true")
	g.awaitWarning(kind)

	var result struct {
		Warnings []warningEntry `json:"warnings"`
	}
	check(g.t, json.Unmarshal(g.runCommand(0, "status --json --acknowledge "+kind, ""), &result))
	if len(result.Warnings) == 0 {
		g.t.Errorf("no warning %s was acknowledged", kind)
	}
	g.AcknowledgedWarnings = append(g.AcknowledgedWarnings, result.Warnings...)
	g.restartProcesses()
}

// checkAcknowledgements applies a node's stored acknowledgements to the warnings in the manifest. The status cannot
// show them, because an acknowledgement of plain-http holds only for the port that the generator has used.
func (c *cluster) checkAcknowledgements(d *daemon.Daemon) {
	n := d.NodeForTest()
	stored := health.Acknowledgements{Files: n.Buckets().Cluster()}
	for _, w := range c.AcknowledgedWarnings {
		list := health.Warnings{{Kind: w.Kind, Node: w.Node, Subject: w.Subject, Basis: w.Basis}}
		stored.Apply(list)
		if !list[0].Acknowledged {
			c.t.Errorf("the warning %+v is not acknowledged", w)
		}
	}
}

// writeShortSecret imports an access key with the shortest secret that is allowed.
func (g *generator) writeShortSecret() {
	const id = "short"
	g.Secrets[id] = derivePassword(id)[:8]
	g.runCommand(0, "key import "+id+" --allow-short-secret --name "+id, g.Secrets[id])
	g.runCommands("bucket allow objects --read --key " + id)
	g.addProbe(200, request{KeyID: id, Line: "GET /objects/inline"})
	g.Warnings = append(g.Warnings, "short-secret")
}

// probeOtherRegion records that a node whose configuration has no region accepts signatures for any region.
func (g *generator) probeOtherRegion() {
	g.addProbe(200, request{Region: "eu-west-1", Line: "GET /objects/inline"})
}

// runBackupJob adds a run with the settings of a job, whose prune removes the first run. It then lengthens the
// retention, so that the latest revision differs from the copy in the run. It returns the result of listBackupSettings.
func (g *generator) runBackupJob(dir string) []string {
	// The only monthly run is the newest one, whatever the date. Under the default name, the job would end the warning
	// about the failure that writeBackupFindings has reported.
	g.runCommand(0, "backup run --job weekly --keep 1 --keep-monthly 1 "+backupFlags+dir, backupPassphrase())
	g.runCommand(0, "backup retention --keep 7 --keep-monthly 3 "+dir, backupPassphrase())

	settings := g.listBackupSettings(dir)
	for _, field := range []string{"/retention/keep=7", "/retention/keep_monthly=3", "/job/retention/keep=1",
		"/job/retention/keep_monthly=1", "/job/flags/1=objects/compressible"} {
		if !slices.Contains(settings, field) {
			g.t.Errorf("the backup's settings lack %q: %q", field, settings)
		}
	}
	return settings
}

// checkDamageReceipt checks that a backup has a readable damage receipt. No command would fail without it, because a
// run replaces a receipt that it cannot read.
func (c *cluster) checkDamageReceipt(dir string) {
	repo, err := repository.Open(c.t.Context(), repository.Options{
		Destination: repository.Destination{Location: dir},
		Passphrase:  backupPassphrase(),
		ReadOnly:    true,
	})
	check(c.t, err)
	if _, ok := repo.LoadDamageReceipt(c.t.Context()); !ok {
		c.t.Error("the backup's damage receipt is missing, revoked or unreadable")
	}
	check(c.t, repo.Close())
}
