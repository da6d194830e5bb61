package daemon

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/emersion/go-smtp"

	"granary/core/layout"
	coremail "granary/core/mail"
	"granary/prod/internal/mail"
)

// While a backup is being restored, operators can write mail, but senders are asked to try again. A permanent failure
// would bounce the mail of a user who has not been restored yet.
func TestMailDuringRestore(t *testing.T) {
	opts := options(t.TempDir())
	opts.Dev = false
	opts.Config.Peers.Listen = "127.0.0.1:0"
	opts.ConfigText = "# for review"
	withMail(0, &opts.Config)
	d, params := start(t, opts), layout.DefaultParams()
	ctx, cancel := context.WithTimeout(t.Context(), waitMax)
	defer cancel()
	params.Replicas = 1
	role := layout.Role{Zone: "a", Capacity: 1 << 40}
	err := d.node.Cluster().Joiner().BootstrapFromBackup(ctx, params, role, "run", "")
	if err != nil {
		t.Fatal(err)
	}
	for d.node.Ready() != nil {
		if d.env.Sleep(ctx, 10*time.Millisecond) != nil {
			t.Fatal(d.node.Ready())
		}
	}
	prepared := d.mail.EnsureAccessKey(ctx) // a real restore brings the key of the backup
	store := coremail.New(d.env, mail.NewStoreConfig(d.env, d.mail))
	_, err = store.AddUser(ctx, "anna@example.org", "a rather long password", 0)
	if err := errors.Join(prepared, err); err != nil {
		t.Fatal(err)
	}

	send := func(to string) error {
		return deliver("tcp", d.MailSettings().Listen["lmtp"], "bob@example.net", to, "Subject: a\r\n\r\ntext\r\n")
	}
	for _, to := range []string{"anna@example.org", "later@example.org"} {
		err := send(to)
		if e, ok := errors.AsType[*smtp.SMTPError](err); !ok || !e.Temporary() {
			t.Errorf("mail to %s: %v, want a temporary failure", to, err)
		}
	}
	if err := errors.Join(d.node.Cluster().FinishRestore(ctx, false), send("anna@example.org")); err != nil {
		t.Fatal(err)
	}

	expectText := func(path, want string) {
		t.Helper()
		if code, text := get(t, overSocket(d), "http://x"+path); !strings.Contains(text, want) {
			t.Errorf("%s has status %d, and lacks %q", path, code, want)
		}
	}
	expectText("/v1/backup", opts.ConfigText)
	expectText("/metrics", "backup_completed_timestamp_seconds 0\n")
	err = d.node.BackupLog().RecordCompletion(ctx, "/disk", "repository", "run", "")
	if err != nil || d.lastBackupTime() < 1 {
		t.Errorf("the metric is %v after a backup: %v", d.lastBackupTime(), err)
	}
}
