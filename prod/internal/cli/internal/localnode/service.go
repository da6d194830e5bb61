package localnode

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/prod/internal/config"
)

const serviceName = "granary.service"

// Service holds the properties of granary.service, each split into words. It is nil if there is no such service.
type Service map[string][]string

// findService asks systemd for the settings of the service's next start, including those of drop-in files. It returns
// nil if the service does not run the node in dataDir.
//
// The running node cannot answer that question. Its sandbox was built at its start, so it lacks later changes to the
// unit, and does not protect disks that were mounted since.
func findService(ctx context.Context, dataDir string) Service {
	ctx, cancel := context.WithTimeout(ctx, 25*time.Second)
	defer cancel()
	text, err := runSystemctl(ctx, "show")
	if err != nil {
		return nil // this system does not run systemd
	}
	s := parseServiceUnit(text)
	if !slices.Contains(s["LoadState"], "loaded") {
		return nil
	}

	// Root may run a node by hand, with the configuration file of a service that is not in use.
	var dir syscall.Stat_t
	belongsToRoot := syscall.Stat(dataDir, &dir) == nil && dir.Uid == 0
	if belongsToRoot && !slices.Contains(s["UnitFileState"], "enabled") && !s.IsActive() {
		return nil
	}
	return s
}

// IsActive reports whether the service was running or starting when it was looked up.
func (s Service) IsActive() bool {
	return slices.Contains(s["ActiveState"], "active") || slices.Contains(s["ActiveState"], "activating")
}

// Restart starts or restarts the service, and returns when the node answers commands.
func (s Service) Restart(ctx context.Context) error {
	// systemd refuses a unit that has started often in a short time, even on request. This resets its count. If it
	// fails, the start either works regardless or reports the cause.
	_, _ = runSystemctl(ctx, "reset-failed")
	if _, err := runSystemctl(ctx, "restart"); err != nil {
		return fmt.Errorf("%w\nFor the node's own message, run: sudo journalctl -u granary -n 30", err)
	}
	return nil
}

func runSystemctl(ctx context.Context, verb string) (string, error) {
	out, err := exec.CommandContext(ctx, "systemctl", verb, serviceName).Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok && len(failed.Stderr) > 0 {
		message, _, _ := strings.Cut(string(failed.Stderr), "\n")
		err = errors.New(message)
	}
	if err != nil {
		return "", fmt.Errorf("systemctl %s granary: %w", verb, err)
	}
	return string(out), nil
}

func parseServiceUnit(text string) Service {
	unit := Service{}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(line, "=")
		for _, word := range unitWord.FindAllString(value, -1) {
			unit[name] = append(unit[name], strings.Trim(word, `"`))
		}
	}
	return unit
}

// unitWord matches an element of a list. systemctl quotes those that contain spaces.
var unitWord = regexp.MustCompile(`"[^"]*"|\S+`)

// CheckSandbox reports the configured paths to which the service could not write, whatever their permissions. See
// systemd.exec(5) for the settings.
func (s Service) CheckSandbox(c config.Config) error {
	// Bind mounts give the service other paths than this process sees, so nothing can be concluded then.
	if !slices.Contains(s["ProtectSystem"], "strict") || len(s["BindPaths"]) > 0 {
		return nil
	}

	var writable, hidden []string
	for property, parent := range map[string]string{
		"ReadWritePaths":   "/",
		"StateDirectory":   "/var/lib",
		"LogsDirectory":    "/var/log",
		"CacheDirectory":   "/var/cache",
		"RuntimeDirectory": "/run",
	} {
		for _, path := range s[property] {
			writable = append(writable, filepath.Join(parent, strings.TrimLeft(path, "-+")))
		}
	}
	if slices.Contains(s["ProtectHome"], "yes") {
		hidden = []string{"/home", "/root", "/run/user"}
	}

	paths := []string{c.Data.Dir, c.Data.BlockDir}
	if !strings.HasPrefix(c.Audit.File, "/dev/") { // ProtectSystem does not cover devices
		paths = append(paths, c.Audit.File)
	}
	disks, _ := c.Data.BlockDisks() // the configuration is valid
	for _, disk := range disks {
		paths = append(paths, disk.Path)
	}

	var errs []error
	for _, path := range paths {
		switch {
		case !filepath.IsAbs(path): // not set, or not a path
		case isInsideAny(path, hidden):
			errs = append(errs, fmt.Errorf("the sandbox of granary.service hides %s. Use a path under /mnt or /srv",
				path))
		case !isInsideAny(path, writable):
			errs = append(errs, fmt.Errorf("the sandbox of granary.service does not let it write to %s. Use a path "+
				"under /mnt or /srv, or run sudo systemctl edit granary and add:\n  [Service]\n  ReadWritePaths=-%s",
				path, path))
		}
	}
	return errors.Join(errs...)
}

// isInsideAny reports whether a path leads to one of the directories, or to something below it.
func isInsideAny(path string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool {
		relative, err := filepath.Rel(resolveLinks(dir), resolveLinks(path))
		return err == nil && filepath.IsLocal(relative)
	})
}

// resolveLinks resolves the symbolic links in the part of an absolute path that exists.
func resolveLinks(path string) string {
	path = filepath.Clean(path)
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(resolveLinks(parent), filepath.Base(path))
	}
	return path
}
