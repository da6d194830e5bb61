package servercmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"granary/prod/internal/config"
)

// serviceUnit holds the properties of granary.service, each split into words. It is empty if there is no such service.
type serviceUnit map[string][]string

// readServiceUnit asks systemd for the settings of the service's next start, including those of drop-in files.
//
// The running node cannot answer that question. Its sandbox was built at its start, so it lacks later changes to the
// unit, and does not protect disks that were mounted since.
func readServiceUnit(ctx context.Context) serviceUnit {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, "systemctl", "show", "granary.service").Output()
	if err != nil {
		return nil // this system does not run systemd
	}
	return parseServiceUnit(string(out))
}

func parseServiceUnit(text string) serviceUnit {
	unit := serviceUnit{}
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

// checkSandbox reports the configured paths to which the service could not write, whatever their permissions. See
// systemd.exec(5) for the settings.
func (u serviceUnit) checkSandbox(c config.Config) error {
	// Bind mounts give the service other paths than this process sees, so nothing can be concluded then.
	if !slices.Contains(u["ProtectSystem"], "strict") || len(u["BindPaths"]) > 0 {
		return nil
	}

	var writable, hidden []string
	for property, parent := range map[string]string{"ReadWritePaths": "/", "StateDirectory": "/var/lib",
		"LogsDirectory": "/var/log", "CacheDirectory": "/var/cache", "RuntimeDirectory": "/run"} {
		for _, path := range u[property] {
			writable = append(writable, filepath.Join(parent, strings.TrimLeft(path, "-+")))
		}
	}
	if slices.Contains(u["ProtectHome"], "yes") {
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

// becomeNodeUser makes a process of root continue, for good, as the owner of the data directory, with the groups that
// the service would have. It does nothing for other users, or if the directory is missing or belongs to root.
func becomeNodeUser(dataDir string, unit serviceUnit) error {
	var dir syscall.Stat_t
	if os.Geteuid() != 0 || syscall.Stat(dataDir, &dir) != nil || dir.Uid == 0 {
		return nil
	}

	// The user of a container often has no account, and then only the group of the directory.
	ids := []string{fmt.Sprint(dir.Gid)}
	if account, err := user.LookupId(fmt.Sprint(dir.Uid)); err == nil {
		others, _ := account.GroupIds()
		ids = append([]string{account.Gid}, others...)
	}
	for _, name := range slices.Concat(unit["Group"], unit["SupplementaryGroups"]) {
		if group, err := user.LookupGroup(name); err == nil {
			name = group.Gid
		}
		ids = append(ids, name)
	}

	var groups []int
	for _, id := range ids {
		group, err := strconv.Atoi(id)
		if err != nil {
			return fmt.Errorf("unknown group %s", id)
		}
		groups = append(groups, group)
	}
	// The user comes last, because only root may change its groups.
	return errors.Join(syscall.Setgroups(groups), syscall.Setgid(groups[0]), syscall.Setuid(int(dir.Uid)))
}

// checkReadable checks that this process can still read the configuration file, if there is one.
func checkReadable(file string) error {
	if _, err := os.ReadFile(file); errors.Is(err, os.ErrPermission) {
		return fmt.Errorf("the node's user cannot read the configuration: %w", err)
	}
	return nil
}
