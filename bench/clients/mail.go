//go:build linux

package clients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"granary/bench/dovecot"
)

// mailClient is a program that reads mail. It runs the same steps against Dovecot and against granary.
type mailClient struct {
	name    string
	kind    string   // the argument of install
	setting string   // the settings that it is tested with
	steps   []string // functions of mail/main.sh, or of the client's script
}

// The user of all mail clients.
const (
	mailUser     = "alice@example.org"
	mailPassword = "correct-horse-battery"
)

// afterLogin is a number of writes of client and server, after which a session with STARTTLS is under way.
const afterLogin = 14

// oracleSettings give Dovecot the mailboxes of a new user of granary, and the same quota.
const oracleSettings = `mail_location = sdbox:~/:NO-NOSELECT
protocol imap {
  mail_plugins = quota imap_quota imap_zlib
}
protocol lmtp {
  mail_plugins = quota
}
plugin {
  quota = count:
  quota_vsizes = yes
  quota_rule = *:storage=1G
}
`

func (m *mailClient) label() string { return m.name }

// run compares what the client sees at both servers, and what it leaves there.
func (m *mailClient) run(ctx context.Context, s *scene) (cells []string, err error) {
	if err := s.install(ctx, m.kind); err != nil {
		return nil, err
	}
	oracle, err := dovecot.Start(ctx, dovecot.Options{Users: map[string]string{mailUser: mailPassword},
		Settings: oracleSettings + specialUse()})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, oracle.Close()) }()
	w, err := m.newWork(s, "dovecot", oracle.IMAP, oracle.LMTP, oracle.Cert)
	if err != nil {
		return nil, err
	}
	version, err := w.step(ctx, "version")
	if err != nil {
		return nil, err
	}
	want, err := m.play(ctx, w, func(_ int, step func() error) error { return step() })
	if err != nil {
		return nil, fmt.Errorf("at Dovecot: %w", err)
	}
	got, err := m.onSites(ctx, s, oracle)
	if err != nil {
		return nil, err
	}
	named, err := os.ReadFile(filepath.Join(s.source, differencesFile))
	if err != nil {
		return nil, err
	}
	found := differences(m.name, want, got)
	return []string{strings.TrimSpace(version), m.setting, strconv.Itoa(len(sections(got))),
		strconv.Itoa(len(found))}, judgeDifferences(m.name, found, string(named))
}

func specialUse() string {
	var text strings.Builder
	for _, name := range []string{"Archive", "Drafts", "Junk", "Sent", "Trash"} {
		fmt.Fprintf(&text, "mailbox %s {\nauto = subscribe\nspecial_use = \\%[1]s\n}\n", name)
	}
	return "namespace inbox {\nmailbox INBOX {\nauto = subscribe\n}\n" + text.String() + "}\n"
}

// newWork prepares the client's work at one server.
func (m *mailClient) newWork(s *scene, server, imap, lmtp, cert string) (*work, error) {
	home := filepath.Join(s.folder, m.name, server)
	c := &client{name: m.name + " at " + server, command: []string{"$SOURCE/mail/main.sh", m.name}}
	return &work{client: c, scene: s, home: home, env: append(os.Environ(), "HOME="+home, "IMAP="+imap,
		"LMTP="+lmtp, "ADDRESS="+mailUser, "PASSWORD="+mailPassword, "SSL_CERT_FILE="+cert, "TZ=UTC",
		"COUNT="+strconv.Itoa(s.count), "LC_ALL=C.UTF-8", "CACHE="+s.cache, "SOURCE="+s.source),
	}, os.MkdirAll(home, 0o700)
}

// play runs all steps, each through around, and returns their output. The file seen.txt gets it too.
func (m *mailClient) play(ctx context.Context, w *work, around func(int, func() error) error) (string,
	error) {
	var seen strings.Builder
	var err error
	for i, name := range m.steps {
		err = around(i, func() error {
			out, err := w.step(ctx, name)
			seen.WriteString(out)
			return err
		})
		if err != nil {
			err = fmt.Errorf("%s: %w", name, err)
			break
		}
	}
	file := filepath.Join(w.home, "seen.txt")
	return seen.String(), errors.Join(err, os.WriteFile(file, []byte(seen.String()), 0o600))
}

// onSites plays the steps at three sites, each under another fault.
func (m *mailClient) onSites(ctx context.Context, s *scene, oracle *dovecot.Server) (_ string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	store, err := s.startSites(ctx, filepath.Join(s.folder, m.name, "nodes"),
		[]string{"GRANARY_MAIL_TLS_CERT=" + oracle.Cert, "GRANARY_MAIL_TLS_KEY=" + oracle.Key})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	b := &balancer{sites: store}
	imap, errIMAP := b.listen(ctx, imapAddress)
	lmtp, errLMTP := b.listen(ctx, lmtpAddress)
	w, errWork := m.newWork(s, "granary", imap, lmtp, oracle.Cert)
	errUser := store.Nodes[0].AddMailUser(ctx, mailUser, mailPassword, "--quota", "1Gi")
	if err := errors.Join(errIMAP, errLMTP, errWork, errUser); err != nil {
		return "", err
	}
	return m.play(ctx, w, func(i int, step func() error) error {
		p := m.plan(i, s.count)
		if p.fault != noFault {
			fmt.Printf("%16s%s is %s\n", "", store.Nodes[p.node].Name, p.fault)
		}
		return b.during(ctx, p, step)
	})
}

// plan returns the fault of a step. Nodes take turns, and so do kills and cuts.
func (m *mailClient) plan(step, messages int) plan {
	switch m.steps[step] {
	case "seed", "state":
		return plan{}
	case "outage":
		return plan{node: step % 3, fault: cutOff, after: 1, stay: true}
	case "failover":
		return plan{node: step % 3, fault: killed, after: messages / 2, stay: true}
	}
	return plan{node: step % 3, fault: []fault{cutOff, killed}[step%2], after: afterLogin}
}
