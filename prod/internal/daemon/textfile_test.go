package daemon

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/prod/internal/config"
	"granary/prod/internal/daemon/internal/certfile"
	"granary/prod/internal/network/acme"
	"granary/prod/internal/system/encryption"
	"granary/prod/textfile"
	"granary/prod/textfile/textfiletest"
)

// TestHandMadeFiles loads each file that the settings name in every form in which people save text.
func TestHandMadeFiles(t *testing.T) {
	cert, key, trust := selfSigned(t)
	certText, certErr := os.ReadFile(cert)
	keyText, keyErr := os.ReadFile(key)
	mustSucceed(t, errors.Join(certErr, keyErr))
	master := encryption.NewKey([]byte(strings.Repeat("\xab", encryption.SecretSize)))

	for _, c := range []struct {
		name, text string
		latin1     string // the same in a form that is not UTF-8, if that must work too
		load       func(path string) (isRight bool, err error)
	}{
		{
			name:   "tls_cert and tls_key",
			text:   string(certText) + string(keyText),
			latin1: "friendlyName: caf\xe9\n" + string(certText) + string(keyText),
			load: func(path string) (bool, error) {
				l, err := certfile.NewLoader(path, path, nil)
				return err == nil && !l.Describe().NotAfter.IsZero(), err
			},
		},
		{
			name:   "acme.ca_file",
			text:   string(certText),
			latin1: "# caf\xe9\n" + string(certText),
			load: func(path string) (bool, error) {
				roots, err := acme.LoadRoots(path)
				return roots.Equal(trust), err
			},
		},
		{
			name:   "mail.relay_password_file",
			text:   " café \n",
			latin1: " caf\xe9 \n",
			load: func(path string) (bool, error) {
				relay, err := loadRelay(config.Mail{Relay: "smtps://me@127.0.0.1:465", RelayPasswordFile: path})
				return err == nil && (relay.Password == " café " || relay.Password == " caf\xe9 "), err
			},
		},
		{
			name: "encryption.key_file",
			text: strings.Repeat("ab", encryption.SecretSize) + "\n" + encryption.GenerateMasterKey() + "\n",
			load: func(path string) (bool, error) {
				keys, err := encryption.ReadKeyFile(path)
				if err != nil {
					return false, err
				}
				_, err = keys[0].Decrypt(nil, master.EncryptWith(encryption.FastestCipher(), nil, nil, nil), nil)
				return len(keys) == 2, err
			},
		},
		{
			name: "GRANARY_INIT_SECRET_FILE",
			text: "example-secret \n",
			load: func(path string) (bool, error) {
				secret, err := config.InitValue{File: path}.Read()
				return secret == "example-secret", err
			},
		},
	} {
		path, forms := filepath.Join(t.TempDir(), "file"), textfiletest.Forms(c.text)
		if c.latin1 != "" {
			forms = append(forms, textfiletest.Form{Name: "Latin-1", Bytes: []byte(c.latin1)})
		}
		for _, form := range forms {
			mustSucceed(t, os.WriteFile(path, form.Bytes, 0o600))
			if isRight, err := c.load(path); !isRight || err != nil {
				t.Errorf("%s, %s: right result: %v, error: %v", c.name, form.Name, isRight, err)
			}
		}
		mustSucceed(t, os.Truncate(path, int64(textfile.ListMax)+1))
		if _, err := c.load(path); err == nil || !strings.Contains(err.Error(), path+": the file is too large") {
			t.Errorf("%s, too large: %v", c.name, err)
		}
	}
}
