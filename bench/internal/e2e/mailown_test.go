package e2e

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/argon2"

	"granary/bench/cluster"
	"granary/bench/internal/proctest"
	k2v "granary/core/api/k2v/client"
	"granary/core/lib/codec"
	_ "granary/core/mail" // registers the encoding of the profile
	"granary/netsim/loopback"
)

const ownBucket = "alices-mail"

// ownMachine is the machine of a user who has only a bucket and its access key.
type ownMachine struct {
	*mailCluster
	home    string
	env     []string
	items   *k2v.Client
	secrets map[string][]byte // must never reach a node, by description
}

// TestMailOwn keeps mail in a cluster whose nodes never see a password or a private key.
func TestMailOwn(test *testing.T) {
	t := proctest.StartParallel(test)
	m := createOwnAccount(t, t.Binary)
	imap, submission := m.startServer(t.Binary)

	t.Log("the cluster receives mail, and the user reads and sends through mail serve")
	received := "Subject: " + m.newSecret("subject") + "\r\n\r\n" + m.newSecret("received text")
	sent := m.newSecret("sent text")
	login := "AUTH PLAIN " + base64.StdEncoding.EncodeToString([]byte("\x00"+mailUser+"\x00"+m.password()))
	deliverText(t, m.lmtp[1], received)
	sendText(t, submission, "From: "+mailUser+"\r\n\r\n"+sent, "EHLO e2e", login)
	session := logIn(t, imap, m.password())
	if got, _ := fetchInbox(t, session); !slices.EqualFunc(got, []string{received, sent}, strings.Contains) {
		t.Errorf("INBOX has %q", got)
	}
	t.Must(session.Create(m.newSecret("mailbox name"), nil).Wait())
	session.Close()

	t.Log("the user changes the password")
	next, file := m.newSecret("new password"), filepath.Join(m.home, "password")
	t.Must(os.WriteFile(file, []byte(next), 0o600))
	t.Get(runWithInput(t.Context(), t.Binary, m.env, m.password(), "mail", "user", "passwd", mailUser,
		"--bucket", ownBucket, "--new-password-file", file))
	if dialIMAP(t, imap).Login(mailUser, m.password()).Wait() == nil {
		t.Error("the old password still works")
	}
	logIn(t, imap, next).Close()

	t.Must(m.Stop(t.Context()))
	m.searchNodes()
}

// newSecret returns a random text that no node may store.
func (m *ownMachine) newSecret(what string) string {
	m.secrets[what] = []byte(rand.Text())
	return string(m.secrets[what])
}

// password returns the account's first password.
func (m *ownMachine) password() string { return string(m.secrets["password"]) }

// createOwnAccount starts a cluster of a binary, in which the user creates an account with the same one.
func createOwnAccount(t *proctest.T, binary string) *ownMachine {
	m := &ownMachine{mailCluster: startMailCluster(t, binary), home: t.Dir, secrets: map[string][]byte{}}
	n := m.Nodes[0]
	key := t.Get(n.CreateKey(t.Context(), "alice"))
	t.Command(n, "bucket", "create", ownBucket, "--owner", key.ID)
	m.env = []string{"HOME=" + m.home, "AWS_ENDPOINT_URL=http://" + n.S3, "K2V_ENDPOINT=http://" + n.K2V,
		"AWS_ACCESS_KEY_ID=" + key.ID, "AWS_SECRET_ACCESS_KEY=" + key.Secret}
	m.items = newK2VClient(n, ownBucket, key)

	out := t.Get(runWithInput(t.Context(), binary, m.env, m.newSecret("password"), "mail", "init", mailUser,
		"--bucket", ownBucket))
	m.secrets["recovery key"] = regexp.MustCompile(`(\w{4}-){7}\w{4}`).Find([]byte(out))
	t.Command(n, "mail", "user", "attach", mailUser, ownBucket)
	m.derivePrivateKeys()
	return m
}

// readProfile returns the fields of the account's profile, by number.
func (m *ownMachine) readProfile() (profile map[int]any) {
	const profileKind = 0x91
	item := m.t.Get(m.items.Read(m.t.Context(), "account", "user"))
	_, payload, err := codec.Open(item.Values[0], profileKind)
	m.t.Must(err)
	m.t.Must(codec.Unmarshal(payload, &profile))
	return profile
}

// derivePrivateKeys adds the key of the password, the root key and the seed of the key pair to the secrets.
func (m *ownMachine) derivePrivateKeys() {
	const saltField, passwordsField = 5, 6
	t, profile := m.t, m.readProfile()
	salt, _ := profile[saltField].([]byte)
	passwords, _ := profile[passwordsField].(map[any]any)
	sealed, _ := passwords["main"].([]byte)
	if len(sealed) < 12 {
		t.Fatal("the profile has no main password")
	}
	key := argon2.IDKey(m.secrets["password"], salt, 3, 64<<10, 4, 32)
	gcm := t.Get(cipher.NewGCM(t.Get(aes.NewCipher(key))))
	root := t.Get(gcm.Open(nil, sealed[:12], sealed[12:], []byte(ownBucket)))
	m.secrets["key of the password"], m.secrets["root key"] = key, root
	m.secrets["private key"] = t.Get(hkdf.Key(sha256.New, root, nil, "granary mail key pair", 32))
}

// startServer runs granary mail serve until the test ends, and returns its addresses.
func (m *ownMachine) startServer(binary string) (imap, submission string) {
	t := m.t
	listen := t.Get(loopback.Reserve(3))
	server := exec.CommandContext(t.Context(), binary, "mail", "serve", "--bucket", ownBucket, "--listen", listen[0],
		"--submission-listen", listen[1], "--web-listen", listen[2])
	server.Env = m.env
	server.Stderr = t.Get(cluster.OpenLog(filepath.Join(m.home, "serve.log")))
	server.SysProcAttr = cluster.DieWithParent()
	out := t.Get(server.StdoutPipe())
	t.Must(server.Start())
	t.Cleanup(func() {
		_ = server.Process.Kill()
		_ = server.Wait()
	})
	if _, err := out.Read(make([]byte, 1024)); err != nil { // it prints its addresses once it listens
		t.Fatalf("mail serve has ended: %v; see serve.log", err)
	}
	return listen[0], listen[1]
}

// searchNodes searches the data directories and logs for the secrets, also in hexadecimal and base64. To show
// that it sees the stored values, it must find the user's address on every node.
func (m *ownMachine) searchNodes() {
	t, addresses := m.t, 0
	t.Must(filepath.WalkDir(m.folder, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		data := t.Get(readWithoutZeroPages(path))
		if d.Name() == "metadata.db" && bytes.Contains(data, []byte(mailUser)) {
			addresses++
		}
		for what, secret := range m.secrets {
			for _, form := range []string{string(secret), hex.EncodeToString(secret),
				base64.StdEncoding.EncodeToString(secret[:len(secret)/3*3])} {
				if bytes.Contains(data, []byte(form)) {
					t.Errorf("%s holds the %s", path, what)
				}
			}
		}
		return nil
	}))
	if addresses != len(m.Nodes) {
		t.Errorf("the search found the address on only %d nodes", addresses)
	}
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
