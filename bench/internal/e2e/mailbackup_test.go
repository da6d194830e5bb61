package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/textproto"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"

	"granary/bench/cluster"
	"granary/bench/internal/proctest"
)

// TestMailBackup backs mail up while checkpoints are written and swept, loses all zones, and restores it.
func TestMailBackup(test *testing.T) {
	const passphrase = "a passphrase for tests"
	t := proctest.StartParallel(test)
	backup, files := filepath.Join(t.Dir, "backup"), filepath.Join(t.Dir, "files")
	run := func(n *cluster.Node, line string, args ...string) error {
		_, err := runWithInput(t.Context(), n.Binary(), n.Env(), line, args...)
		return err
	}
	vault, lost := t.StartDev(t.Options()), startMailCluster(t, t.Binary)
	t.Must(lost.Nodes[0].AddMailUser(t.Context(), mailUser, mailPassword))
	session := logIn(t, lost.imap[0], mailPassword)
	fillMailboxes(t, session, lost.lmtp)
	want, validity := fetchInbox(t, session)

	t.Log("a backup succeeds while checkpoints are swept")
	t.Must(run(lost.Nodes[2], passphrase, "backup", "create", backup, "--new", "--allow-local"))
	t.Must(whileCheckpointing(session, func() error {
		return run(lost.Nodes[1], passphrase, "backup", "create", backup)
	}))
	t.Must(run(lost.Nodes[1], passphrase, "backup", "restore", backup, "mail", "--to", files))
	snapshots := t.Get(filepath.Glob(filepath.Join(files, "_granary", "mail", "mail-*", "snapshots", "*")))
	if len(snapshots) != 1 || !strings.Contains(string(t.Get(os.ReadFile(snapshots[0]))), "state/") {
		t.Fatalf("the snapshots are %q, want one that has a checkpoint", snapshots)
	}
	t.Must(run(vault.Nodes[0], "", "import", filepath.Join(files, "_granary"), "demo", "--skip", "dates"))

	t.Log("all zones are lost, and a new cluster restores the backup without a password")
	t.Must(lost.Close())
	t.Must(os.RemoveAll(lost.folder))
	fresh := startMailCluster(t, t.Binary)
	t.Must(run(fresh.Nodes[0], vault.Key.Secret, "mail", "backup", "restore", "http://"+vault.Nodes[0].S3+"/demo/mail",
		"--key", vault.Key.ID))

	t.Log("a client finds every message with its flags, under a new UIDVALIDITY")
	session = logIn(t, fresh.imap[1], mailPassword)
	if got, now := fetchInbox(t, session); len(got) != 3 || !slices.Equal(got, want) || now <= validity {
		t.Errorf("INBOX has %q and UIDVALIDITY %d, but had %q and %d", got, now, want, validity)
	}
	if bulk := t.Get(session.Select("Archive", nil).Wait()); bulk.NumMessages != bulkMessages {
		t.Errorf("%d archived messages, want %d", bulk.NumMessages, bulkMessages)
	}
}

// runWithInput runs a program with one line of standard input, and returns its output.
func runWithInput(ctx context.Context, program string, env []string, line string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = env
	cmd.Stdin = strings.NewReader(line + "\n")
	cmd.SysProcAttr = cluster.DieWithParent()
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s", filepath.Base(program), strings.Join(args, " "), err, out)
	}
	return string(out), err
}

// dialIMAP opens a connection that lasts until the test ends, unless the caller closes it.
func dialIMAP(t *proctest.T, addr string) *imapclient.Client {
	c := t.Get(imapclient.DialInsecure(addr, nil))
	t.Cleanup(func() { c.Close() })
	return c
}

// logIn is like dialIMAP, and starts a session of mailUser.
func logIn(t *proctest.T, addr, password string) *imapclient.Client {
	c := dialIMAP(t, addr)
	t.Must(c.Login(mailUser, password).Wait())
	return c
}

// deliverText delivers a message to mailUser over LMTP.
func deliverText(t *proctest.T, addr, text string) { sendText(t, addr, text, "LHLO e2e") }

// sendText sends a message from and to mailUser over SMTP or LMTP, after the commands that open the session.
func sendText(t *proctest.T, addr, text string, opening ...string) {
	c := t.Get(textproto.Dial("tcp", addr))
	defer c.Close()
	_, _, err := c.ReadResponse(2)
	t.Must(err)
	for _, line := range append(opening, "MAIL FROM:<"+mailUser+">", "RCPT TO:<"+mailUser+">", "DATA", text+"\r\n.") {
		class := 2
		if line == "DATA" {
			class = 3
		}
		t.Must(c.PrintfLine("%s", line))
		_, _, err = c.ReadResponse(class)
		t.Must(err)
	}
}

// bulkMessages is the size of a mailbox in which about 60 changes to all messages cause a checkpoint.
const bulkMessages = 1 << 14

var allMessages = imap.SeqSet{{Start: 1}}

// fillMailboxes delivers three messages, flags one, and fills Archive with bulkMessages copies of another.
func fillMailboxes(t *proctest.T, c *imapclient.Client, lmtp []string) {
	for i, addr := range lmtp {
		deliverText(t, addr, fmt.Sprintf("Subject: number %d\r\n\r\nHello.", i))
	}
	t.Get(c.Select("INBOX", nil).Wait())
	flags := &imap.StoreFlags{Op: imap.StoreFlagsAdd, Flags: []imap.Flag{imap.FlagFlagged, "urgent"}}
	t.Must(c.Store(imap.SeqSetNum(2), flags, nil).Close())
	for n, set := 1, imap.SeqSetNum(1); n <= bulkMessages; n, set = 2*n, allMessages {
		t.Get(c.Copy(set, "Archive").Wait())
		t.Get(c.Select("Archive", nil).Wait())
	}
}

// whileCheckpointing calls f again and again, while it causes at least two checkpoints of Archive.
func whileCheckpointing(c *imapclient.Client, f func() error) error {
	_, err := c.Select("Archive", nil).Wait()
	done := make(chan error, 1)
	start := func() { go func() { done <- f() }() }
	start()
	last := false // the running call began after the checkpoints
	for i := 0; err == nil; i++ {
		op := []imap.StoreFlagsOp{imap.StoreFlagsAdd, imap.StoreFlagsDel}[i%2]
		err = c.Store(allMessages, &imap.StoreFlags{Op: op, Silent: true, Flags: []imap.Flag{imap.FlagSeen}},
			&imap.StoreOptions{}).Close()
		select {
		case result := <-done:
			if result != nil || last {
				return errors.Join(err, result)
			}
			last = i > 130
			start()
		default:
		}
	}
	return errors.Join(err, <-done)
}

// fetchInbox returns the flags and content of each message in INBOX, and its UIDVALIDITY.
func fetchInbox(t *proctest.T, c *imapclient.Client) (all []string, validity uint32) {
	box := t.Get(c.Select("INBOX", nil).Wait())
	whole := &imap.FetchItemBodySection{Peek: true}
	options := &imap.FetchOptions{Flags: true, BodySection: []*imap.FetchItemBodySection{whole}}
	for _, m := range t.Get(c.Fetch(allMessages, options).Collect()) {
		all = append(all, fmt.Sprintf("%v %s", m.Flags, m.FindBodySection(whole)))
	}
	return all, box.UIDValidity
}
