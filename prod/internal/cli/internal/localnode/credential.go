package localnode

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"

	"granary/prod/internal/system/encryption"
)

// credentialsDir is the directory in which the service finds its credentials, while it runs.
const credentialsDir = "/run/credentials/" + serviceName + "/"

// credential is the source of a credential; see LoadCredential in systemd.exec(5).
type credential struct {
	path        string
	isEncrypted bool
}

// findCredential returns the source of a credential in the text of a unit and its drop-in files, or the zero value.
func findCredential(unitText, id string) (found credential) {
	for line := range strings.Lines(unitText) {
		setting, value, _ := strings.Cut(line, "=")
		setting = strings.TrimSpace(setting)
		path, hasID := strings.CutPrefix(strings.TrimSpace(value), id+":")
		isEncrypted := setting == "LoadCredentialEncrypted"
		if hasID && (isEncrypted || setting == "LoadCredential") {
			found = credential{path: path, isEncrypted: isEncrypted}
		}
	}
	return found
}

// readKeyCredential returns the master keys that the service receives as a credential, and the file that has them.
func readKeyCredential(ctx context.Context, id string) (path string, keys []*encryption.Key, err error) {
	unitText, err := runSystemctl(ctx, "cat") // systemctl show does not print these settings
	if err != nil {
		return "", nil, err
	}
	source := findCredential(unitText, id)
	if !filepath.IsAbs(source.path) {
		return "", nil, fmt.Errorf("%s names no file for its credential %s: set GRANARY_ENCRYPTION_KEY_FILE to a "+
			"copy of the key that the node's user can read", serviceName, id)
	}
	if !source.isEncrypted {
		keys, err = encryption.ReadKeyFile(source.path)
		return source.path, keys, err
	}

	text, err := exec.CommandContext(ctx, "systemd-creds", "decrypt", "--name="+id, source.path, "-").Output()
	if err != nil {
		return "", nil, fmt.Errorf("decrypt %s with systemd-creds: %w", source.path, err)
	}
	keys, err = encryption.ParseKeyFile(source.path, text)
	return source.path, keys, err
}
