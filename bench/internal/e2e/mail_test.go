package e2e

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"granary/bench/cluster"
	"granary/bench/internal/proctest"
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
	t               *proctest.T
	folder          string
	imap, lmtp, web []string // host:port of each node
}

// TestMail syncs one mailbox through changing nodes, of which one is killed.
func TestMail(test *testing.T) {
	t := proctest.StartParallel(test)
	requirePrograms(t, "mbsync", "swaks", "curl")
	ctx := t.Context()
	c := startMailCluster(t, t.Binary)
	t.Must(c.Nodes[0].AddMailUser(ctx, mailUser, mailPassword))

	t.Log("each node accepts a message by LMTP, and mbsync fetches all from the first")
	for node, subject := range []string{"one", "two", "three"} {
		c.deliverMessage(node, subject)
	}
	c.syncMaildir(0, "laptop", "one:", "three:", "two:")

	t.Log("that node is killed: mbsync continues on another, in both directions")
	t.Must(c.Nodes[0].Kill(ctx))
	c.deliverMessage(1, "four")
	c.editMaildir("laptop")
	afterEdits := []string{"draft:D", "four:", "one:FS", "three:"}
	c.syncMaildir(2, "laptop", afterEdits...)

	t.Log("the node restarts and has all changes")
	t.Get(c.Nodes[0].Restart(ctx))
	c.syncMaildir(0, "desktop", afterEdits...)

	t.Log("a user adds a rule on one node's account page, and another node files mail by it")
	const archive = "2" // the number of that mailbox for a new user
	runCurl(t, "--fail", "--header", "Host: localhost", "http://"+c.web[0], "--data",
		"address="+mailUser+"&password="+mailPassword+"&action=AddRule&field=Subject&contains=news&mailbox="+archive)
	c.deliverMessage(1, "news")
	c.syncMaildir(2, "desktop", afterEdits...)
	first := runCurl(t, "--user", mailUser+":"+mailPassword, "imap://"+c.imap[2]+"/Archive;MAILINDEX=1")
	if !strings.Contains(first, "Subject: news") {
		t.Errorf("the first message in Archive is:\n%s", first)
	}
	t.Must(c.Stop(ctx))
}

// startMailCluster starts three nodes, without a user.
func startMailCluster(t *proctest.T, binary string) *mailCluster {
	ports := t.Get(loopback.Reserve(9))
	c := &mailCluster{t: t, folder: t.Options().Folder, imap: ports[:3], lmtp: ports[3:6], web: ports[6:]}
	node := func(i int) cluster.Options {
		return cluster.Options{
			Binary: binary,
			Folder: c.folder,
			Env: []string{"GRANARY_MAIL_IMAP_LISTEN=" + c.imap[i], "GRANARY_MAIL_LMTP_LISTEN=" + c.lmtp[i],
				"GRANARY_WEB_LISTEN=" + c.web[i], "GRANARY_MAIL_HOST=localhost"},
		}
	}
	c.Cluster = t.Own(cluster.StartFirstNode(t.Context(), node(0), 3))
	t.Must(c.AddNode(t.Context(), node(1)))
	t.Must(c.AddNode(t.Context(), node(2)))
	t.Must(c.WaitReady(t.Context()))
	return c
}

func runProgram(t *proctest.T, program string, args ...string) string {
	t.Helper()
	return t.Get(runWithInput(t.Context(), program, nil, "", args...))
}

func runCurl(t *proctest.T, args ...string) string {
	return runProgram(t, "curl", append([]string{"--silent", "--show-error", "--noproxy", "*"}, args...)...)
}

func (c *mailCluster) deliverMessage(node int, subject string) {
	runProgram(c.t, "swaks", "--protocol", "LMTP", "--server", c.lmtp[node], "--to", mailUser,
		"--from", "bob@example.net", "--header", "Subject: "+subject)
}

// syncMaildir synchronizes a maildir through a node and checks that it contains exactly the wanted messages,
// each given as SUBJECT:FLAGS.
func (c *mailCluster) syncMaildir(node int, maildir string, want ...string) {
	host, port, _ := net.SplitHostPort(c.imap[node])
	path := filepath.Join(c.folder, maildir)
	c.t.Must(os.WriteFile(path+".conf", fmt.Appendf(nil, mbsyncrc, host, port, mailUser, mailPassword, path), 0o600))
	runProgram(c.t, "mbsync", "--config", path+".conf", "inbox")
	var got []string
	for file, subject := range c.readSubjects(maildir) {
		_, flags, _ := strings.Cut(file, ":2,")
		got = append(got, subject+":"+flags)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		c.t.Fatalf("%s has %q, want %q", maildir, got, want)
	}
}

var subjectField = regexp.MustCompile(`(?m)^Subject: (\w+)`)

// readSubjects returns the subject of each file in a maildir.
func (c *mailCluster) readSubjects(maildir string) map[string]string {
	subjects := map[string]string{}
	for _, file := range c.t.Get(filepath.Glob(filepath.Join(c.folder, maildir, "*", "*"))) {
		if found := subjectField.FindSubmatch(c.t.Get(os.ReadFile(file))); found != nil {
			subjects[file] = string(found[1])
		}
	}
	return subjects
}

// editMaildir changes a maildir as a mail reader would: it flags one message, deletes one, and adds one.
func (c *mailCluster) editMaildir(maildir string) {
	cur := filepath.Join(c.folder, maildir, "cur")
	for file, subject := range c.readSubjects(maildir) {
		flags := map[string]string{"one": "FS", "two": "T"}[subject]
		name, _, _ := strings.Cut(filepath.Base(file), ":")
		c.t.Must(os.Rename(file, filepath.Join(cur, name+":2,"+flags)))
	}
	c.t.Must(os.WriteFile(filepath.Join(cur, "draft:2,D"), []byte("Subject: draft\n\nNot ready.\n"), 0o600))
}
