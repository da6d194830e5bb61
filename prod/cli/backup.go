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
	"granary/prod/durable"
	"granary/prod/encryption"
)

type backupCmd struct {
	File string `arg:"" help:"Backup file to create or overwrite."`
}

// Run writes a backup of all but the objects.
func (c backupCmd) Run(a *app) error {
	var b admin.Backup
	if err := a.ask("GET", "/v1/backup", nil, &b); err != nil {
		return err
	}
	passphrase, err := a.passphrase(true)
	if err != nil {
		return err
	}
	raw, err := json.Marshal(b)
	if err != nil {
		return err
	}
	if raw, err = encryption.Seal(raw, passphrase); err != nil {
		return usageError{err}
	}
	if err := durable.Write(c.File, raw, func(string) error { return nil }); err != nil {
		return err
	}
	kept := countSaved(b.Saved)
	return a.print(kept, func() {
		a.printf("%s contains %v, including secrets and settings but no objects.\n"+
			"Store it outside the cluster, separately from the passphrase. To restore: granary init --from %s\n",
			c.File, kept,
			shellWord(c.File))
	})
}

// saved counts what a backup has, as --json prints it.
type saved struct {
	Keys    int `json:"keys"`
	Buckets int `json:"buckets"`
}

func countSaved(all []admin.Saved) (n saved) {
	for _, one := range all {
		if one.Key != "" {
			n.Keys++
		} else {
			n.Buckets++
		}
	}
	return n
}

// String says it for people.
func (s saved) String() string {
	return plural(s.Keys, "access key") + " and " + plural(s.Buckets, "bucket")
}

// passphraseVariable has the passphrase of backups, for programs.
const passphraseVariable = "GRANARY_PASSPHRASE"

// passphrase returns that of a backup: from a variable, or standard input. A person types a new one twice.
func (a *app) passphrase(isNew bool) (string, error) {
	if word := a.getenv(passphraseVariable); word != "" {
		return word, nil
	}
	if isNew {
		return a.readNew("passphrase")
	}
	return a.readLine("passphrase")
}

// readNew is readLine for a new secret, which is typed twice.
func (a *app) readNew(what string) (string, error) {
	word, err := a.readLine(what)
	if err != nil || !isTerminal(a.In) {
		return word, err
	}
	if again, err := a.readLine(what + " again"); err != nil || again != word {
		return "", errors.Join(err, usageError{fmt.Errorf("the %ss do not match", what)})
	}
	return word, nil
}

// openBackup reads a backup.
func (a *app) openBackup(path string) (*admin.Backup, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	passphrase, err := a.passphrase(false)
	if err != nil {
		return nil, err
	}
	if raw, err = encryption.Unseal(raw, passphrase); err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	b := new(admin.Backup)
	return b, json.Unmarshal(raw, b)
}

// thenLoad returns an act for member that founds a cluster, waits until it is complete, and brings back what
// a backup has. If the cluster was founded before, it goes on.
func (a *app) thenLoad(b *admin.Backup, found func(*client, admin.Offer) (admin.Status, error)) func(*client,
	admin.Offer) (admin.Status, error) {
	return func(server *client, o admin.Offer) (s admin.Status, err error) {
		var refused *admin.Error
		if s, err = found(server, o); errors.As(err, &refused) && refused.Code == "in_cluster" {
			if err = server.call(a.ctx, "GET", "/v1/status", nil, &s); err == nil {
				s = a.greet(server, s, "This node already belongs to a cluster.\n")
			}
		}
		if err != nil {
			return s, err
		}
		a.tell("\nThe backed-up cluster had these nodes:\n")
		for _, r := range b.Layout.Roles {
			a.tell("  %s: --zone %s --capacity %d\n", r.Name, shellWord(r.Zone), r.Capacity)
		}
		a.tell("\nKeep this command running: %v will be restored once enough nodes have joined.\n",
			countSaved(b.Saved))
		for !s.Ready {
			if err := server.call(a.ctx, "GET", "/v1/status", nil, &s); err != nil {
				return s, err
			}
			a.pause()
		}
		a.loadAll(server, b.Saved)
		return s, a.ctx.Err()
	}
}

// loadAll brings back what a backup has, and tells what does not come back.
func (a *app) loadAll(server *client, all []admin.Saved) {
	var back []admin.Saved
	for _, one := range all {
		var done admin.Loaded
		err := server.call(a.ctx, "POST", "/v1/backup", one, &done)
		for refused := new(admin.Error); errors.As(err, &refused) && a.ctx.Err() == nil &&
			refused.Status == http.StatusServiceUnavailable; { // the cluster is not available now
			a.pause()
			err = server.call(a.ctx, "POST", "/v1/backup", one, &done)
		}
		if err != nil {
			fmt.Fprintf(a.Err, "not restored: %s%s: %v\n", one.Key, one.Bucket, err)
			continue
		}
		back = append(back, one)
		if to := done.CopiedTo; to != nil {
			a.tell("Replication of %s is disabled. Its replicated objects are in %s/%s/%s\n", one.Bucket,
				strings.TrimSuffix(to.Endpoint, "/"), to.Bucket, to.Prefix)
		}
	}
	a.tell("Restored %v, without objects.\n", countSaved(back))
}

// tell prints something for people, on the way to a result.
func (a *app) tell(format string, args ...any) {
	if !a.JSON {
		a.printf(format, args...)
	}
}

// pause waits a moment before the same is asked again.
func (a *app) pause() {
	select {
	case <-a.ctx.Done():
	case <-time.After(time.Second):
	}
}
