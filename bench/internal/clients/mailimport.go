//go:build linux

package clients

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"

	"granary/bench/cluster"
	"granary/bench/internal/dovecot"
	"granary/netsim/loopback"
)

const (
	importedUser     = "anna@localhost"
	importedPassword = "a long password of anna"
)

// mailImportTrial imports an account from Dovecot over TLS. Dovecot cannot read one message, and closes the connection
// when it is requested.
type mailImportTrial struct{}

func (mailImportTrial) label() string { return "import-dovecot" }

func (t mailImportTrial) run(ctx context.Context, e *testEnv) (cells []string, err error) {
	if err := e.installClient(ctx, "dovecot"); err != nil {
		return nil, err
	}
	old, err := dovecot.Start(ctx, dovecot.Options{Users: map[string]string{importedUser: importedPassword}})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, old.Close()) }()
	want, err := readOrFillAccount(old.IMAP, true)
	if err != nil {
		return nil, err
	}
	unreadable := filepath.Join(old.Folder, "mail", importedUser, "mailboxes/INBOX/dbox-Mails/u.2")
	if err := os.Chmod(unreadable, 0); err != nil {
		return nil, err
	}

	home := filepath.Join(e.runDir, t.label())
	ports, err := loopback.Reserve(3)
	if err != nil {
		return nil, err
	}
	store, _, err := cluster.StartDev(ctx, cluster.Options{
		Binary: e.binary,
		Folder: home,
		Env: []string{"SSL_CERT_FILE=" + old.Cert, "GRANARY_MAIL_IMAP_LISTEN=" + ports[0],
			"GRANARY_MAIL_LMTP_LISTEN=" + ports[1], "GRANARY_MAIL_SUBMISSION_LISTEN=" + ports[2]},
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	node, password := store.Nodes[0], filepath.Join(home, "password")
	if err := os.WriteFile(password, []byte(importedPassword), 0o600); err != nil {
		return nil, err
	}
	if _, err := node.RunCommand(ctx, "mail", "user", "add", importedUser, "--password-file", password); err != nil {
		return nil, err
	}

	args := []string{"mail", "import", importedUser, "--from", "imaps://" + old.IMAPS, "--password-file", password,
		"--from-password-file", password}
	if out, err := node.RunCommand(ctx, args...); err == nil || strings.Count(out, "UID") != 1 ||
		!strings.Contains(out, "INBOX: UID 2") {
		return nil, errors.Join(fmt.Errorf("the receipt does not name just the unreadable message:\n%s", out), err)
	}
	if err := os.Chmod(unreadable, 0o600); err != nil {
		return nil, err
	}
	if _, err := node.RunCommand(ctx, args...); err != nil {
		return nil, err
	}
	if got, err := readOrFillAccount(ports[0], false); !slices.Equal(got, want) {
		return nil, errors.Join(fmt.Errorf("granary has %q, want %q", got, want), err)
	}
	return []string{"2.3", "mail with dates and flags, one message unreadable at first"}, nil
}

// readOrFillAccount describes the messages of importedUser at an IMAP server, after it has added some if fill is set.
func readOrFillAccount(address string, fill bool) (lines []string, err error) {
	c, err := imapclient.DialInsecure(address, nil)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if err := c.Login(importedUser, importedPassword).Wait(); err != nil {
		return nil, err
	}
	for _, mailbox := range []string{"INBOX", "Work"} {
		if fill {
			if err := fillMailbox(c, mailbox); err != nil {
				return nil, err
			}
		}
		if _, err := c.Select(mailbox, nil).Wait(); err != nil {
			return nil, err
		}
		all, err := c.Fetch(imap.UIDSet{{Start: 1}}, &imap.FetchOptions{
			Flags:        true,
			InternalDate: true,
			BodySection:  []*imap.FetchItemBodySection{{Peek: true}},
		}).Collect()
		if err != nil {
			return nil, err
		}
		for _, m := range all {
			lines = append(lines, fmt.Sprint(mailbox, m.InternalDate.Unix(), slices.Contains(m.Flags, "todo"),
				string(m.BodySection[0].Bytes)))
		}
	}
	slices.Sort(lines)
	return lines, nil
}

func fillMailbox(c *imapclient.Client, mailbox string) error {
	_ = c.Create(mailbox, nil).Wait() // it may exist
	for n := range 5 {
		text := fmt.Sprintf("Subject: %s %d\r\n\r\nHello.\r\n", mailbox, n)
		w := c.Append(mailbox, int64(len(text)), &imap.AppendOptions{
			Time:  time.Unix(1e9+int64(n), 0),
			Flags: []imap.Flag{"todo"}[:n%2],
		})
		_, writeErr := io.WriteString(w, text)
		closeErr := w.Close()
		if _, err := w.Wait(); errors.Join(writeErr, closeErr, err) != nil {
			return errors.Join(writeErr, closeErr, err)
		}
	}
	return nil
}
