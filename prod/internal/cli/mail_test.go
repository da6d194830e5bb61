package cli

import (
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"
	"github.com/emersion/go-sasl"
	"github.com/emersion/go-smtp"

	k2v "granary/core/api/k2v/client"
	"granary/core/s3/auth"
	"granary/prod/internal/config"
)

// TestMail runs all mail commands for one user against a --dev store.
func TestMail(t *testing.T) {
	const alice = "alice@example.org"
	dir := t.TempDir()
	server := startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0")
	demo := server.awaitOutput(`(?s)demo@localhost, password (\w+)\s+imap://(\S+), lmtp://(\S+), ` +
		`submission://(\S+).*Ctrl-C`)
	// want runs a command with one line of input, and returns the submatches of a pattern in its output.
	want := func(code int, in, command, pattern string) []string {
		t.Helper()
		got, text := startGranaryWithInput(t, dir, in+"\n", strings.Fields(command)...).awaitExit()
		found := regexp.MustCompile("(?s)" + pattern).FindStringSubmatch(text)
		if got != code || found == nil {
			t.Fatalf("%s: exit %d, want %d and %q:\n%s", command, got, code, pattern, text)
		}
		return found
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	inbox := func(addr, password string) (*imapclient.Client, uint32) {
		t.Helper()
		c, err := imapclient.DialInsecure(addr, nil)
		check(err)
		t.Cleanup(func() { c.Close() })
		check(c.Login(alice, password).Wait())
		box, err := c.Select("INBOX", nil).Wait()
		check(err)
		return c, box.NumMessages
	}
	want(0, "", "status", "mail +imap://"+demo[2])
	want(0, "", "mail settings mbsync", "User demo@localhost\nPass "+demo[1])
	want(0, "", "mail settings mutt "+alice, "set folder = 'imap://"+demo[2])

	recovery := want(0, "first", "mail user add "+alice+" --quota 1G", `\n  (\S+)\n`)[1]
	want(0, "", "mail user alias "+alice+" info@example.org", "delivered to")
	want(ExitFailed, "", "mail user alias demo@localhost info@example.org --remove", "not an alias of")
	want(0, "", "mail user quota "+alice+" 2G", "2.0 GB")
	phone := want(0, recovery, "mail user passwd "+alice+" --device phone", `\n  (\S+)\n`)[1]
	bucket := want(0, "", "mail user list", alice+` +info@example.org +2.0 GB +main,phone,recovery +(\S+)`)[1]

	conn, err := net.Dial("tcp", demo[3])
	check(err)
	defer conn.Close()
	check(smtp.NewClientLMTP(conn).SendMail("", []string{"info@example.org"},
		strings.NewReader("\r\nhi\r\n")))
	want(0, phone, "mail import demo@localhost --from imap://alice%40example.org@"+demo[2],
		`INBOX +INBOX +1 +0 +1 .*All messages`)
	c, _ := inbox(demo[2], phone)
	check(c.Store(imap.SeqSetNum(1), &imap.StoreFlags{Flags: []imap.Flag{imap.FlagDeleted}}, nil).Close())
	check(c.Expunge().Close())
	want(0, phone, "mail restore "+alice+" --since 1h", "Restored 1 message")

	check(os.WriteFile(filepath.Join(dir, "new"), []byte("second\n"), 0o600))
	want(0, "first", "mail user rekey "+alice+" --new-password-file new", "recovery key")
	want(ExitFailed, phone, "mail check "+alice, "wrong address or password")
	want(0, "", "mail check "+alice+" --password-file new", "Checked 1 message: 0 errors")

	key := want(0, "", "key create home", `key id   (\S+)\nsecret   (\S+)`)
	t.Setenv("AWS_ACCESS_KEY_ID", key[1])
	t.Setenv("AWS_SECRET_ACCESS_KEY", key[2])
	at := server.awaitOutput(`(?s)endpoint +(\S+).*k2v +(\S+)`)
	serve := "mail serve --listen 127.0.0.1:0 --submission-listen 127.0.0.1:0 --bucket " + bucket +
		" --web-listen 127.0.0.1:0 --endpoint " + at[1] + " --k2v-endpoint " + at[2]
	want(ExitFailed, "", serve, "lacks the write permission")
	want(0, "", "bucket allow "+bucket+" --key home --read --write", "")
	restore := "mail restore " + alice + " --password-file new --since 20d --bucket " + bucket +
		" --endpoint " + at[1] + " --k2v-endpoint " + at[2]
	since, err := time.Parse(time.DateOnly, want(0, "", restore, `deleted since (\d+-\d+-\d+)`)[1])
	check(err)
	if days := int(time.Since(since).Hours() / 24); days < 20 {
		t.Errorf("mail restore looked back %d days, want 20", days)
	}
	// The relay is the store's own submission port, and the demo user the recipient.
	home := startGranary(t, dir, strings.Fields(serve+" --relay-password-file new --relay smtp://alice%40example.org@"+
		demo[4])...)
	local := home.awaitOutput(`(?s)smtp://(\S+) and imap://(\S+)\..*(http://\S+)\n`)
	if _, n := inbox(local[2], "second"); n != 1 {
		t.Errorf("%d messages at home", n)
	}
	sender, err := smtp.Dial(local[1])
	check(err)
	check(sender.Auth(sasl.NewPlainClient("", alice, "second")))
	check(sender.SendMail(alice, []string{"demo@localhost"}, strings.NewReader("From: "+alice+"\r\n\r\nhi\r\n")))
	check(sender.Quit())
	want(0, "", "mail check demo@localhost", "Checked 2 messages")
	page, err := http.PostForm(local[3], url.Values{
		"address":  {alice},
		"password": {"second"},
		"action":   {"AddDevice"},
		"device":   {"laptop"},
	})
	check(err)
	check(page.Body.Close())
	want(0, "", "mail user list", "laptop,main,recovery")
	local = home.suspendAndAwait(`imap://(\S+)\. `)
	if _, n := inbox(local[1], "second"); n != 1 {
		t.Errorf("%d messages at home after a suspension, want 1", n)
	}
	home.signal(syscall.SIGINT)
	if code, text := home.awaitExit(); code != 0 {
		t.Errorf("mail serve: exit %d: %s", code, text)
	}

	// The store loses the log of the INBOX.
	items := k2v.Client{
		HTTP:     http.DefaultClient,
		Endpoint: at[2],
		Region:   config.Default().S3.RegionName(),
		Bucket:   bucket,
		Key:      auth.KeyID(key[1]),
		Secret:   auth.Secret(key[2]),
		Now:      time.Now,
	}
	_, err = items.DeleteBatch(t.Context(), []k2v.DeleteRange{{PK: "box/1"}})
	check(err)
	want(0, "second", "mail check "+alice, "Checked 0 messages.*Found 1 unreferenced message.*STORED")
	want(ExitUsage, "", "mail check "+alice+" --purge", "--yes")
	want(0, "second", "mail check "+alice+" --purge --yes", "Purged 0 .*Kept 1 message")
	want(0, "second", "mail check "+alice+" --restore", "Restored 0 .*Skipped 1 message")
	want(0, "second", "mail check "+alice+" --json", `"messages": ?0,.*"unreferenced": ?\[\s*\{`)

	want(ExitUsage, "", "mail user remove "+alice, "--yes")
	want(0, "", "mail user remove "+alice+" --yes", "Removed")
	want(ExitFailed, "", "bucket info "+bucket, "no such bucket")
}

// TestMailOnFullDisk deletes a message as mail clients do, and follows the advice of the status to remove it.
func TestMailOnFullDisk(t *testing.T) {
	dir := t.TempDir()
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	serve := func(reserve string) (c *imapclient.Client, stop func()) {
		server := startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0", "--set=data.reserve="+reserve)
		demo := server.awaitOutput(`(?s)demo@localhost, password (\w+)\s+imap://(\S+), .*Ctrl-C`)
		c, err := imapclient.DialInsecure(demo[2], nil)
		check(c, err)
		check(nil, c.Login("demo@localhost", demo[1]).Wait())
		return c, func() {
			c.Close()
			server.signal(syscall.SIGINT)
			server.awaitExit()
		}
	}

	c, stop := serve("1M")
	upload := c.Append("INBOX", 4, nil)
	check(upload.Write([]byte("\r\nhi")))
	check(nil, upload.Close())
	check(upload.Wait())
	stop()

	c, stop = serve("1000T")
	defer stop()
	check(c.Select("INBOX", nil).Wait())
	check(c.Move(imap.SeqSetNum(1), "Trash").Wait())
	check(c.Select("Trash", nil).Wait())
	check(c.Store(imap.SeqSetNum(1), &imap.StoreFlags{Flags: []imap.Flag{imap.FlagDeleted}}, nil).Collect())
	check(c.Expunge().Collect())
	check(nil, c.Delete("Archive").Wait())
	for _, step := range [][2]string{
		{"status", "granary mail purge ADDRESS`"},
		{"mail purge demo@localhost", "confirm with --yes"},
		{"mail purge demo@localhost --yes", "Purged 1 deleted message"},
	} {
		if _, text := startGranary(t, dir, strings.Fields(step[0])...).awaitExit(); !strings.Contains(text, step[1]) {
			t.Errorf("%s: want %q:\n%s", step[0], step[1], text)
		}
	}
}
