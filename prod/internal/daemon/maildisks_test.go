package daemon

import (
	"bytes"
	"context"
	"crypto/cipher"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"io"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/emersion/go-imap/v2"
	"github.com/klauspost/compress/zstd"

	coremail "granary/core/mail"
	"granary/prod/internal/config"
	"granary/prod/internal/mail"
	"granary/prod/internal/telemetry"
)

// openVault is the real vault with a cipher that encrypts nothing.
type openVault struct{ coremail.Vault }

func (v openVault) Cipher(key []byte) cipher.AEAD { return openCipher{v.Vault.Cipher(key)} }

type openCipher struct{ cipher.AEAD }

func (c openCipher) Seal(to, _, plain, _ []byte) []byte {
	return append(append(to, plain...), make([]byte, c.Overhead())...)
}

func (c openCipher) Open(to, _, sealed, _ []byte) ([]byte, error) {
	return append(to, sealed[:len(sealed)-c.Overhead()]...), nil
}

// pieceSize is the length of the pieces that are looked for.
const pieceSize = 16

// secretScanner looks for every piece of some secrets.
type secretScanner struct {
	pieces map[[pieceSize]byte]string // to the name of the secret
	zstd   *zstd.Decoder
	found  map[string]bool
}

var (
	base64Run = regexp.MustCompile(`[A-Za-z0-9+/_-]{20,}`)
	zstdMagic = []byte{0x28, 0xb5, 0x2f, 0xfd}
)

// scan searches data, and down to a depth what its zstd frames and runs of base64 hold.
func (s *secretScanner) scan(data []byte, depth int) {
	for i := 0; i+pieceSize <= len(data); i++ {
		if name, ok := s.pieces[[pieceSize]byte(data[i:])]; ok {
			s.found[name] = true
		}
		if depth > 0 && bytes.HasPrefix(data[i:], zstdMagic) &&
			s.zstd.Reset(bytes.NewReader(data[i:])) == nil {
			inner, _ := io.ReadAll(s.zstd) // what follows the frame is an error
			s.scan(inner, depth-1)
		}
	}
	if depth == 0 {
		return
	}
	for _, run := range base64Run.FindAll(data, -1) {
		text := strings.NewReplacer("-", "+", "_", "/").Replace(string(run))
		for skip := range 4 {
			inner, _ := base64.RawStdEncoding.DecodeString(text[skip:]) // the end may be cut
			s.scan(inner, depth-1)
		}
	}
}

// onDisks returns the names of the secrets that have a piece in any file of some nodes.
func onDisks(t *testing.T, ds [3]*Daemon, secrets map[string]string) []string {
	s := secretScanner{pieces: map[[pieceSize]byte]string{}, found: map[string]bool{}}
	s.zstd, _ = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))
	for name, text := range secrets {
		for i := 0; i+pieceSize <= len(text); i++ {
			s.pieces[[pieceSize]byte([]byte(text[i:i+pieceSize]))] = name
		}
	}
	emptyPage := make([]byte, 4096)
	for _, d := range ds {
		err := filepath.WalkDir(d.DataDir(), func(path string, e fs.DirEntry, err error) error {
			if err != nil || !e.Type().IsRegular() {
				return err
			}
			data, err := os.ReadFile(path)
			if errors.Is(err, fs.ErrNotExist) { // the running node has renamed a temporary file
				return nil
			}
			for bytes.HasSuffix(data, emptyPage) {
				data = data[:len(data)-len(emptyPage)]
			}
			s.scan(append(data, emptyPage...), 2)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		s.scan([]byte(d.opts.Log.(*telemetry.StallGuard).Out.(*logBuffer).String()), 2)
	}
	return slices.Sorted(maps.Keys(s.found))
}

// useMail lets a user get mail by LMTP, and file it by IMAP. It returns what nobody else may know.
func useMail(t *testing.T, store *coremail.Store, lmtp, imapAddr string) map[string]string {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s := map[string]string{}
	for _, name := range []string{"text", "subject", "sender", "mailbox", "keyword", "attachment"} {
		s[name] = strings.ToLower(rand.Text())
	}
	const user = "alice@example.org"
	password := rand.Text()
	_, err := store.AddUser(t.Context(), user, password, 0)
	check(err)
	var file strings.Builder // so long that it is a block of its own
	for range 300 {
		line := s["attachment"] + rand.Text() + "-----"
		file.WriteString(base64.StdEncoding.EncodeToString([]byte(line)) + "\r\n")
	}
	from := s["sender"] + "@example.net"
	head := "From: " + from + "\r\nSubject: " + s["subject"] + "\r\n"
	check(deliver("tcp", lmtp, from, user, head+"\r\n"+strings.Repeat(s["text"]+"\r\n", 20)))
	check(deliver("tcp", lmtp, from, user, head+"Content-Transfer-Encoding: base64\r\n\r\n"+file.String()))

	c, err := logIn(t, imapAddr, user, password)
	check(err)
	check(c.Create(s["mailbox"], nil).Wait())
	_, err = c.Select("INBOX", nil).Wait()
	check(err)
	check(c.Store(imap.SeqSetNum(1), &imap.StoreFlags{
		Op:    imap.StoreFlagsAdd,
		Flags: []imap.Flag{imap.Flag(s["keyword"])},
	}, nil).Close())
	_, err = c.Move(imap.SeqSetNum(2), s["mailbox"]).Wait()
	check(err)
	got, err := c.Fetch(imap.SeqSetNum(1),
		&imap.FetchOptions{BodySection: []*imap.FetchItemBodySection{{}}}).Collect()
	if check(err); !bytes.Contains(got[0].BodySection[0].Bytes, []byte(s["text"])) {
		t.Error("the user cannot read the text")
	}
	return s
}

// TestDisksContainNoPlaintextMail checks that the disks and logs of all nodes contain no part of a user's
// mail. As a control, the same search finds every secret when the vault does not encrypt.
func TestDisksContainNoPlaintextMail(t *testing.T) {
	t.Run("vault", func(t *testing.T) {
		ds := startThreeDaemons(t, withMail)
		if err := ds[0].mail.Prepare(t.Context()); err != nil {
			t.Fatal(err)
		}
		secrets := useMail(t, ds[0].mail.config.Store, ds[1].MailSettings().Listen[config.LMTP],
			ds[2].MailSettings().Listen[config.IMAP])
		for _, d := range ds {
			d.StopWithShortTimeout()
		}
		if found := onDisks(t, ds, secrets); len(found) > 0 {
			t.Errorf("found %v", found)
		}
	})
	t.Run("no vault", func(t *testing.T) {
		ds := startThreeDaemons(t)
		d := ds[0]
		if err := d.mail.Prepare(t.Context()); err != nil {
			t.Fatal(err)
		}
		c := mail.NewStoreConfig(d.env, d.mail)
		c.Vault = openVault{c.Vault}
		server := mail.New(mail.Config{Env: d.env, Store: coremail.New(d.env, c), Host: "test"})
		listen := func(protocol string) string {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			server.Serve(protocol, l)
			return l.Addr().String()
		}
		secrets := useMail(t, server.Store, listen(config.LMTP), listen(config.IMAP))
		server.Stop(context.Background())
		for _, d := range ds {
			d.StopWithShortTimeout()
		}
		if found := onDisks(t, ds, secrets); len(found) != len(secrets) {
			t.Errorf("found only %v", found)
		}
	})
}
