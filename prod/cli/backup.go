package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/prod/internal/durable"
	"granary/prod/internal/encryption"
)

type backupCmd struct {
	File string `arg:"" help:"Backup file to create or overwrite."`
}

// Run writes an encrypted backup of the access keys, bucket settings and layout. Objects are not included.
func (c backupCmd) Run(a *app) error {
	var b backupapi.Backup
	if err := callAdmin(a, admin.CreateBackup, nil, &b); err != nil {
		return err
	}
	passphrase, err := a.readPassphrase(true)
	if err != nil {
		return err
	}
	raw, err := json.Marshal(b)
	if err != nil {
		return err
	}
	if raw, err = encryption.EncryptWithPassphrase(raw, passphrase); err != nil {
		return usageError{err}
	}
	if err := durable.WriteFile(c.File, raw, func(string) error { return nil }); err != nil {
		return err
	}
	counts := countBackupEntries(b.Entries)
	return a.printResult(counts, func() {
		a.printf("%s contains %v, including secrets and settings but no objects.\n"+
			"Store it outside the cluster, separately from the passphrase. To restore: granary init --from %s\n",
			c.File, counts, shellQuoteIfNeeded(c.File))
	})
}

// backupCounts counts the entries of a backup. It is the --json output of granary backup.
type backupCounts struct {
	Keys     int `json:"keys"`
	Buckets  int `json:"buckets"`
	Webhooks int `json:"webhooks,omitempty"`
	Alerts   int `json:"alert_destinations,omitempty"`
	// Identities counts users, groups, roles and identity providers.
	Identities int `json:"identities,omitempty"`
}

func countBackupEntries(all []backupapi.BackupEntry) (n backupCounts) {
	for _, entry := range all {
		switch {
		case entry.Deleted, entry.Setting != "":
		case entry.Provider != "" || strings.Contains(entry.Key, "/"):
			n.Identities++
		case entry.Key != "":
			n.Keys++
		case entry.Webhook != "":
			n.Webhooks++
		case entry.Alert != "":
			n.Alerts++
		default:
			n.Buckets++
		}
	}
	return n
}

// String formats the counts as text, such as "2 access keys and 1 bucket".
func (s backupCounts) String() string {
	text := formatCount(s.Keys, "access key")
	if s.Identities > 0 {
		text += ", " + formatCount(s.Identities, "identity record")
	}
	if s.Webhooks > 0 {
		text += ", " + formatCount(s.Webhooks, "webhook")
	}
	if s.Alerts > 0 {
		text += ", " + formatCount(s.Alerts, "alert destination")
	}
	return text + " and " + formatCount(s.Buckets, "bucket")
}

// passphraseEnv is the environment variable that supplies the backup passphrase to scripts.
const passphraseEnv = "GRANARY_PASSPHRASE"

// readPassphrase returns the backup passphrase from the environment or standard input. On a terminal, a new
// passphrase must be typed twice.
func (a *app) readPassphrase(isNew bool) (string, error) {
	if word := a.getenv(passphraseEnv); word != "" {
		return word, nil
	}
	if isNew {
		return a.readNewSecret("passphrase")
	}
	return a.readSecretLine("passphrase")
}

// readNewSecret reads a new secret like readSecretLine, but asks for it twice on a terminal to catch typos.
func (a *app) readNewSecret(prompt string) (string, error) {
	word, err := a.readSecretLine(prompt)
	if err != nil || !isTerminal(a.In) {
		return word, err
	}
	if again, err := a.readSecretLine(prompt + " again"); err != nil || again != word {
		return "", errors.Join(err, usageError{fmt.Errorf("the %ss do not match", prompt)})
	}
	return word, nil
}

// readBackupFile reads and decrypts a backup file.
func (a *app) readBackupFile(path string) (*backupapi.Backup, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	passphrase, err := a.readPassphrase(false)
	if err != nil {
		return nil, err
	}
	if raw, err = encryption.DecryptWithPassphrase(raw, passphrase); err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	b := new(backupapi.Backup)
	return b, json.Unmarshal(raw, b)
}

// withBackupRestore wraps createCluster, an action for initOrJoinCluster, so that it also waits until the cluster
// is ready and then restores the backup's entries. If the cluster already exists, the restore resumes there.
func (a *app) withBackupRestore(b *backupapi.Backup, createCluster func(*adminClient, clusterapi.InitialRole) (
	statusapi.Status, error)) func(*adminClient, clusterapi.InitialRole) (statusapi.Status, error) {
	return func(server *adminClient, o clusterapi.InitialRole) (s statusapi.Status, err error) {
		var apiErr *route.Error
		if s, err = createCluster(server, o); errors.As(err, &apiErr) && apiErr.Code == "already_in_cluster" {
			if err = admin.GetStatus.Call(a.ctx, server, statusapi.StatusQuery{}, &s); err == nil {
				s = a.awaitLayoutAndPrintMembership(server, s, "This node already belongs to a cluster.\n")
			}
		}
		if err != nil {
			return s, err
		}
		a.printfUnlessJSON("\nThe backed-up cluster had these nodes:\n")
		for _, r := range b.Layout.Roles {
			a.printfUnlessJSON("  %s: --zone %s --capacity %d\n", r.Name, shellQuoteIfNeeded(r.Zone), r.Capacity)
		}
		a.printfUnlessJSON("\nKeep this command running: %v will be restored once enough nodes have joined.\n",
			countBackupEntries(b.Entries))
		for !s.Ready {
			if err := admin.GetStatus.Call(a.ctx, server, statusapi.StatusQuery{}, &s); err != nil {
				return s, err
			}
			a.sleepPollInterval()
		}
		a.restoreBackupEntries(server, b.Entries)
		return s, a.ctx.Err()
	}
}

// restoreBackupEntries restores the access keys and buckets of a backup. Entries that fail are reported on
// standard error and skipped.
func (a *app) restoreBackupEntries(server *adminClient, all []backupapi.BackupEntry) {
	var restored []backupapi.BackupEntry
	for _, entry := range all {
		var done backupapi.RestoreResult
		err := admin.RestoreBackupEntry.Call(a.ctx, server, entry, &done)
		for apiErr := new(route.Error); errors.As(err, &apiErr) && a.ctx.Err() == nil &&
			apiErr.Status == http.StatusServiceUnavailable; { // retry while the cluster is unavailable
			a.sleepPollInterval()
			err = admin.RestoreBackupEntry.Call(a.ctx, server, entry, &done)
		}
		if err != nil {
			fmt.Fprintf(a.Err, "not restored: %s: %v\n",
				entry.Provider+entry.Key+entry.Webhook+entry.Bucket+entry.Alert+entry.Setting, err)
			continue
		}
		restored = append(restored, entry)
		if to := done.ReplicatedTo; to != nil {
			a.printfUnlessJSON("Replication of %s is disabled. Its replicated objects are in %s/%s/%s\n", entry.Bucket,
				strings.TrimSuffix(to.Endpoint, "/"), to.Bucket, to.Prefix)
		}
	}
	a.printfUnlessJSON("Restored %v, without objects.\n", countBackupEntries(restored))
}

// printfUnlessJSON prints an informational message, unless --json is set.
func (a *app) printfUnlessJSON(format string, args ...any) {
	if !a.JSON {
		a.printf(format, args...)
	}
}

// sleepPollInterval sleeps for a second between polls or retries, or until the command is cancelled.
func (a *app) sleepPollInterval() {
	select {
	case <-a.ctx.Done():
	case <-time.After(time.Second):
	}
}
