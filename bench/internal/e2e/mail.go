package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"granary/bench/cluster"
	"granary/netsim/loopback"
)

const (
	mailUser     = "alice@example.org"
	mailPassword = "correct-horse-battery"
)

// mbsyncrc is a format string for mbsync's configuration, with host, port, user, password and maildir as
// arguments. mbsync fails if UIDVALIDITY changes.
const mbsyncrc = `IMAPStore far
Host %s
Port %s
User %s
Pass %s
SSLType None
AuthMechs LOGIN

MaildirStore near
Inbox %s

Channel inbox
Far :far:
Near :near:
Create Near
Expunge Both
SyncState *
`

// mailCluster is a cluster that serves mail.
type mailCluster struct {
	*cluster.Cluster
	folder          string
	imap, lmtp, web []string // host:port of each node
}

// runMailScenario syncs one mailbox through changing nodes, of which one is killed.
func runMailScenario(ctx context.Context, s *testEnv) {
	s.printHeading("Mail on three nodes, of which one is killed")
	absent := false
	for _, program := range []string{"mbsync", "swaks", "curl"} {
		if _, err := exec.LookPath(program); err != nil {
			s.skipClient(program)
			absent = true
		}
	}
	if absent {
		return
	}
	p := &mailCluster{folder: filepath.Join(s.folder, "mail")}
	s.runClientSteps("mbsync with swaks", func() {
		_ = s.runStep("three nodes serve mail for a user", func() error { return p.start(ctx, s.binary) }) &&
			s.runStep("each node accepts a message by LMTP, and mbsync fetches all from the first", func() error {
				return errors.Join(p.deliverMessage(ctx, 0, "one"), p.deliverMessage(ctx, 1, "two"),
					p.deliverMessage(ctx, 2, "three"), p.syncMaildir(ctx, 0, "laptop", "one:", "three:", "two:"))
			}) &&
			s.runStep("that node is killed: mbsync continues on another, in both directions", func() error {
				return errors.Join(p.Nodes[0].Kill(ctx), p.deliverMessage(ctx, 1, "four"), p.editMaildir("laptop"),
					p.syncMaildir(ctx, 2, "laptop", messagesAfterEdits...))
			}) &&
			s.runStep("the node restarts and has all changes", func() error {
				_, err := p.Nodes[0].Restart(ctx)
				return errors.Join(err, p.syncMaildir(ctx, 0, "desktop", messagesAfterEdits...))
			}) &&
			s.runStep("a user adds a rule on one node's account page, and another node files mail by it", func() error {
				return errors.Join(p.addArchiveRule(ctx, "news"), p.deliverMessage(ctx, 1, "news"),
					p.syncMaildir(ctx, 2, "desktop", messagesAfterEdits...), p.checkArchive(ctx, 2, "news"))
			})
	})
	if p.Cluster != nil {
		s.runStep("SIGTERM ends all three cleanly", func() error { return errors.Join(p.Stop(ctx), p.Close()) })
	}
}

func (c *mailCluster) start(ctx context.Context, binary string) error {
	if err := c.startNodes(ctx, binary); err != nil {
		return err
	}
	return c.Nodes[0].AddMailUser(ctx, mailUser, mailPassword)
}

func (c *mailCluster) startNodes(ctx context.Context, binary string) error {
	ports, err := loopback.Reserve(9)
	if err != nil {
		return err
	}
	c.imap = ports[:3]
	c.lmtp = ports[3:6]
	c.web = ports[6:]
	node := func(i int) cluster.Options {
		return cluster.Options{
			Binary: binary,
			Folder: c.folder,
			Env: []string{"GRANARY_MAIL_IMAP_LISTEN=" + c.imap[i], "GRANARY_MAIL_LMTP_LISTEN=" + c.lmtp[i],
				"GRANARY_WEB_LISTEN=" + c.web[i], "GRANARY_MAIL_HOST=localhost"},
		}
	}
	if c.Cluster, err = cluster.StartFirstNode(ctx, node(0), 3); err != nil {
		return err
	}
	return errors.Join(c.AddNode(ctx, node(1)), c.AddNode(ctx, node(2)), c.WaitReady(ctx))
}

func runProgram(ctx context.Context, program string, args ...string) error {
	if out, err := exec.CommandContext(ctx, program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", program, err, out)
	}
	return nil
}

func (c *mailCluster) deliverMessage(ctx context.Context, node int, subject string) error {
	return runProgram(ctx, "swaks", "--protocol", "LMTP", "--server", c.lmtp[node], "--to", mailUser,
		"--from", "bob@example.net", "--header", "Subject: "+subject)
}

// syncMaildir synchronizes a maildir through a node and checks that it contains exactly the wanted messages,
// each given as SUBJECT:FLAGS.
func (c *mailCluster) syncMaildir(ctx context.Context, node int, maildir string, want ...string) error {
	host, port, _ := net.SplitHostPort(c.imap[node])
	path := filepath.Join(c.folder, maildir)
	config := fmt.Appendf(nil, mbsyncrc, host, port, mailUser, mailPassword, path)
	if err := os.WriteFile(path+".conf", config, 0o600); err != nil {
		return err
	}
	if err := runProgram(ctx, "mbsync", "--config", path+".conf", "inbox"); err != nil {
		return err
	}
	files, err := c.readSubjects(maildir)
	var got []string
	for file, subject := range files {
		_, flags, _ := strings.Cut(file, ":2,")
		got = append(got, subject+":"+flags)
	}
	if slices.Sort(got); err == nil && !slices.Equal(got, want) {
		err = fmt.Errorf("%s has %q, want %q", maildir, got, want)
	}
	return err
}

var subjectField = regexp.MustCompile(`(?m)^Subject: (\w+)`)

// readSubjects returns the subject of each file in a maildir.
func (c *mailCluster) readSubjects(maildir string) (map[string]string, error) {
	files, err := filepath.Glob(filepath.Join(c.folder, maildir, "*", "*"))
	subjects := map[string]string{}
	for _, file := range files {
		text, errRead := os.ReadFile(file)
		if found := subjectField.FindSubmatch(text); found != nil {
			subjects[file] = string(found[1])
		}
		err = errors.Join(err, errRead)
	}
	return subjects, err
}

var messagesAfterEdits = []string{"draft:D", "four:", "one:FS", "three:"}

// editMaildir changes a maildir as a mail reader would: it flags one message, deletes one, and adds one.
func (c *mailCluster) editMaildir(maildir string) error {
	cur := filepath.Join(c.folder, maildir, "cur")
	files, err := c.readSubjects(maildir)
	for file, subject := range files {
		flags := map[string]string{"one": "FS", "two": "T"}[subject]
		name, _, _ := strings.Cut(filepath.Base(file), ":")
		err = errors.Join(err, os.Rename(file, filepath.Join(cur, name+":2,"+flags)))
	}
	draft := []byte("Subject: draft\n\nNot ready.\n")
	return errors.Join(err, os.WriteFile(filepath.Join(cur, "draft:2,D"), draft, 0o600))
}
