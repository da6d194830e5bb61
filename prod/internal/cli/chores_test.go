package cli

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
)

// TestChores adds a disk, replaces it, and replaces a node whose successor has joined with an ordinary token. The guide
// to changing the layout covers node invite --replace, and make check-package the chores under systemd.
func TestChores(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.startCluster()
	s.run(withBuckets("photos") + "head -c 9000000 /dev/urandom >files/film\n" + withObjects)

	const add = "granary disk add second --allow-unmounted --capacity 3G"
	s.find("no disk of its own is mounted", "! granary disk add second --yes")
	s.find(`(?s)disks = \[.*Restart the node.*confirm with --yes`, "! "+add+"; test ! -e second")
	s.find("is not empty", "! granary disk add files --allow-unmounted --yes")

	// The new capacity neither applies nor cancels another change of the node.
	s.run("granary layout assign alpha --zone nantes")
	s.find("another change of this node is staged", "! "+add+" --yes")
	s.run("granary layout revert")
	s.find("capacity is now 3.0 GB", add+" --yes")
	s.run("cp alpha/granary.toml before; " + add + " --yes; cmp alpha/granary.toml before")
	s.find("no disk of its own is mounted", "! granary disk add second --yes")
	s.find(`alpha/blocks .* ok\n.*/second .* ok\n`, "granary disk list")
	s.awaitSettled()

	const replace = "granary disk replace second --allow-unmounted --yes"
	s.run("mv second dead")
	s.awaitStatus(func(status statusapi.Status) bool { return status.Storage.Disks[1].Error != "" })
	s.find(`(?s)/second .* offline\n.*granary disk replace \S+/second`, "granary disk list")
	s.run("cp -a beta/blocks second")
	s.find("has blocks, so it is not a new one", "! "+replace)
	s.find(`(?s)Wait until the node uses it.*capacity is now 2.5 GB.*copying its blocks back`,
		"rm -r second; "+replace+" --capacity 2500M")
	s.awaitSettled()
	s.find("second is in use", replace)

	s.stopNode("alpha")
	s.find("start the node, and repeat this command", "rm -r second; "+replace+"; "+replace)
	s.startNode("alpha", "granary server")
	s.awaitSettled()
	s.find("second is in use", replace+"; test ! -e second/REPLACEMENT")
	s.find("there is no node in",
		"mkdir new; ! granary disk replace new/blocks --allow-unmounted --yes -d new; rmdir new")

	s.stopNode("gamma")
	s.awaitStatus(func(status statusapi.Status) bool { return status.Health.State != diagnosis.Healthy })

	for _, command := range []string{"node invite --replace ''", "join --replace=", "status --acknowledge ''"} {
		s.find("the value is empty", "! granary "+command)
	}

	// A token that is pasted on a member, instead of the new machine, changes nothing.
	token := s.find(`granary-join-\S+`, "granary node invite --replace gamma --yes")
	s.find("meant for the new machine", "! granary join "+token)
	s.find("too few nodes for its 3 replicas; nothing was changed", "! granary join --replace beta --yes")
	own := s.find(`granary-join-\S+`, "granary node invite --replace alpha --yes")
	s.find("cannot replace itself", "! granary join "+own)
	s.find(`"staged": \[\]`, "granary layout show --json")

	s.startNode("new", "granary join TOKEN --zone lille --name gamma")
	s.at = "new"
	old := s.find(`layout remove gamma-(\w+)`, "granary layout plan")
	s.nodes["new"].awaitOutput("granary join --replace " + old)

	s.find("confirm with --yes", "! granary join --replace "+old)

	// With the two machines swapped, the command would remove the new one, which has no role yet.
	successor := s.find(`(?s)"node": \{.*?"id": "(\w+)"`, "granary status --json")
	s.at = "alpha"
	s.find("stores no data yet", "! granary join --yes --replace "+successor)
	s.at = "new"

	// The command applies nothing that somebody else has staged.
	s.run("granary layout assign beta --capacity 2G")
	s.find("(?s)other changes that were staged earlier.*layout revert", "! granary join --yes --replace gamma-"+old)

	// Without a role, this node would take over nothing.
	s.run("granary layout revert")
	self := s.find(`layout assign (\w+) --capacity SIZE`, "! granary join --yes --replace "+old)
	s.run("granary layout assign " + self + " --zone lille --capacity 2G")
	for range 2 {
		s.find(`Node gamma \S+ has been replaced`, "granary join --yes --replace "+old)
	}
	s.awaitStatus(func(status statusapi.Status) bool {
		return slices.ContainsFunc(status.Nodes, func(n diagnosis.Node) bool { return n.Removed })
	})
	s.find("intact: every verified object has 3 replicas", "granary verify --full --wait")
}

// A node whose only block disk has failed adopts the new one while it runs, and recognizes it at its next start.
func TestReplacementOfOnlyBlockDisk(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.run("mkdir disk")
	s.startNode("alpha", "granary init --zone paris --set data.block_dir="+s.dir+"/disk")
	s.startNode("beta", "granary join TOKEN --zone lyon")
	s.startNode("gamma", "granary join TOKEN --zone lille")
	s.awaitSettled()
	s.run(withBuckets("photos") + "head -c 99999 /dev/urandom >files/film\n" + withObjects + "mv disk dead")
	s.awaitStatus(func(status statusapi.Status) bool { return status.Health.State != diagnosis.Healthy })
	s.stopNode("gamma") // so that alpha could not restart safely
	s.find("copying its blocks back", "granary disk replace disk --allow-unmounted --yes")
	s.startNode("gamma", "granary server")
	s.awaitSettled()
	s.stopNode("alpha")
	s.startNode("alpha", "granary server")
	s.awaitSettled()
	s.find("intact: every verified object has 3 replicas", "granary verify --full --wait")
}

func TestDiskAddThroughLinkToDataDir(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.startSingleNode("oak")
	s.find("second is configured", "ln -s oak link; granary disk add second --allow-unmounted --yes -d link")
	s.find(`/oak/blocks.*/second`, "cat oak/granary.toml")
}

// A full node gets its disk while another node is off, because writes are failing already.
func TestDiskIsAddedDuringOutage(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.startCluster()
	s.stopNode("alpha")
	s.startNode("alpha", "granary server --set data.reserve=1000T")
	s.awaitStatus(func(status statusapi.Status) bool { return status.Health.State == diagnosis.Degraded })
	s.stopNode("gamma")
	s.awaitStatus(func(status statusapi.Status) bool { return status.FaultTolerance.ReadsWork })
	s.run("! granary node ok-to-stop --dry-run 2>told; grep 'gamma is online' told; ! grep 'alpha has' told")
	s.find("is configured. Next: stop and start the node", "granary disk add second --allow-unmounted --yes")
}

// TestDeparture takes three nodes down to one. The first to leave is already off.
func TestDeparture(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.startNode("alpha", "granary init --zone paris --zones 3")
	s.startNode("beta", "granary join TOKEN --zone lyon")
	s.startNode("gamma", "granary join TOKEN --zone lille")
	s.awaitSettled()
	s.run(withBuckets("photos") + "head -c 3000000 /dev/urandom >files/film\n" + withObjects)
	s.find(`(?s)TWO replicas remain.*Now it survives the loss of any zone.*confirm with --yes`,
		"! granary node remove gamma")

	s.find(`"code":"node_has_data"`, "! granary node remove gamma --json")

	s.stopNode("gamma")
	s.awaitStatus(func(status statusapi.Status) bool { return status.Health.State != diagnosis.Healthy })
	s.find("node gamma is offline.*nothing was changed", "! granary node remove beta --yes")
	s.run("granary layout show >shown; ! grep staged shown")

	// The command applies nothing that somebody else has staged, and continues from its own staged changes.
	s.run("granary layout assign beta --capacity 1G")
	s.find("other changes that were staged earlier", "! granary node remove gamma --yes")
	s.run("granary layout assign beta --capacity 2G")
	for range 2 {
		s.find(`(?s)removed node gamma.*still holds your data and the secrets`, "granary node remove gamma --yes")
	}
	s.find("intact: every verified object has 2 replicas", "granary verify --full --wait")

	s.at = "beta"
	s.find("such as alpha; nothing was changed", "! granary node remove beta --yes")
	s.at = "alpha"
	s.stopNode("beta")
	s.awaitStatus(func(status statusapi.Status) bool { return status.Health.State != diagnosis.Healthy })
	s.find("(?s)nothing was changed.*Bring it back.*node accept-loss", "! granary node remove beta --yes")
	s.startNode("beta", "granary server")
	s.awaitSettled()
	s.find(`(?s)ONE replica remains.*removed node beta`, "granary node remove beta --yes")
	s.stopNode("beta")
	s.awaitSettled()
	s.find("only storage node", "! granary node remove alpha --yes")
	s.run("echo new >files/new\n" + withObjects)
	s.find("intact: every verified object has 1 replica", "granary verify --full --wait")

	// No minimum of one zone is left, which would let the cluster grow back with all replicas in one home.
	s.find(`"min_zones": 0`, "granary layout show --json")
}

// The new node takes over the data even if the old one has been removed since the invitation.
func TestReplacementOfRemovedNode(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.startCluster()
	s.stopNode("gamma")
	token := s.find(`granary-join-\S+`, "granary node invite --replace gamma --yes")
	s.run("granary node remove gamma --now")
	s.startNode("new", "granary join "+token)
	s.nodes["new"].awaitOutput("has been replaced")
	s.at = "new"
	s.find(`(?s)"name": "new",[^}]*"partitions": [1-9]`, "granary node list --json")
}

// The survivor of two nodes cannot admit a machine until the loss of the other is accepted, and its invitation says so.
func TestReplacementWithoutQuorum(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.startNode("alpha", "granary init --replicas 2 --zone paris")
	s.startNode("beta", "granary join TOKEN --zone lyon")
	s.awaitSettled()
	const invite = "granary node invite --replace beta --yes"
	s.run(invite + " >told; ! grep -e FIRST -e 'only copy' told")

	s.stopNode("beta")
	s.awaitStatus(func(status statusapi.Status) bool { return status.Health.State != diagnosis.Healthy })
	s.run(invite + " >told")
	accept := s.find(`granary node accept-loss \w+`, "cat told")
	s.find("(?s)may be undone.*confirm with --yes", "! "+accept)
	s.find("node invite --replace", accept+" --yes")
	s.startNode("new", "granary join "+s.find(`granary-join-\S+`, "cat told"))
	s.nodes["new"].awaitOutput("has been replaced")
}

// A single node is replaced by a command that is killed during the migration. The cluster finishes without it.
func TestInterruptedReplacement(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.startSingleNode("oak")
	s.run(withBuckets("photos") + "head -c 3000000 /dev/urandom >files/film\n" + withObjects)
	s.startNode("elm", "granary join TOKEN --zone lyon")
	s.at = "elm"
	s.run("granary job pause rebalance")
	command := s.start("exec granary join --replace oak --yes")
	command.awaitOutput("the cluster finishes by itself")
	command.signal(syscall.SIGKILL)
	s.find("leaving +oak is being removed", "granary status")

	s.run("granary job resume rebalance")
	s.awaitStatus(func(status statusapi.Status) bool {
		return !slices.ContainsFunc(status.Nodes, func(n diagnosis.Node) bool { return !n.Self && !n.Removed })
	})
	s.stopNode("oak")
	s.find("intact: every verified object has 1 replica", "granary verify --full --wait")
}

// Root's commands leave no file that the node could not use, and cannot be led to files that it could not reach itself.
func TestRootBecomesUserOfNode(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("this needs root")
	}
	t.Parallel()
	s := newSandbox(t)
	s.startSingleNode("oak")
	s.run("granary backup create saved --new")
	s.stopNode("oak")
	const nodeUser = 54321
	s.run("chmod 755 . ..; chown -R 54321:54321 oak; mkdir -m 700 private; echo secret >private/file")

	// A passphrase that was merely inherited does not stop a command.
	s.find("clean", "rm oak/LOCK; GRANARY_PASSPHRASE=secret granary check")
	s.run("cp oak/granary.toml private; granary --config private/granary.toml snapshot release --yes")
	s.run("granary disk add second --allow-unmounted --yes")
	s.run("granary disk replace second --allow-unmounted --yes; granary node reset --yes")
	for _, dir := range []string{"oak", "second"} {
		err := filepath.Walk(filepath.Join(s.dir, dir), func(path string, info fs.FileInfo, err error) error {
			if err != nil {
				return err
			}
			if owner := info.Sys().(*syscall.Stat_t); owner.Uid != nodeUser || owner.Gid != nodeUser {
				t.Errorf("%s belongs to %d:%d", path, owner.Uid, owner.Gid)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	s.find("this process runs as root", "! granary init --from saved --zone paris --yes")
	s.find("this process runs as root", "! granary server")

	s.run("ln -s ../private oak/link; chown -h 54321 oak/link")
	s.find("does not follow the symbolic link", "! granary disk add oak/link/new --allow-unmounted --yes")
	s.find("does not follow the symbolic link", "! granary --data oak/link node reset --yes")
	s.find("permission denied", "ln -sf ../private/created oak/LOCK; ! granary check")
	if names := s.run("ls private"); strings.Join(strings.Fields(names), " ") != "file granary.toml" {
		t.Errorf("root's directory now has %s", names)
	}
}

// A node on a VPN has plain HTTP. Its operator learns what invitations need, and can still ask for the status after a
// mistake in making that change.
func TestHomeNetworkSettings(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.at = "oak"
	s.startNode("oak", "granary init --replicas 1 --zone paris --set admin.members_listen="+freePort(t)+
		" --set admin.members_url=http://home.invalid:3905 --set admin.s3_url=http://home.invalid:3900")
	s.awaitSettled()
	s.find("set admin.allow_http_passwords", "granary user create ben; granary user invite ben")

	writeTestFile(t, filepath.Join(s.dir, "etc.toml"), "[data]\ndir = 'oak'\n[admin]\nallow_http_pasword = true\n")
	s.find(`(?s)etc.toml:4: unknown key.*healthy`, "unset GRANARY_DATA_DIR; granary --config etc.toml status")
}
