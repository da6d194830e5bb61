// Package dovecot runs a private instance of Dovecot 2.3, the reference IMAP server for comparing granary's
// responses and performance. It requires the Debian packages dovecot-imapd and dovecot-lmtpd, and ignores the
// system's Dovecot configuration.
//
// All listeners are on loopback, and mail is synced to disk as in granary. Dovecot runs as the calling user,
// or as nobody if the caller is root, and is killed when the calling program exits.
package dovecot

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"granary/bench/cluster"
	"granary/netsim/loopback"
)

// Binary is the path of Dovecot's master process.
const Binary = "/usr/sbin/dovecot"

const startTimeout = 30 * time.Second

// Options configures a Dovecot instance.
type Options struct {
	Users    map[string]string // passwords by address; a password must not contain a colon
	Settings string            // appended to dovecot.conf; a later setting replaces an earlier one
}

// Server is a running Dovecot.
type Server struct {
	IMAP   string // host:port, with STARTTLS; it also accepts logins without TLS
	IMAPS  string // host:port, with implicit TLS
	LMTP   string // host:port
	Cert   string // PEM file of its self-signed certificate, for localhost and 127.0.0.1
	Key    string // PEM file of that certificate's key
	Folder string // directory with dovecot.conf, dovecot.log and mail/ADDRESS; removed by Close

	master *exec.Cmd
}

// Start starts Dovecot in a new temporary directory and waits for its IMAP greeting.
func Start(ctx context.Context, o Options) (*Server, error) {
	ports, err := loopback.Reserve(3)
	if err != nil {
		return nil, err
	}
	folder, err := os.MkdirTemp("", "granary-dovecot-")
	if err != nil {
		return nil, err
	}
	s := &Server{
		IMAP:   ports[0],
		IMAPS:  ports[1],
		LMTP:   ports[2],
		Folder: folder,
		Cert:   filepath.Join(folder, "cert.pem"),
		Key:    filepath.Join(folder, "key.pem"),
	}
	if err := s.startMaster(ctx, o); err != nil {
		log, _ := os.ReadFile(filepath.Join(folder, "dovecot.log")) // may not exist yet
		return nil, errors.Join(fmt.Errorf("start of Dovecot: %w\n%s", err, log), s.Close())
	}
	return s, nil
}

func (s *Server) startMaster(ctx context.Context, o Options) error {
	owner, err := unprivilegedUser()
	if err != nil {
		return err
	}
	if err := s.writeConfig(o, owner); err != nil {
		return err
	}
	s.master = exec.Command(Binary, "-F", "-c", filepath.Join(s.Folder, "dovecot.conf"))
	s.master.Dir = s.Folder
	s.master.Stderr = os.Stderr
	s.master.SysProcAttr = cluster.DieWithParent()
	s.master.Env = []string{"TZ=UTC"}
	if os.Getuid() == 0 {
		if s.master.SysProcAttr.Credential, err = chownDir(s.Folder, owner); err != nil {
			return err
		}
	}
	if err := s.master.Start(); err != nil {
		return fmt.Errorf("%w; install dovecot-imapd and dovecot-lmtpd", err)
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	return cluster.Poll(ctx, 20*time.Millisecond, s.checkGreeting)
}

// unprivilegedUser returns the user that Dovecot runs as. Dovecot refuses to store mail as root.
func unprivilegedUser() (*user.User, error) {
	if os.Getuid() == 0 {
		return user.Lookup("nobody")
	}
	return user.Current()
}

// chownDir makes u the owner of a directory and its files, and returns u's credentials.
func chownDir(folder string, u *user.User) (*syscall.Credential, error) {
	uid, errUser := strconv.Atoi(u.Uid)
	gid, errGroup := strconv.Atoi(u.Gid)
	files, err := filepath.Glob(filepath.Join(folder, "*"))
	for _, path := range append(files, folder) {
		err = errors.Join(err, os.Chown(path, uid, gid))
	}
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, errors.Join(errUser, errGroup, err)
}

// checkGreeting returns nil if the IMAP listener sends its greeting.
func (s *Server) checkGreeting() error {
	conn, err := net.Dial("tcp", s.IMAP)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(startTimeout)); err != nil {
		return err
	}
	line, err := bufio.NewReader(conn).ReadString('\n')
	if !strings.HasPrefix(line, "* OK [CAPABILITY") {
		return errors.Join(fmt.Errorf("the greeting is %q", line), err)
	}
	return nil
}

// PID returns the process ID of Dovecot's master process, which is the parent of all its other processes.
func (s *Server) PID() int { return s.master.Process.Pid }

// Close kills all processes of the server, and removes its folder.
func (s *Server) Close() error {
	if s.master != nil && s.master.Process != nil {
		if err := syscall.Kill(-s.PID(), syscall.SIGKILL); err != nil {
			return err
		}
		s.master.Wait() // the error only reports the kill signal
	}
	// A killed child may finish one more write.
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	return cluster.Poll(ctx, 20*time.Millisecond, func() error { return os.RemoveAll(s.Folder) })
}

// Version returns the version of the installed Dovecot.
func Version() (string, error) {
	out, err := exec.Command(Binary, "--version").Output()
	version, _, _ := strings.Cut(string(out), " ")
	return version, err
}
