package localnode

import (
	"fmt"
	"os/user"
	"slices"
	"strconv"
	"syscall"
)

// account is a user other than root, with the groups that the node has.
type account struct {
	name   string
	uid    int
	groups []int // the primary group comes first
}

// findAccount returns the user of the node in a data directory, or nil if that is root.
func findAccount(dataDir string, service Service) (*account, error) {
	if names := service["User"]; len(names) > 0 {
		return findServiceAccount(names[0], service)
	}

	// Without a directory, there is nobody to become. The command itself reports why it is missing.
	dir, err := resolvePath(dataDir)
	if err != nil {
		return nil, nil
	}
	defer dir.close()
	if dir.stat == nil {
		return nil, nil
	}
	if err := dir.checkLinks(int(dir.stat.Uid)); err != nil {
		return nil, err
	}

	uid := strconv.Itoa(int(dir.stat.Uid))
	if found, err := user.LookupId(uid); err == nil {
		return newAccount(found, service)
	}

	// The user of a container often has no account. Root's group on its volume is usually left over from mkdir.
	gid := uid
	if dir.stat.Gid != 0 {
		gid = strconv.Itoa(int(dir.stat.Gid))
	}
	return newAccount(&user.User{Username: uid, Uid: uid, Gid: gid}, service)
}

func findServiceAccount(name string, service Service) (*account, error) {
	found, err := user.Lookup(name)
	if err != nil {
		found, err = user.LookupId(name)
	}
	if err != nil {
		return nil, fmt.Errorf("%s runs as the user %s, who is unknown on this machine", serviceName, name)
	}
	return newAccount(found, service)
}

// newAccount gives a user the groups that systemd would. It returns nil for root.
func newAccount(u *user.User, service Service) (*account, error) {
	uid, err := strconv.Atoi(u.Uid)
	if err != nil {
		return nil, err
	}
	if uid == 0 {
		return nil, nil
	}

	primary := service["Group"]
	if len(primary) == 0 {
		primary = []string{u.Gid}
	}
	others, _ := u.GroupIds() // a user without an account has none

	found := &account{name: u.Username, uid: uid}
	for _, name := range slices.Concat(primary, others, service["SupplementaryGroups"]) {
		if group, err := user.LookupGroup(name); err == nil {
			name = group.Gid
		}
		gid, err := strconv.Atoi(name)
		if err != nil {
			return nil, fmt.Errorf("%s has the group %s, which is unknown on this machine", serviceName, name)
		}
		found.groups = append(found.groups, gid)
	}
	return found, nil
}

// become sets the real, effective and saved IDs of all threads. The user cannot trace the process afterwards.
func (u *account) become() error {
	if err := syscall.Setgroups(u.groups); err != nil {
		return err
	}
	if err := syscall.Setgid(u.groups[0]); err != nil {
		return err
	}
	// The user comes last, because only root may change its groups.
	return setUser(u.uid)
}
