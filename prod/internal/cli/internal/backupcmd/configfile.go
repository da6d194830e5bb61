package backupcmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/encryption"
)

type configFileCmd struct {
	File string `arg:"" help:"File to create or overwrite."`
}

// Run writes an encrypted backup of the access keys, bucket settings and layout. Objects are not included.
func (c configFileCmd) Run(a *app.App) error {
	if info, err := os.Stat(c.File); (err == nil && info.IsDir()) || strings.Contains(c.File, "://") {
		return app.UsageError(errors.New("expected a file; for a directory or a bucket, use granary backup create"))
	}

	var b backupapi.Backup
	if err := app.Call(a, admin.CreateBackup, nil, &b); err != nil {
		return err
	}

	// A scheduled job makes this file anew each time, and then has nobody to confirm the passphrase.
	passphrase, err := readNewPassphrase(a, findPassphrase(a.Getenv(app.PassphraseEnv), ""), app.IsTerminal(a.In))
	if err != nil {
		return err
	}

	raw, err := json.Marshal(b)
	if err != nil {
		return err
	}
	if raw, err = encryption.EncryptWithPassphrase(raw, passphrase); err != nil {
		return app.UsageError(err)
	}
	if err := durable.WriteFile(c.File, raw, func(string) error { return nil }); err != nil {
		return err
	}

	counts := countEntries(b.Entries)
	return a.PrintResult(counts, func() {
		a.Printf("%s contains %v, including secrets and settings.\n"+
			"Left out: objects, K2V items and mail. To back up everything: granary backup run DEST\n"+
			"Store it outside the cluster, separately from the passphrase. To restore: granary init --from %s\n",
			c.File, counts, display.ShellQuoteIfNeeded(c.File))
	})
}

// entryCounts counts the entries of a backup. It is the --json output of granary backup save-settings.
type entryCounts struct {
	Keys     int `json:"keys"`
	Buckets  int `json:"buckets"`
	Webhooks int `json:"webhooks,omitempty"`
	Alerts   int `json:"alert_destinations,omitempty"`
	// Identities counts users, groups, roles and identity providers.
	Identities int `json:"identities,omitempty"`
}

// countEntries counts the entries of a backup by kind.
func countEntries(all []backupapi.BackupEntry) (n entryCounts) {
	for _, entry := range all {
		switch {
		case entry.Deleted, entry.Setting != "", entry.Token != "":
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
func (c entryCounts) String() string {
	text := display.Count(c.Keys, "access key")
	if c.Identities > 0 {
		text += ", " + display.Count(c.Identities, "identity record")
	}
	if c.Webhooks > 0 {
		text += ", " + display.Count(c.Webhooks, "webhook")
	}
	if c.Alerts > 0 {
		text += ", " + display.Count(c.Alerts, "alert destination")
	}
	return text + " and " + display.Count(c.Buckets, "bucket")
}

// readConfigFile reads and decrypts a backup file.
func readConfigFile(a *app.App, path string) (*backupapi.Backup, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	passphrase, err := readPassphrase(a, findPassphrase(a.Getenv(app.PassphraseEnv), ""), false)
	if err != nil {
		return nil, err
	}
	var text []byte
	err = passphrase.Try(encryption.ErrDecrypt, func(word string) (err error) {
		text, err = encryption.DecryptWithPassphrase(raw, word)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	b := new(backupapi.Backup)
	return b, json.Unmarshal(text, b)
}
