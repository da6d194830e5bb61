package e2e

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/emersion/go-imap/v2/imapclient"
	"golang.org/x/crypto/argon2"

	"granary/bench/cluster"
	k2v "granary/core/api/k2v/client"
	"granary/core/lib/codec"
	_ "granary/core/mail" // registers the encoding of the profile
	"granary/core/s3/auth"
	"granary/netsim/loopback"
)

const ownBucket = "alices-mail"

// ownMachine is the machine of a user who has only a bucket and its access key.
type ownMachine struct {
	*mailCluster
	binary, home string
	env          []string
	items        k2v.Client
	server       *exec.Cmd
	listen       []string          // IMAP, submission and the account page
	secrets      map[string][]byte // must never reach a node, by description
}

// runOwnMailScenario keeps mail in a cluster whose nodes never see a password or a private key.
func runOwnMailScenario(ctx context.Context, s *testEnv) {
	s.printHeading("Mail on the user's own machine")
	folder := filepath.Join(s.folder, "mailown")
	m := &ownMachine{
		mailCluster: &mailCluster{folder: filepath.Join(folder, "nodes")},
		binary:      s.binary,
		home:        folder,
		secrets:     map[string][]byte{},
	}
	_ = s.runStep("the user creates an account with only a bucket and its key", func() error {
		return m.createAccount(ctx)
	}) && s.runStep("the cluster receives mail for it, and the user reads and sends through mail serve", func() error {
		return m.exchangeMail(ctx)
	}) && s.runStep("the user changes the password", func() error {
		return m.changePassword(ctx)
	}) && s.runStep("no file of any node holds a password, a private key or plain text", func() error {
		return errors.Join(m.Stop(ctx), m.searchNodes())
	})
	m.stopServer()
	if m.Cluster != nil {
		m.Close()
	}
}

// newSecret returns a random text that no node may store.
func (m *ownMachine) newSecret(what string) string {
	m.secrets[what] = []byte(rand.Text())
	return string(m.secrets[what])
}

func (m *ownMachine) createAccount(ctx context.Context) error {
	if err := m.startNodes(ctx, m.binary); err != nil {
		return err
	}
	n := m.Nodes[0]
	key, err := n.CreateKey(ctx, "alice")
	if err == nil {
		_, err = n.RunCommand(ctx, "bucket", "create", ownBucket, "--owner", key.ID)
	}
	if err != nil {
		return err
	}
	m.env = []string{"HOME=" + m.home, "AWS_ENDPOINT_URL=http://" + n.S3, "K2V_ENDPOINT=http://" + n.K2V,
		"AWS_ACCESS_KEY_ID=" + key.ID, "AWS_SECRET_ACCESS_KEY=" + key.Secret}
	m.items = k2v.Client{
		HTTP:     http.DefaultClient,
		Endpoint: "http://" + n.K2V,
		Bucket:   ownBucket,
		Now:      time.Now,
		Region:   cluster.Region,
		Key:      auth.KeyID(key.ID),
		Secret:   auth.Secret(key.Secret),
	}
	out, err := runWithInput(ctx, m.binary, m.env, m.newSecret("password"), "mail", "init", mailUser,
		"--bucket", ownBucket)
	if err != nil {
		return err
	}
	m.secrets["recovery key"] = regexp.MustCompile(`(\w{4}-){7}\w{4}`).Find([]byte(out))
	_, err = n.RunCommand(ctx, "mail", "user", "attach", mailUser, ownBucket)
	return errors.Join(err, m.derivePrivateKeys(ctx))
}

// readProfile returns the fields of the account's profile, by number.
func (m *ownMachine) readProfile(ctx context.Context) (profile map[int]any, _ error) {
	item, err := m.items.Read(ctx, "account", "user")
	if err != nil {
		return nil, err
	}
	const profileKind = 0x91
	_, payload, err := codec.Open(item.Values[0], profileKind)
	err = errors.Join(err, codec.Unmarshal(payload, &profile))
	return profile, err
}

// derivePrivateKeys adds the key of the password, the root key and the seed of the key pair to the secrets.
func (m *ownMachine) derivePrivateKeys(ctx context.Context) error {
	profile, err := m.readProfile(ctx)
	if err != nil {
		return err
	}
	const saltField, passwordsField = 5, 6
	salt, _ := profile[saltField].([]byte)
	passwords, _ := profile[passwordsField].(map[any]any)
	sealed, _ := passwords["main"].([]byte)
	if len(sealed) < 12 {
		return errors.New("the profile has no main password")
	}
	key := argon2.IDKey(m.secrets["password"], salt, 3, 64<<10, 4, 32)
	block, _ := aes.NewCipher(key)
	gcm, _ := cipher.NewGCM(block)
	root, err := gcm.Open(nil, sealed[:12], sealed[12:], []byte(ownBucket))
	if err != nil {
		return fmt.Errorf("decrypt the root key: %w", err)
	}
	m.secrets["key of the password"], m.secrets["root key"] = key, root
	m.secrets["private key"], err = hkdf.Key(sha256.New, root, nil, "granary mail key pair", 32)
	return err
}

// startServer runs granary mail serve.
func (m *ownMachine) startServer(ctx context.Context) (err error) {
	if m.listen, err = loopback.Reserve(3); err != nil {
		return err
	}
	m.server = exec.CommandContext(ctx, m.binary, "mail", "serve", "--bucket", ownBucket, "--listen", m.listen[0],
		"--submission-listen", m.listen[1], "--web-listen", m.listen[2])
	log, err := cluster.OpenLog(filepath.Join(m.home, "serve.log"))
	if err != nil {
		return err
	}
	m.server.Env = m.env
	m.server.Stderr = log
	m.server.SysProcAttr = cluster.DieWithParent()
	out, err := m.server.StdoutPipe()
	if err := errors.Join(err, m.server.Start()); err != nil {
		return err
	}
	if _, err := out.Read(make([]byte, 1024)); err != nil { // it prints its addresses once it listens
		return fmt.Errorf("mail serve has ended: %w; see %s", err, log.Name())
	}
	return nil
}

func (m *ownMachine) stopServer() {
	if m.server != nil && m.server.Process != nil {
		_ = m.server.Process.Kill()
		_ = m.server.Wait()
	}
}

func (m *ownMachine) exchangeMail(ctx context.Context) error {
	if err := m.startServer(ctx); err != nil {
		return err
	}
	password := string(m.secrets["password"])
	received := "Subject: " + m.newSecret("subject") + "\r\n\r\n" + m.newSecret("received text")
	sent := "From: " + mailUser + "\r\n\r\n" + m.newSecret("sent text")
	login := "AUTH PLAIN " + base64.StdEncoding.EncodeToString([]byte("\x00"+mailUser+"\x00"+password))
	err := errors.Join(deliverText(m.lmtp[1], received), sendText(m.listen[1], sent, "EHLO e2e", login))
	return errors.Join(err, withIMAP(m.listen[0], password, func(c *imapclient.Client) error {
		got, _, err := fetchMailbox(c, "INBOX")
		if err == nil && (len(got) != 2 || !strings.Contains(got[0], received) ||
			!strings.Contains(got[1], string(m.secrets["sent text"]))) {
			err = fmt.Errorf("INBOX has %q", got)
		}
		return errors.Join(err, c.Create(m.newSecret("mailbox name"), nil).Wait())
	}))
}

func (m *ownMachine) changePassword(ctx context.Context) error {
	old := string(m.secrets["password"])
	next := m.newSecret("new password")
	file := filepath.Join(m.home, "password")
	if err := os.WriteFile(file, []byte(next), 0o600); err != nil {
		return err
	}
	_, err := runWithInput(ctx, m.binary, m.env, old, "mail", "user", "passwd", mailUser, "--bucket", ownBucket,
		"--new-password-file", file)
	nothing := func(*imapclient.Client) error { return nil }
	if err == nil && withIMAP(m.listen[0], old, nothing) == nil {
		return errors.New("the old password still works")
	}
	return errors.Join(err, withIMAP(m.listen[0], next, nothing))
}

// searchNodes searches the data directories and logs for the secrets, also in hexadecimal and base64. To show
// that it sees the stored values, it must find the user's address on every node.
func (m *ownMachine) searchNodes() error {
	var found []error
	addresses := 0
	err := filepath.WalkDir(m.folder, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		data, err := readWithoutZeroPages(path)
		if d.Name() == "metadata.db" && bytes.Contains(data, []byte(mailUser)) {
			addresses++
		}
		for what, secret := range m.secrets {
			for _, form := range []string{string(secret), hex.EncodeToString(secret),
				base64.StdEncoding.EncodeToString(secret[:len(secret)/3*3])} {
				if bytes.Contains(data, []byte(form)) {
					found = append(found, fmt.Errorf("%s holds the %s", path, what))
				}
			}
		}
		return err
	})
	if addresses != len(m.Nodes) {
		found = append(found, fmt.Errorf("the search found the address on only %d nodes", addresses))
	}
	return errors.Join(err, errors.Join(found...))
}

// readWithoutZeroPages returns the content of a file with its long runs of zeros shortened, since most of a data
// directory is preallocated space.
func readWithoutZeroPages(path string) (data []byte, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	page, zeros := make([]byte, 64<<10), make([]byte, 64<<10)
	for {
		n, err := f.Read(page)
		if bytes.Equal(page[:n], zeros[:n]) {
			n = min(n, 64)
		}
		if data = append(data, page[:n]...); errors.Is(err, io.EOF) {
			return data, nil
		} else if err != nil {
			return nil, err
		}
	}
}
