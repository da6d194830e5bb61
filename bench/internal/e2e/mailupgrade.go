package e2e

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/emersion/go-imap/v2/imapclient"
)

// mailUpgrade is an account that the nodes share with two separate servers.
type mailUpgrade struct {
	old, current ownMachine         // mail serve of the previous release, and of this build
	oldSession   *imapclient.Client // stays logged in during the upgrade
	texts        []string           // the expected content of INBOX
}

// runMailUpgradeScenario takes an account of the previous release to mail format 2.
func runMailUpgradeScenario(ctx context.Context, s *testEnv) {
	s.printHeading("Mail during an upgrade")
	folder := filepath.Join(s.folder, "mailupgrade")
	nodes := &mailCluster{folder: filepath.Join(folder, "nodes")}
	u := &mailUpgrade{old: ownMachine{mailCluster: nodes, home: folder, secrets: map[string][]byte{}}}
	defer u.close()

	for _, step := range []struct {
		name string
		run  func() error
	}{
		{"the previous release serves an account", func() error { return u.startRelease(ctx, s) }},
		{"the nodes are upgraded, and mail serve runs in both versions", func() error {
			return errors.Join(u.install(ctx, s.binary), u.current.startServer(ctx))
		}},
		{"both versions share the account in format 1", func() error {
			return errors.Join(u.deliver("to a new node"), u.appendAt(u.current.listen[0], "at the new server"),
				u.appendAt(u.old.listen[0], "at the old server"),
				u.checkAccount(ctx, 1, u.old.listen[0], u.current.listen[0], nodes.imap[0]))
		}},
		{"after upgrade finish, mail serve raises the format", func() error {
			_, err := nodes.Nodes[0].RunCommand(ctx, "upgrade", "finish")
			return errors.Join(err, u.appendAt(u.current.listen[0], "in format 2"),
				u.checkAccount(ctx, 2, u.current.listen[0]))
		}},
		{"an open session of the previous release can add nothing", func() error {
			if appendText(u.oldSession, "refused") == nil {
				return errors.New("APPEND has succeeded")
			}
			return errors.Join(u.deliver("to a node"), u.checkAccount(ctx, 2, u.current.listen[0], nodes.imap[2]))
		}},
	} {
		if !s.runStep(step.name, step.run) {
			return
		}
	}
}

func (u *mailUpgrade) startRelease(ctx context.Context, s *testEnv) (err error) {
	// Another scenario may be building the same release, so this one has its own folder.
	if u.old.binary, err = buildCommit(ctx, previousRelease.commit, filepath.Join(u.old.home, "release")); err != nil {
		return err
	}
	if err := u.old.createAccount(ctx); err != nil {
		return err
	}
	u.current = u.old
	u.current.binary = s.binary
	return u.deliver("to an old node")
}

// install restarts the nodes with a binary, and then opens the session at the old server.
func (u *mailUpgrade) install(ctx context.Context, binary string) (err error) {
	c := u.old.Cluster
	for _, n := range c.Nodes {
		if err := n.Stop(ctx); err != nil {
			return err
		}
		n.SetBinary(binary)
		if _, err := n.Restart(ctx); err != nil {
			return err
		}
	}
	if err := errors.Join(c.WaitReady(ctx), c.WaitConnected(ctx), u.old.startServer(ctx)); err != nil {
		return err
	}
	if u.oldSession, err = imapclient.DialInsecure(u.old.listen[0], nil); err != nil {
		return err
	}
	return u.oldSession.Login(mailUser, u.password()).Wait()
}

func (u *mailUpgrade) password() string { return string(u.old.secrets["password"]) }

func (u *mailUpgrade) deliver(text string) error {
	u.texts = append(u.texts, text)
	return deliverText(u.old.lmtp[1], "\r\n"+text)
}

func (u *mailUpgrade) appendAt(addr, text string) error {
	u.texts = append(u.texts, text)
	return withIMAP(addr, u.password(), func(c *imapclient.Client) error { return appendText(c, "\r\n"+text) })
}

func appendText(c *imapclient.Client, text string) error {
	command := c.Append("INBOX", int64(len(text)), nil)
	_, writeErr := command.Write([]byte(text))
	closeErr := command.Close()
	_, err := command.Wait()
	return errors.Join(writeErr, closeErr, err)
}

// checkAccount checks the account's format, and the INBOX at each of the IMAP servers.
func (u *mailUpgrade) checkAccount(ctx context.Context, format uint64, servers ...string) error {
	const formatField = 8
	profile, err := u.old.readProfile(ctx)
	if err == nil && profile[formatField] != format {
		err = fmt.Errorf("the account has format %v, want %d", profile[formatField], format)
	}
	for _, addr := range servers {
		err = errors.Join(err, withIMAP(addr, u.password(), func(c *imapclient.Client) error {
			got, _, err := fetchMailbox(c, "INBOX")
			if err == nil && !slices.EqualFunc(got, u.texts, strings.Contains) {
				err = fmt.Errorf("INBOX has %q at %s, want %q", got, addr, u.texts)
			}
			return err
		}))
	}
	return err
}

func (u *mailUpgrade) close() {
	if u.oldSession != nil {
		u.oldSession.Close()
	}
	u.old.stopServer()
	u.current.stopServer()
	if u.old.Cluster != nil {
		u.old.Close()
	}
}
