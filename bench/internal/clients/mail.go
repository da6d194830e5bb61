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

	"granary/bench/internal/dovecot"
)

// mailClient is an external IMAP client program. It runs the same steps against Dovecot and against granary.
type mailClient struct {
	name          string
	installTarget string   // argument for the install script
	settingsDoc   string   // documentation of the settings under test
	steps         []string // names of functions in mail/main.sh or in the client's script
}

// The account that all mail clients use.
const (
	mailUser     = "alice@example.org"
	mailPassword = "correct-horse-battery"
)

// writesUntilLogin is the number of proxied writes after which a STARTTLS session is established.
const writesUntilLogin = 14

// dovecotSettings configures Dovecot with the same mailboxes and quota as a new granary user.
const dovecotSettings = `mail_location = sdbox:~/:NO-NOSELECT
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

// run executes the steps against both servers and compares the client's observations and the final mailbox
// state.
func (m *mailClient) run(ctx context.Context, s *testEnv) (cells []string, err error) {
	if err := s.installClient(ctx, m.installTarget); err != nil {
		return nil, err
	}
	oracle, err := dovecot.Start(ctx, dovecot.Options{
		Users:    map[string]string{mailUser: mailPassword},
		Settings: dovecotSettings + specialUseMailboxConfig(),
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, oracle.Close()) }()
	w, err := m.newSession(s, "dovecot", oracle.IMAP, oracle.LMTP, oracle.Cert)
	if err != nil {
		return nil, err
	}
	version, err := w.runStep(ctx, "version")
	if err != nil {
		return nil, err
	}
	want, err := m.runSteps(ctx, w, func(_ int, step func() error) error { return step() })
	if err != nil {
		return nil, fmt.Errorf("at Dovecot: %w", err)
	}
	got, err := m.runOnGranary(ctx, s, oracle)
	if err != nil {
		return nil, err
	}
	named, err := os.ReadFile(filepath.Join(s.sourceDir, differencesFile))
	if err != nil {
		return nil, err
	}
	found := diffOutputs(m.name, want, got)
	return []string{strings.TrimSpace(version), m.settingsDoc, strconv.Itoa(len(parseSections(got))),
		strconv.Itoa(len(found))}, checkKnownDifferences(m.name, found, string(named))
}

func specialUseMailboxConfig() string {
	var text strings.Builder
	for _, name := range []string{"Archive", "Drafts", "Junk", "Sent", "Trash"} {
		fmt.Fprintf(&text, "mailbox %s {\nauto = subscribe\nspecial_use = \\%[1]s\n}\n", name)
	}
	return "namespace inbox {\nmailbox INBOX {\nauto = subscribe\n}\n" + text.String() + "}\n"
}

// newSession prepares a session of the client against one server.
func (m *mailClient) newSession(s *testEnv, server, imap, lmtp, cert string) (*clientSession, error) {
	home := filepath.Join(s.runDir, m.name, server)
	c := &s3Client{name: m.name + " at " + server, command: []string{"$SOURCE/mail/main.sh", m.name}}
	return &clientSession{
		s3Client: c,
		testEnv:  s,
		home:     home,
		env: append(os.Environ(), "HOME="+home, "IMAP="+imap,
			"LMTP="+lmtp, "ADDRESS="+mailUser, "PASSWORD="+mailPassword, "SSL_CERT_FILE="+cert, "TZ=UTC",
			"COUNT="+strconv.Itoa(s.fileCount), "LC_ALL=C.UTF-8", "CACHE="+s.cacheDir, "SOURCE="+s.sourceDir),
	}, os.MkdirAll(home, 0o700)
}

// runSteps runs each step through the wrapper around, and returns the combined output, which it also writes
// to seen.txt.
func (m *mailClient) runSteps(ctx context.Context, w *clientSession, around func(int, func() error) error) (string,
	error) {
	var seen strings.Builder
	var err error
	for i, name := range m.steps {
		err = around(i, func() error {
			out, err := w.runStep(ctx, name)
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

// runOnGranary runs the steps against a three-zone cluster, with a different fault for each step.
func (m *mailClient) runOnGranary(ctx context.Context, s *testEnv, oracle *dovecot.Server) (_ string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	store, err := s.startWANCluster(ctx, filepath.Join(s.runDir, m.name, "nodes"),
		[]string{"GRANARY_MAIL_TLS_CERT=" + oracle.Cert, "GRANARY_MAIL_TLS_KEY=" + oracle.Key})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	b := &faultProxy{wanCluster: store}
	imap, errIMAP := b.listen(ctx, imapAddress)
	lmtp, errLMTP := b.listen(ctx, lmtpAddress)
	w, errWork := m.newSession(s, "granary", imap, lmtp, oracle.Cert)
	errUser := store.Nodes[0].AddMailUser(ctx, mailUser, mailPassword, "--quota", "1Gi")
	if err := errors.Join(errIMAP, errLMTP, errWork, errUser); err != nil {
		return "", err
	}
	return m.runSteps(ctx, w, func(i int, step func() error) error {
		p := m.faultForStep(i, s.fileCount)
		if p.fault != noFault {
			fmt.Printf("%16s%s is %s\n", "", store.Nodes[p.node].Name, p.fault)
		}
		return b.runWithFault(ctx, p, step)
	})
}

// faultForStep returns the fault plan for a step. The victim rotates through the nodes, and kills alternate
// with network partitions.
func (m *mailClient) faultForStep(step, messages int) faultPlan {
	switch m.steps[step] {
	case "seed", "state":
		return faultPlan{}
	case "outage":
		return faultPlan{node: step % 3, fault: partitioned, afterWrites: 1, pinClients: true}
	case "failover":
		return faultPlan{node: step % 3, fault: killed, afterWrites: messages / 2, pinClients: true}
	}
	return faultPlan{node: step % 3, fault: []fault{partitioned, killed}[step%2], afterWrites: writesUntilLogin}
}
