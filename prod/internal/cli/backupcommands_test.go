package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/statusapi"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
)

// startBackedUpNode starts a node with a public bucket and an expiry rule, and backs it up to DIR/backup after it has
// deleted the file "mistake".
func startBackedUpNode(t *testing.T) backupCluster {
	c := startBackupCluster(t, 1, "granary init")
	c.s.runLines(`granary key create main
		granary key create leaked
		granary bucket create photos --owner main
		granary bucket allow photos --key leaked --read
		granary bucket versioning photos --enable
		granary bucket lifecycle photos --expire 7d --yes`)
	c.connect()
	c.send("PUT", "/photos?policy", `{"Statement":[
		{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/*"},
		{"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/secret"}]}`)
	for _, key := range []string{"edited", "kept", "mistake"} {
		c.send("PUT", "/photos/"+key, "saved")
	}
	c.run(ExitFailed, "--new", "backup create DIR/backup")
	c.run(0, `photos +3 objects +15 ?B +3 +0 +0`, "backup create DIR/backup --new")
	c.s.run("cp -a backup older")
	c.send("DELETE", "/photos/mistake", "")
	c.run(0, `"removed": 1`, "backup create DIR/backup --json")
	return c
}

func (c backupCluster) expectAnonymous(key string, status int) {
	c.t.Helper()
	response, err := http.Get(c.s3Client("").Endpoint + "/photos/" + key)
	c.must(err)
	response.Body.Close()
	if (response.StatusCode == http.StatusOK) != (status == http.StatusOK) {
		c.t.Errorf("an anonymous GET of %s has status %d, want %d", key, response.StatusCode, status)
	}
}

func TestRestoreIntoRunningCluster(t *testing.T) {
	t.Parallel()
	c := startBackedUpNode(t)
	c.run(ExitFailed, "lacks the run that the cluster completed", "backup check DIR/older")
	c.run(ExitFailed, "lacks the run.*backup forget .*/backup", "backup create DIR/older")
	c.run(0, "", "backup forget DIR/backup")
	c.run(0, "Saved run 2", "backup create DIR/older --exclude typo")
	c.run(0, "note of this run: --exclude typo", "backup restore DIR/older --to DIR/noted")
	c.send("PUT", "/photos/edited", "newer")
	c.send("DELETE", "/photos/kept", "")

	const restore = "backup restore DIR/backup "
	c.run(ExitFailed, `(?s)is public through its policy.*may expire.*--yes`, restore)
	c.expectAnonymous("kept", http.StatusNotFound)
	c.run(0, "1 restored, 1 skipped", restore+"--yes --mapping DIR/ids")
	c.s.find(`"key":"kept"`, "cat ids")
	c.expectAnonymous("kept", http.StatusOK)
	c.expectAnonymous("mistake", http.StatusNotFound)
	c.run(ExitFailed, "earlier run with --at", restore+"photos/mistake --yes")

	c.s.runLines(`granary key delete leaked
		granary bucket private photos
		granary bucket lifecycle photos --remove expire`)
	settings := func() string { return c.run(0, "", "key list") + c.run(0, "", "bucket list --json") }
	before := settings()
	c.run(ExitFailed, "already belongs to a cluster", "init --from DIR/backup")
	c.run(0, "1 restored, 1 replaced, 1 already there", restore+"photos --at 1 --replace --yes")
	if after := settings(); after != before {
		t.Errorf("the settings have changed from\n%s\nto\n%s", before, after)
	}

	deleteBucket := func() {
		for key, history := range c.readState("photos") {
			for _, version := range history {
				c.send("DELETE", "/photos/"+key+"?versionId="+version[fieldID], "")
			}
		}
		c.send("DELETE", "/photos", "")
	}
	deleteBucket()
	// The cluster's last run went to the copy. Nothing else about this restore needs a confirmation.
	c.run(ExitFailed, `granary: the backup lacks the run.*rolled back\.\nNothing was restored`, restore)
	c.run(0, "(?s)without grants.*2 restored", restore+"--yes")
	c.run(0, "photos/secret", "bucket policy photos")
	c.expectAnonymous("kept", http.StatusForbidden)
	c.run(0, "", "bucket allow photos --key main --read --write --owner")
	deleteBucket()
	c.run(0, "", "bucket create photos --owner main")
	c.run(ExitFailed, "(?s)created anew.*gives access to main.*lacks.*Deny statements", restore)

	check, err := repository.Open(t.Context(), repository.Options{
		Passphrase:  c.s.secret,
		Destination: repository.Destination{Location: filepath.Join(c.dir, "older")},
	})
	c.must(err)
	defer check.Close()
	c.run(ExitFailed, "", "backup create DIR/older")
	c.s.find("the last backup to .*older failed", "granary status || true")
}

func TestUnfinishedRestoreRefusesChanges(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.at = "granary-data"
	s.startNode(s.at, "granary server")
	s.awaitStatus(func(statusapi.Status) bool { return true })
	in := clusterapi.InitRequest{From: &clusterapi.BackupOrigin{Run: "1"}}
	in.Params.Replicas = 1
	in.Zone = "z"
	in.Capacity = 1 << 30
	c := &testStore{t: t, dir: s.dir, env: s.env}
	server := app.NewSocketClient(filepath.Join(s.dir, s.at))
	if err := admin.InitCluster.Call(t.Context(), server, in, nil); err != nil {
		t.Fatal(err)
	}
	s.awaitStatus(func(status statusapi.Status) bool { return status.Ready }) // as granary init does
	for _, command := range []string{"key delete me", "bucket private photos", "token delete old", "mail user list"} {
		c.run(ExitFailed, "being restored", command)
	}
	request, _ := http.NewRequest("GET", server.Base+"/v1/mail/s3/", nil)
	response, err := server.HTTP.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if response.StatusCode == http.StatusOK {
		t.Error("the mail gateway has created its key, which the restore cannot replace")
	}
	c.run(0, "", "node confirm-recovery --incomplete --yes")
	c.run(0, "", "key create me")
}

func TestRecoveryPublishesNoDeletedFile(t *testing.T) {
	t.Parallel()
	lost := startBackedUpNode(t)
	lost.destroy()
	c := startBackupCluster(t, 1, "granary init --from "+filepath.Join(lost.dir, "backup"))
	c.s.nodes[c.s.at].awaitOutput("access key .*leaked")
	c.awaitBackupReminder() // nothing has scheduled backups on the new machine
	c.connect()
	c.expectAnonymous("kept", http.StatusOK)
	c.expectAnonymous("mistake", http.StatusNotFound)
}

// A recovery from an older run keeps the secrets of that run, but disables those that a later one has revoked.
func TestRecoveryAppliesLaterRevocations(t *testing.T) {
	t.Parallel()
	lost := startBackedUpNode(t)
	lost.s.runLines(`granary key create rotated
		granary user create anna
		granary user create bert
		granary token create script --scope read`)
	lost.run(0, "", "mail user add "+backupMailUser)
	lost.run(0, "Saved run 3", "backup create DIR/backup")
	secret := lost.s.find(`AWS_SECRET_ACCESS_KEY='([^']+)'`, "granary env --key rotated")
	lost.s.runLines(`granary key delete leaked
		granary key rotate rotated --overlap 0s
		granary user disable anna
		granary token delete script`)
	lost.run(0, "", "mail user remove --yes "+backupMailUser)
	lost.run(0, "Saved run 4", "backup create DIR/backup")
	lost.destroy()

	c := startBackupCluster(t, 1, "granary init --at 3 --from "+filepath.Join(lost.dir, "backup"))
	c.s.nodes[c.s.at].awaitOutput(`(?s)work again.*bert.*\(main\).*restored disabled` +
		`.*anna.*\(leaked\).*script.*stay revoked: main, recovery.*Restored 4`)
	c.run(0, "revoked:main,revoked:recovery", "mail user list")
	expectDisabled := func(want int) {
		t.Helper()
		listed := c.run(0, "", "key list --json") + c.run(0, "", "user list --json")
		if got := strings.Count(listed, `"disabled": true`); got != want {
			t.Errorf("%d are disabled, want %d:\n%s", got, want, listed)
		}
	}
	expectDisabled(3)
	if tokens := c.run(0, "", "token list"); strings.Contains(tokens, "script") {
		t.Errorf("the deleted token has returned:\n%s", tokens)
	}
	c.run(0, "enabled", "key enable rotated")
	expectDisabled(2)
	if got := c.s.find(`AWS_SECRET_ACCESS_KEY='([^']+)'`, "granary env --key rotated"); got != secret {
		t.Error("the key has the secret of the later run")
	}
}

// A recovery from an older run lists a group whose policy has changed since, and disables its members.
func TestRecoveryDisablesMembersOfChangedGroup(t *testing.T) {
	t.Parallel()
	lost := startBackedUpNode(t)
	policy := filepath.Join(lost.dir, "policy.json")
	writeTestFile(t, policy, `{"Version":"2012-10-17","Statement":[{"Effect":"Deny","Action":"s3:*","Resource":"*"}]}`)
	lost.s.runLines(`granary group create staff
		granary user create anna
		granary group add staff user/anna`)
	lost.run(0, "Saved run 3", "backup create DIR/backup")
	manifest := filepath.Join(lost.dir, "groups.toml")
	writeTestFile(t, manifest, "groups.staff.policy = 'policy.json'")
	lost.run(0, "Changes applied", "apply --yes -f "+manifest)
	lost.run(0, "Saved run 4", "backup create DIR/backup")
	lost.destroy()

	c := startBackupCluster(t, 1, "granary init --at 3 --from "+filepath.Join(lost.dir, "backup"))
	c.s.nodes[c.s.at].awaitOutput(`(?s)without scope.*group staff.*restored disabled.*user anna.*Restored`)
	c.run(0, `"disabled": true`, "user list --json")
}

// A recovery from an older run revives no grant, public access, share link or provider that a later run lacks.
func TestRecoveryAppliesLaterWithdrawals(t *testing.T) {
	t.Parallel()
	lost := startBackedUpNode(t)
	lost.s.runLines(`granary provider add gone https://127.0.0.1/gone --audience a --skip-check
		granary provider add kept https://127.0.0.1/kept --audience a --skip-check
		granary share create photos/kept --file --expires 7d
		granary share create photos/edited --file --expires 7d`)
	lost.run(0, "Saved run 3", "backup create DIR/backup")
	var links []peopleapi.ShareLink
	lost.must(json.Unmarshal([]byte(lost.run(0, "", "share list --json")), &links))
	lost.run(0, "", "share delete "+links[0].ID)
	lost.s.runLines(`granary provider remove gone
		granary bucket deny photos --key leaked --read
		granary bucket policy photos --delete`)
	lost.run(0, "Saved run 4", "backup create DIR/backup")
	lost.destroy()

	c := startBackupCluster(t, 1, "granary init --at 3 --from "+filepath.Join(lost.dir, "backup"))
	c.s.nodes[c.s.at].awaitOutput(`(?s)restored disabled.*/gone.*` + links[0].ID +
		`.*withdrawn.*photos: the grant of key .*photos: the policy.*Restored `)
	c.connect()
	c.expectAnonymous("kept", http.StatusForbidden)
	var b bucketapi.Bucket
	c.must(json.Unmarshal([]byte(c.run(0, "", "bucket info photos --json")), &b))
	if len(b.Grants) != 1 || b.Grants[0].Key != b.Owner || !strings.Contains(string(b.Policy), "Deny") {
		t.Errorf("the bucket has the grants %v and the policy %s", b.Grants, b.Policy)
	}
	if got := c.run(0, links[1].ID, "share list"); strings.Contains(got, links[0].ID) {
		t.Errorf("the deleted link has returned:\n%s", got)
	}
	c.run(0, `(?s)/gone[^}]*"jwks": "{\\"keys\\":\[\]}"`, "provider list --json")
	c.run(0, `kept .* fetched`, "provider list")
}

// A recovery from an older run gives strangers nothing that a later run has deleted, replaced or made private.
func TestRecoveryPublishesNothingWithdrawn(t *testing.T) {
	t.Parallel()
	lost := startBackupCluster(t, 1, "granary init")
	lost.run(0, "", "key create main")
	lost.connect()
	for _, b := range []string{"acls", "deleted", "edited", "excluded", "folder", "lan", "same", "shrunk"} {
		lost.run(0, "", "bucket create "+b+" --owner main")
		lost.run(0, "", "bucket acls "+b+" --enable")
		for _, key := range []string{"web/a", "web/b", "web/c", "x"} {
			if b == "acls" {
				lost.send("PUT", "/acls/"+key, "saved", "X-Amz-Acl: public-read")
			} else {
				lost.send("PUT", "/"+b+"/"+key, "saved")
			}
		}
		if b == "lan" {
			lost.send("PUT", "/lan?policy", `{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",`+
				`"Resource":"arn:aws:s3:::lan/*","Condition":{"IpAddress":{"aws:SourceIp":"127.0.0.0/8"}}}}`)
		} else if b != "acls" {
			lost.run(0, "", "bucket public "+b+" --prefix web/")
		}
	}
	lost.expectPublic(true, "lan/web/a")
	lost.run(0, "Saved run 1", "backup create DIR/backup --new")
	lost.send("PUT", "/acls/web/a?acl", "", "X-Amz-Acl: private")
	lost.send("DELETE", "/acls/web/b", "")
	lost.run(0, "", "bucket delete deleted --with-contents --yes")
	lost.send("PUT", "/edited/web/a", "redacted")
	lost.send("DELETE", "/folder/x", "")
	lost.send("DELETE", "/lan/web/a", "")
	lost.send("PUT", "/same/web/a", "saved")
	lost.send("DELETE", "/shrunk/web/a", "")
	lost.run(0, "Saved run 2", "backup create DIR/backup --exclude excluded")
	lost.destroy()

	c := startBackupCluster(t, 1, "granary init --at 1 --from "+filepath.Join(lost.dir, "backup"))
	c.s.nodes[c.s.at].awaitOutput(`(?s)block-public deleted --disable.*block-public shrunk --disable .*"web/a"` +
		`.*"acls/web/a" is restored without its public ACL.*Restored `)
	c.connect()
	c.expectPublic(false, "acls/web/a", "acls/web/b", "deleted/web/a", "edited/web/a", "lan/web/a", "shrunk/web/a")
	c.expectPublic(true, "acls/web/c", "excluded/web/a", "folder/web/a", "same/web/a")
	c.run(0, "", "bucket block-public deleted --disable")
	c.expectPublic(true, "deleted/web/a")
}

func (c backupCluster) expectPublic(want bool, paths ...string) {
	c.t.Helper()
	for _, path := range paths {
		response, err := http.Get(c.s3Client("").Endpoint + "/" + path)
		c.must(err)
		response.Body.Close()
		if (response.StatusCode == http.StatusOK) != want {
			c.t.Errorf("an anonymous GET of %s has status %d", path, response.StatusCode)
		}
	}
}

// The commands that are advised for an S3 destination work as they are printed, and without its key.
func TestAdviceForS3Destination(t *testing.T) {
	t.Parallel()
	offsite, c := startBackupCluster(t, 1, "granary init"), startBackupCluster(t, 1, "granary init")
	for _, n := range []backupCluster{offsite, c} {
		n.s.runLines("granary key create main\ngranary bucket create photos --owner main")
		n.connect()
	}
	c.env = append(slices.Clone(c.env), "GRANARY_BACKUP_SECRET="+offsite.key.Secret)
	to := offsite.s3Client("")
	where := to.Endpoint + "/photos --key " + to.Key + " --region " + to.Region
	c.send("PUT", "/photos/cat.jpg", "saved")
	c.run(0, "Saved run 1", "backup run --new "+where)
	c.send("DELETE", "/photos/cat.jpg", "")
	if text := c.run(0, "", "backup run --keep 5 "+where); strings.Count(text, "Run 1 has data since removed") != 1 {
		t.Errorf("want the kept run to be named once:\n%s", text)
	}

	c.run(0, `1 .* complete, kept`, "backup list photos/cat.jpg")
	c.run(0, "1 restored", "backup restore photos/cat.jpg --at 1")
	c.expectBackupWarnings("bucket-shrunk", "retention")
	status := c.s.awaitStatus(func(statusapi.Status) bool { return true }).Warnings.String()
	for _, command := range []string{"backup prune " + where + " --release 1",
		"backup retention " + where + " --keep 5 --keep-monthly 12"} {
		if !strings.Contains(status, command) {
			t.Errorf("the status does not advise %s:\n%s", command, status)
		}
		c.run(0, "", command)
	}
	c.expectBackupWarnings()
	c.run(0, "", "backup forget "+to.Endpoint+"/photos")
	c.run(ExitUsage, "needs its access key", "backup list "+to.Endpoint+"/photos")
}

// Each command that stores a destination refuses plain HTTP to a public host before it sends anything.
func TestPlainHTTPDestinationNeedsFlag(t *testing.T) {
	t.Parallel()
	c := startBackupCluster(t, 1, "granary init")
	c.s.runLines(`granary key create main
		granary bucket create photos --owner main`)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the destination has received %s %s", r.Method, r.URL)
	}))
	defer server.Close()
	url := " " + strings.Replace(server.URL, "127.0.0.1", "0.0.0.0", 1) + "/" // not private, but on this machine
	for _, command := range []string{"bucket notify photos" + url, "webhook set audit" + url, "alert add phone" + url,
		"backup create --new" + url + "bucket", "bucket replicate photos --key KEY" + url} {
		c.run(ExitFailed, "without TLS.*--allow-http", command)
	}

	// No bucket uses this webhook, so nothing is sent to it.
	c.run(0, "", "webhook set audit --allow-http"+url)
	c.run(0, "", "webhook set audit --new-secret"+url)
	c.s.find("without TLS to 0.0.0.0", "granary status || true")
}

// TestRestoreAsksAboutEncryptionAndMail also restores mail into a running cluster.
func TestRestoreAsksAboutEncryptionAndMail(t *testing.T) {
	t.Parallel()
	key, dest := filepath.Join(t.TempDir(), "key"), t.TempDir()
	if err := os.WriteFile(key, []byte(strings.Repeat("0123456789abcdef", 4)), 0o600); err != nil {
		t.Fatal(err)
	}
	lost := startBackupCluster(t, 1, "granary init --set encryption.key_file="+key)
	lost.run(0, "", "mail user add "+backupMailUser)
	lost.run(ExitFailed, "only as a whole", "backup create --new "+dest+" --exclude mail/"+backupMailUser)
	lost.run(0, "", "backup create --exclude scratch --new "+dest)
	lost.destroy()
	lost.run(ExitFailed, "(?s)was encrypted at rest.*left out scratch", "init --zone z --from "+dest)
	lost.run(0, "", "backup restore --to DIR/files "+dest)
	lost.run(0, "SNAPSHOT", "mail backup list DIR/files/_granary/mail")

	// A recovery does not apply the former configuration, which has the mail server's addresses.
	lost.s.startNode("recovered", "granary init --yes --zone z --from "+dest)
	lost.s.nodes["recovered"].awaitOutput("does not serve or receive mail")
	lost.s.stopNode("recovered")

	c := startBackupCluster(t, 1, "granary init")
	c.run(ExitFailed, "(?s)another cluster.*was encrypted at rest", "backup restore "+dest)
	c.run(0, "mail is restored for one user", "backup restore --yes "+dest)
	c.run(ExitFailed, "mail user add", "backup restore --yes "+dest+" mail/"+backupMailUser)
	c.run(0, "", "backup restore "+dest+" mail --at 1 --to DIR/files")
	c.run(0, "", "mail backup restore DIR/files/_granary/mail --user "+backupMailUser)
	c.openInbox().Close()
}

func TestMistypedBackupCommandIsNoFileName(t *testing.T) {
	s := &testStore{t: t, dir: t.TempDir()}
	for _, word := range []string{"", "craete", "snapshots", "granary.backup", "DIR/disk", "https://host/bucket"} {
		s.run(ExitUsage, "expected", "backup "+word)
	}
	s.run(ExitUsage, "expected a file", "backup save-settings DIR")
	s.run(ExitFailed, "no server is running", "backup save-settings saved")
}
