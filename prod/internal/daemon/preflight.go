package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"granary/prod/internal/config"
	"granary/prod/internal/daemon/internal/certfile"
	"granary/prod/internal/network/acme"
	"granary/prod/internal/storage/datadir"
	"granary/prod/internal/telemetry"
)

// CheckConfigFiles checks the files and directories that a valid configuration names, as Start would, and reports all
// problems at once. It takes no lock and modifies nothing, so the node may be running. Permissions are checked for the
// calling user.
func CheckConfigFiles(ctx context.Context, opts datadir.Options) error {
	c := opts.Config
	var errs []error
	add := func(key string, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", key, err))
		}
	}

	for _, t := range []struct {
		setting, cert, key string
		used               bool
	}{
		{"s3.tls_cert", c.S3.TLSCert, c.S3.TLSKey, true},
		{"web.tls_cert", c.Web.TLSCert, c.Web.TLSKey, c.Web.Listen != ""},
		{"admin.tls_cert", c.Admin.TLSCert, c.Admin.TLSKey, c.Admin.Listen != ""},
		{"mail.tls_cert", c.Mail.TLSCert, c.Mail.TLSKey, true},
	} {
		if t.used && t.cert != "" && t.cert != config.ACME {
			_, err := certfile.NewLoader(t.cert, t.key, nil)
			add(t.setting, err)
		}
	}

	if c.Audit.File == config.Syslog {
		log, err := telemetry.OpenAuditLog(c.Audit, nil)
		add("audit.file", err)
		if err == nil {
			add("audit.file", log.Close())
		}
	} else if c.Audit.File != "" {
		add("audit.file", checkWritableFile(c.Audit.File, c.Data.Dir))
	}

	_, rootErr := acme.LoadRoots(c.ACME.CAFile)
	_, relayErr := loadRelay(c.Mail)
	return errors.Join(append(errs, rootErr, relayErr, checkDataDir(ctx, opts))...)
}

// accessWrite is W_OK of access(2).
const accessWrite = 2

// checkWritableFile checks that a file can be appended to or created. The data directory need not exist yet.
func checkWritableFile(path, dataDir string) error {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		path = filepath.Dir(path)
		if data, _ := filepath.Abs(dataDir); path == data || path == filepath.Clean(dataDir) {
			return nil
		}
	case err != nil:
		return err
	case info.IsDir():
		return fmt.Errorf("%s is a directory", path)
	}
	if err := syscall.Access(path, accessWrite); err != nil {
		return fmt.Errorf("cannot write to %s: %w", path, err)
	}
	return nil
}

// checkDataDir makes the decision of Start about the data directory, without looking into the metadata store, which a
// running node has locked.
func checkDataDir(ctx context.Context, opts datadir.Options) error {
	opts.Depth = datadir.WithoutStore
	in, err := datadir.Inspect(ctx, opts)
	if err != nil {
		return err
	}
	defer in.Close()
	return in.CheckNextStart(ctx)
}

// checkRestart returns an error if the next process would fail to start, or would not be this node.
func (d *Daemon) checkRestart(ctx context.Context) error {
	if d.opts.CheckRestart == nil {
		return nil
	}
	next, err := d.opts.CheckRestart(ctx)
	if next == nil || err != nil {
		return err
	}

	now, err := os.Stat(d.opts.Config.Data.Dir)
	if err != nil {
		return err
	}
	if then, err := os.Stat(next.Data.Dir); err != nil || !os.SameFile(now, then) {
		return fmt.Errorf("data.dir is %s, but this node's data is in %s: to move the data, stop the node first",
			next.Data.Dir, d.opts.Config.Data.Dir)
	}

	running := d.opts.Config
	running.Admin.Listen = d.AdminAddr()
	return checkListenAddresses(running, *next)
}

// listenAddress is a TCP address to listen at, and the key that configures it.
type listenAddress struct{ key, addr string }

// listenAddresses returns the fixed TCP addresses that a node with the given configuration listens at.
func listenAddresses(c config.Config) []listenAddress {
	list := []listenAddress{{"peers.listen", c.PeerListenAddr()}, {"s3.listen", c.S3.Listen},
		{"k2v.listen", c.K2V.Listen}, {"admin.listen", c.Admin.Listen}, {"admin.members_listen", c.Admin.MembersListen}}
	if c.Web.Listen != "" {
		list = append(list, listenAddress{"web.listen", c.Web.Listen},
			listenAddress{"web.http_listen", c.Web.HTTPListen})
	}
	for _, l := range c.Mail.Listeners() {
		if !l.IsUnixSocket() {
			list = append(list, listenAddress{l.ConfigKey(), *l.Addr})
		}
	}
	return slices.DeleteFunc(list, func(l listenAddress) bool { return l.port() == 0 })
}

// port returns the address's port, or 0 if it has none.
func (l listenAddress) port() int {
	_, text, _ := net.SplitHostPort(l.addr)
	port, _ := strconv.Atoi(text)
	return port
}

// checkListenAddresses binds the addresses of the next configuration briefly. A port that the running configuration
// holds will be free by then, so only its host is checked.
func checkListenAddresses(running, next config.Config) error {
	var errs []error
	held := listenAddresses(running)
	for _, l := range listenAddresses(next) {
		probe, err := net.Listen("tcp", l.addr)
		if err == nil {
			defer probe.Close() // kept open, so that two listeners at one new address collide
			continue
		}
		ours := slices.IndexFunc(held, func(h listenAddress) bool { return h.port() == l.port() })
		if ours < 0 || !errors.Is(err, syscall.EADDRINUSE) {
			errs = append(errs, fmt.Errorf("%s: %w", l.key, err))
			continue
		}
		held = slices.Delete(held, ours, ours+1) // it becomes free for only one listener
	}
	return errors.Join(errs...)
}
