package cli

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/mailcmd"
	"granary/prod/internal/system/encryption"
)

// TestSecretsOfEarlierVersion uses a file whose byte order mark version 0.7 has made a part of each secret.
func TestSecretsOfEarlierVersion(t *testing.T) {
	t.Parallel()
	const own = "the garden has nine old trees"
	const former = "\uFEFF" + own
	c := startBackupCluster(t, 1, "granary init")
	c.must(os.WriteFile(filepath.Join(c.dir, "words"), []byte(former+"\r\n"), 0o600))
	repo, err := repository.Create(t.Context(), repository.Options{
		Destination: repository.Destination{Location: filepath.Join(c.dir, "disk")},
		Passphrase:  former,
	})
	c.must(err)
	c.must(repo.Close())
	store, err := mailcmd.OpenStore(&app.App{Ctx: t.Context()}, app.NewSocketClient(filepath.Join(c.dir, c.s.at)))
	c.must(err)
	_, err = store.AddUser(t.Context(), backupMailUser, former, 0)
	c.must(err)
	settings, err := encryption.EncryptWithPassphrase([]byte("no settings"), former)
	c.must(err)
	c.must(os.WriteFile(filepath.Join(c.dir, "settings"), settings, 0o600))

	c.s.find("invalid character", "granary init --data other --zone z --from settings <words 2>&1 || true")
	c.s.find("byte order mark", "granary backup run disk <words 2>&1")
	c.expectBackupWarnings("check-failed")
	c.s.find("change-passphrase", "granary backup check disk <words 2>/dev/null; granary status || true")
	c.s.run("granary backup restore disk mail/" + backupMailUser + " --password-file words <words")
	c.in = own + "\n"
	c.run(ExitFailed, "wrong passphrase.*change-passphrase", "backup check-passphrase DIR/disk")

	c.s.find("leaked", "granary backup change-passphrase disk --new-passphrase-file words <words")
	c.run(0, "opens the backup", "backup check-passphrase DIR/disk")
	c.s.run("granary backup run disk <words")
	c.expectBackupWarnings()

	c.run(ExitFailed, "password", "mail check "+backupMailUser)
	c.run(0, "Changed", "mail user passwd "+backupMailUser+" --password-file DIR/words --new-password-file DIR/words")
	c.run(0, "", "mail check "+backupMailUser)
}

// TestInterruptedChangeOfPassphraseInBucket loses the connection to a bucket with object lock before and after each
// of the two writes.
func TestInterruptedChangeOfPassphraseInBucket(t *testing.T) {
	t.Parallel()
	c := startBackupCluster(t, 1, "granary init")
	c.s.runLines(`granary key create main
		granary bucket create vault --owner main
		granary bucket lock vault --compliance 30d --yes`)
	c.connect()
	vault := c.s3Client("vault")
	endpoint, err := url.Parse(vault.Endpoint)
	c.must(err)

	var steps atomic.Int64
	steps.Store(1000)
	forward := httputil.NewSingleHostReverseProxy(endpoint)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPut || steps.Add(-2) >= 0 {
			forward.ServeHTTP(w, r)
			return
		}
		if steps.Load() == -1 {
			forward.ServeHTTP(httptest.NewRecorder(), r)
		}
		http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden) // ends the retries
	}))
	defer proxy.Close()

	c.env = append(slices.Clone(c.env), "GRANARY_BACKUP_KEY="+vault.Key, "GRANARY_BACKUP_SECRET="+vault.Secret,
		"GRANARY_BACKUP_REGION="+vault.Region, "GRANARY_BACKUP_DESTINATION="+proxy.URL+"/vault/nightly")
	word := c.s.secret
	c.run(0, "", "backup create --new --exclude vault")
	for step := range int64(4) {
		old := word
		word += "x"
		steps.Store(step)
		c.in = old + "\n" + word + "\n"
		c.run(ExitFailed, "repeat the command", "backup change-passphrase")
		steps.Store(1000)
		c.run(0, "Changed", "backup change-passphrase")
		c.run(ExitFailed, "wrong passphrase", "backup check-passphrase")
	}
	c.in = word + "\n"
	c.run(0, "no damage", "backup check")
}
