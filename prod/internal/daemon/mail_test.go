package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"
	"github.com/emersion/go-smtp"

	coremail "granary/core/mail"
	"granary/core/rt"
	"granary/prod/internal/config"
	"granary/prod/internal/mail"
)

// withMail gives a node listeners for mail, on free ports.
func withMail(_ int, c *config.Config) {
	c.Mail.IMAPListen, c.Mail.LMTPListen = "127.0.0.1:0", "127.0.0.1:0"
}

// deliver gives a message to an LMTP listener.
func deliver(network, addr, from, to, message string) error {
	conn, err := net.Dial(network, addr)
	if err != nil {
		return err
	}
	c := smtp.NewClientLMTP(conn)
	defer c.Close()
	return c.SendMail(from, []string{to}, strings.NewReader(message))
}

// logIn returns an IMAP client that the end of the test closes.
func logIn(t *testing.T, addr, user, password string) (*imapclient.Client, error) {
	t.Helper()
	c, err := imapclient.DialInsecure(addr, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c, c.Login(user, password).Wait()
}

// TestDevMail checks that the mail user of a --dev store is created on first use and persists. Mail works
// without a K2V listener, despite client rate limits, and after its access key is rotated. The audit log
// records logins but not the internal requests.
func TestDevMail(t *testing.T) {
	opts := options(t.TempDir())
	c, socket := &opts.Config, filepath.Join(t.TempDir(), "lmtp")
	c.S3.RequestRate = 1
	c.S3.ByteRate = 1 << 10
	c.S3.MaxBuckets = 1
	c.Audit.File = filepath.Join(t.TempDir(), "audit")
	c.Mail.IMAPSListen, c.Mail.LMTPListen = "127.0.0.1:0", socket
	cert, key, trust := selfSigned(t)
	c.Mail.TLSCert, c.Mail.TLSKey = cert, key
	stale, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		t.Fatal(err)
	}
	stale.SetUnlinkOnClose(false)
	stale.Close()

	d := start(t, opts)
	if all, err := d.node.Buckets().LocalBuckets(); len(all) != 1 {
		t.Errorf("before mail is used: %d buckets, %v", len(all), err)
	}
	message := "Subject: a\r\n\r\n" + strings.Repeat("text\r\n", 10_000)
	for range 3 {
		err := deliver("unix", socket, "", DevMailAddress, message)
		if err == nil {
			_, err = d.node.Identities().RotateKey(t.Context(), coremail.AccessKeyID, 0)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	password := d.DevCredentials().MailPassword()
	d.StopWithShortTimeout()

	d = start(t, opts)
	client, err := imapclient.DialTLS(d.MailSettings().Listen[config.IMAPS],
		&imapclient.Options{TLSConfig: &tls.Config{RootCAs: trust}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := client.Login(DevMailAddress, password).Wait(); err != nil {
		t.Fatal(err)
	}
	if box, err := client.Select("INBOX", nil).Wait(); err != nil || box.NumMessages != 3 {
		t.Errorf("INBOX: %+v, %v", box, err)
	}
	if err := d.StopWithShortTimeout(); err != nil {
		t.Errorf("stop with a client: %v", err)
	}
	lines, err := os.ReadFile(c.Audit.File)
	if strings.Count(string(lines), "\n") != 1 || !strings.Contains(string(lines), `"key":"demo@localhost"`) {
		t.Errorf("the audit has %s, %v", lines, err)
	}
}

// TestMailWithoutCluster checks that a node that is not ready gives mail clients only temporary failures.
func TestMailWithoutCluster(t *testing.T) {
	opts := options(t.TempDir())
	opts.Dev, opts.Config.Peers.Listen = false, "127.0.0.1:0"
	withMail(0, &opts.Config)
	listen := start(t, opts).MailSettings().Listen
	var later *smtp.SMTPError
	if err := deliver("tcp", listen[config.LMTP], "", DevMailAddress, "\r\n"); !errors.As(err, &later) ||
		later.Code != 451 {
		t.Errorf("LMTP: %v", err)
	}
	var refused *imap.Error
	if _, err := logIn(t, listen[config.IMAP], DevMailAddress, "a"); !errors.As(err, &refused) ||
		refused.Code != imap.ResponseCodeUnavailable {
		t.Errorf("IMAP: %v", err)
	}
}

// TestMailKey checks that nodes that create the mail access key concurrently can all use it immediately, and
// that it cannot be deleted.
func TestMailKey(t *testing.T) {
	ds := startThreeDaemons(t)
	err := rt.Each(t.Context(), ds[0].env, "create", 3, 3, func(ctx context.Context, i int) error {
		if err := ds[i].mail.Prepare(ctx); err != nil {
			return err
		}
		b := mail.NewStoreConfig(ds[i].env, ds[i].mail).S3
		b.Name = fmt.Sprint("mail-", i)
		return b.CreateBucket(ctx)
	})
	if err != nil {
		t.Fatal(err)
	}
	r, _ := http.NewRequest("DELETE", "http://granary/v1/keys/"+coremail.AccessKeyID, nil)
	answer, err := overSocket(ds[0]).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if text, _ := io.ReadAll(answer.Body); answer.StatusCode != http.StatusConflict {
		t.Errorf("delete the key: %d %s", answer.StatusCode, text)
	}
}
