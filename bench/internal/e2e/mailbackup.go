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

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"

	"granary/bench/cluster"
)

// runMailBackupScenario backs mail up while checkpoints are written and swept, loses all zones, and restores it.
func runMailBackupScenario(ctx context.Context, s *testEnv) {
	s.printHeading("A mail backup, and its restore after the loss of all zones")
	folder := filepath.Join(s.folder, "mailbackup")
	lost := &mailCluster{folder: filepath.Join(folder, "lost")}
	fresh := &mailCluster{folder: filepath.Join(folder, "new")}
	var vault *cluster.Cluster
	var want []string
	var validity uint32
	backup, files := filepath.Join(folder, "backup"), filepath.Join(folder, "files")
	run := func(n *cluster.Node, line string, args ...string) error {
		_, err := runWithInput(ctx, n.Binary(), n.Env(), line, args...)
		return err
	}
	_ = s.runStep("three nodes serve mail, and another store takes the backups", func() (err error) {
		if vault, _, err = cluster.StartDev(ctx, cluster.Options{Binary: s.binary, Folder: folder}); err != nil {
			return err
		}
		return lost.start(ctx, s.binary)
	}) && s.runStep("a backup succeeds while checkpoints are swept", func() error {
		return withIMAP(lost.imap[0], mailPassword, func(c *imapclient.Client) (err error) {
			if err := fillMailboxes(c, lost.lmtp); err != nil {
				return err
			}
			if want, validity, err = fetchMailbox(c, "INBOX"); err != nil {
				return err
			}
			const passphrase = "a passphrase for tests"
			if err := run(lost.Nodes[2], passphrase, "backup", "create", backup, "--new", "--allow-local"); err != nil {
				return err
			}
			err = whileCheckpointing(c, func() error {
				return run(lost.Nodes[1], passphrase, "backup", "create", backup)
			})
			return errors.Join(err, run(lost.Nodes[1], passphrase, "backup", "restore", backup, "mail", "--to", files),
				checkSnapshotHasCheckpoint(filepath.Join(files, "_granary", "mail")),
				run(vault.Nodes[0], "", "import", filepath.Join(files, "_granary"), "demo", "--skip", "dates"))
		})
	}) && s.runStep("all zones are lost, and a new cluster restores the backup without a password", func() error {
		if err := errors.Join(lost.Close(), os.RemoveAll(lost.folder), fresh.startNodes(ctx, s.binary)); err != nil {
			return err
		}
		return run(fresh.Nodes[0], vault.Key.Secret, "mail", "backup", "restore",
			"http://"+vault.Nodes[0].S3+"/demo/mail", "--key", vault.Key.ID)
	}) && s.runStep("a client finds every message with its flags, under a new UIDVALIDITY", func() error {
		return withIMAP(fresh.imap[1], mailPassword, func(c *imapclient.Client) error {
			got, now, err := fetchMailbox(c, "INBOX")
			if err == nil && (len(got) != 3 || !slices.Equal(got, want) || now <= validity) {
				return fmt.Errorf("INBOX has %q and UIDVALIDITY %d, but had %q and %d", got, now, want, validity)
			}
			bulk, selectErr := c.Select("Archive", nil).Wait()
			if selectErr == nil && bulk.NumMessages != bulkMessages {
				return fmt.Errorf("%d archived messages, want %d", bulk.NumMessages, bulkMessages)
			}
			return errors.Join(err, selectErr)
		})
	})
	for _, c := range []*cluster.Cluster{vault, lost.Cluster, fresh.Cluster} {
		if c != nil {
			c.Close()
		}
	}
}

// checkSnapshotHasCheckpoint checks that a backup directory has one snapshot of the user, and that a checkpoint
// had been written by then.
func checkSnapshotHasCheckpoint(dir string) error {
	files, _ := filepath.Glob(filepath.Join(dir, "mail-*", "snapshots", "*"))
	if len(files) != 1 {
		return fmt.Errorf("the snapshots are %q, want one", files)
	}
	data, err := os.ReadFile(files[0])
	if err == nil && !strings.Contains(string(data), "state/") {
		return errors.New("the snapshot has no checkpoint")
	}
	return err
}

// runWithInput runs a program with one line of standard input, and returns its output.
func runWithInput(ctx context.Context, program string, env []string, line string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = env
	cmd.Stdin = strings.NewReader(line + "\n")
	cmd.SysProcAttr = cluster.DieWithParent()
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return string(out), err
}

// withIMAP calls f with a session of mailUser.
func withIMAP(addr, password string, f func(*imapclient.Client) error) error {
	c, err := imapclient.DialInsecure(addr, nil)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.Login(mailUser, password).Wait(); err != nil {
		return err
	}
	return f(c)
}

// deliverText delivers a message to mailUser over LMTP.
func deliverText(addr, text string) error { return sendText(addr, text, "LHLO e2e") }

// sendText sends a message from and to mailUser over SMTP or LMTP, after the commands that open the session.
func sendText(addr, text string, opening ...string) error {
	c, err := textproto.Dial("tcp", addr)
	if err != nil {
		return err
	}
	defer c.Close()
	_, _, err = c.ReadResponse(2)
	for _, line := range append(opening, "MAIL FROM:<"+mailUser+">", "RCPT TO:<"+mailUser+">", "DATA", text+"\r\n.") {
		class := 2
		if line == "DATA" {
			class = 3
		}
		if err == nil {
			err = c.PrintfLine("%s", line)
		}
		if err == nil {
			_, _, err = c.ReadResponse(class)
		}
	}
	return err
}

// bulkMessages is the size of a mailbox in which about 60 changes to all messages cause a checkpoint.
const bulkMessages = 1 << 14

var allMessages = imap.SeqSet{{Start: 1}}

// fillMailboxes delivers three messages, flags one, and fills Archive with bulkMessages copies of another.
func fillMailboxes(c *imapclient.Client, lmtp []string) error {
	for i, addr := range lmtp {
		if err := deliverText(addr, fmt.Sprintf("Subject: number %d\r\n\r\nHello.", i)); err != nil {
			return err
		}
	}
	_, err := c.Select("INBOX", nil).Wait()
	flags := &imap.StoreFlags{Op: imap.StoreFlagsAdd, Flags: []imap.Flag{imap.FlagFlagged, "urgent"}}
	err = errors.Join(err, c.Store(imap.SeqSetNum(2), flags, nil).Close())
	for n, set := 1, imap.SeqSetNum(1); err == nil && n <= bulkMessages; n, set = 2*n, allMessages {
		if _, err = c.Copy(set, "Archive").Wait(); err == nil {
			_, err = c.Select("Archive", nil).Wait()
		}
	}
	return err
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

// fetchMailbox returns the flags and content of each message in a mailbox, and its UIDVALIDITY.
func fetchMailbox(c *imapclient.Client, name string) (all []string, validity uint32, err error) {
	box, err := c.Select(name, nil).Wait()
	if err != nil {
		return nil, 0, err
	}
	whole := &imap.FetchItemBodySection{Peek: true}
	list, err := c.Fetch(allMessages,
		&imap.FetchOptions{Flags: true, BodySection: []*imap.FetchItemBodySection{whole}}).Collect()
	for _, m := range list {
		all = append(all, fmt.Sprintf("%v %s", m.Flags, m.FindBodySection(whole)))
	}
	return all, box.UIDValidity, err
}
