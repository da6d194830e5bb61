package dovecot

import (
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strings"

	"granary/bench/cluster"
)

// configTemplate keeps Dovecot's defaults except for privileges, connection limits, COMPRESS and an fsync on
// every write. Mailboxes use Dovecot's native format with one file per message.
const configTemplate = `base_dir = $FOLDER/run
state_dir = $FOLDER/state
log_path = $FOLDER/dovecot.log
protocols = imap lmtp
listen = 127.0.0.1
ssl_cert = <$FOLDER/cert.pem
ssl_key = <$FOLDER/key.pem

default_internal_user = $USER
default_internal_group = $GROUP
default_login_user = $USER
first_valid_uid = 1
default_process_limit = 2000
default_client_limit = 10000
default_vsz_limit = 2G
mail_max_userip_connections = 2000

mail_location = sdbox:~/
mail_fsync = always
namespace inbox {
  inbox = yes
  separator = /
}
protocol imap {
  mail_plugins = imap_zlib
}
passdb {
  driver = passwd-file
  args = $FOLDER/users
}
userdb {
  driver = static
  args = home=$FOLDER/mail/%u
}

service anvil {
  chroot =
}
service imap {
  process_limit = 2000
}
service imap-login {
  chroot =
  inet_listener imap {
    port = $IMAP
  }
  inet_listener imaps {
    port = $IMAPS
  }
}
service lmtp {
  inet_listener lmtp {
    port = $LMTP
  }
}
`

// writeConfig writes the settings, the users and the certificate.
func (s *Server) writeConfig(o Options, owner *user.User) error {
	group, err := user.LookupGroupId(owner.Gid)
	if err != nil {
		return err
	}
	port := func(address string) string { return address[strings.LastIndex(address, ":")+1:] }
	values := map[string]string{
		"FOLDER": s.Folder,
		"USER":   owner.Username,
		"GROUP":  group.Name,
		"IMAP":   port(s.IMAP),
		"IMAPS":  port(s.IMAPS),
		"LMTP":   port(s.LMTP),
	}
	text := os.Expand(configTemplate, func(name string) string { return values[name] }) + o.Settings + "\n"
	var users []byte
	for address, password := range o.Users {
		users = fmt.Appendf(users, "%s:{PLAIN}%s\n", address, password)
	}
	return errors.Join(os.WriteFile(filepath.Join(s.Folder, "dovecot.conf"), []byte(text), 0o600),
		os.WriteFile(filepath.Join(s.Folder, "users"), users, 0o600), cluster.WriteCertificate(s.Cert, s.Key))
}
