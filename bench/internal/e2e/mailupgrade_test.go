package e2e

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/emersion/go-imap/v2/imapclient"

	"granary/bench/internal/proctest"
	"granary/core/cluster/membership"
)

// sharedAccount is an account that the nodes share with two separate servers.
type sharedAccount struct {
	*ownMachine
	texts []string // the expected content of INBOX
}

// TestMailUpgrade takes an account of the previous release to mail format 2.
func TestMailUpgrade(test *testing.T) {
	t := proctest.StartParallel(test)
	release := buildCommit(t, membership.PreviousCommit)
	a := &sharedAccount{ownMachine: createOwnAccount(t, release)}
	a.deliver("to an old node")

	t.Log("the nodes are upgraded, and mail serve runs in both versions")
	for _, n := range a.Nodes {
		restartWith(t, n, t.Binary)
	}
	awaitCluster(t, a.Cluster)
	oldServer, _ := a.startServer(release)
	oldSession := logIn(t, oldServer, a.password())
	newServer, _ := a.startServer(t.Binary)

	t.Log("both versions share the account in format 1")
	a.deliver("to a new node")
	a.appendAt(newServer, "at the new server")
	a.appendAt(oldServer, "at the old server")
	a.expectAccount(1, oldServer, newServer, a.imap[0])

	t.Log("after upgrade finish, mail serve raises the format")
	t.Command(a.Nodes[0], "upgrade", "finish")
	a.appendAt(newServer, "in format 2")
	a.expectAccount(2, newServer)

	t.Log("an open session of the previous release can add nothing")
	if appendText(oldSession, "refused") == nil {
		t.Fatal("APPEND has succeeded")
	}
	a.deliver("to a node")
	a.expectAccount(2, newServer, a.imap[2])
}

func (a *sharedAccount) deliver(text string) {
	a.texts = append(a.texts, text)
	deliverText(a.t, a.lmtp[1], "\r\n"+text)
}

func (a *sharedAccount) appendAt(addr, text string) {
	a.texts = append(a.texts, text)
	session := logIn(a.t, addr, a.password())
	defer session.Close()
	a.t.Must(appendText(session, "\r\n"+text))
}

func appendText(c *imapclient.Client, text string) error {
	command := c.Append("INBOX", int64(len(text)), nil)
	_, writeErr := command.Write([]byte(text))
	closeErr := command.Close()
	_, err := command.Wait()
	return errors.Join(writeErr, closeErr, err)
}

// expectAccount checks the account's format, and the INBOX at each of the IMAP servers.
func (a *sharedAccount) expectAccount(format uint64, servers ...string) {
	const formatField = 8
	if got := a.readProfile()[formatField]; got != format {
		a.t.Errorf("the account has format %v, want %d", got, format)
	}
	for _, addr := range servers {
		session := logIn(a.t, addr, a.password())
		if got, _ := fetchInbox(a.t, session); !slices.EqualFunc(got, a.texts, strings.Contains) {
			a.t.Errorf("INBOX has %q at %s, want %q", got, addr, a.texts)
		}
		session.Close()
	}
}
