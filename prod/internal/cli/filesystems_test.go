package cli

import (
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"granary/prod/internal/daemon"
)

// fileSystemsGuide moves a node off a real mergerfs pool.
var fileSystemsGuide = guide{
	start: startOnUnion,
	before: hooks{
		"systemctl stop": func(s *sandbox) { s.stopNode("oak") },
		"cp -a": func(s *sandbox) {
			s.run("cp -a pool/granary disk1/granary-data; ln -sfn disk1/granary-data oak")
		},
		"systemctl start": func(s *sandbox) { s.startNode("oak", "granary server"); s.awaitSettled() },
	},
	check: func(s *sandbox) {
		s.run("granary status >status; ! grep union status")
		s.find("4 objects", "granary verify --full --wait")
	},
}

// startOnUnion starts a node whose files are spread over the two disks of a union, as a mover would leave them.
func startOnUnion(s *sandbox) {
	s.run("mkdir disk1 disk2 pool")
	pool, branches := filepath.Join(s.dir, "pool"), s.dir+"/disk1:"+s.dir+"/disk2"
	if err := exec.Command("mergerfs", "-o", "cache.files=partial,minfreespace=1M", branches, pool).Run(); err != nil {
		s.t.Skipf("cannot mount mergerfs: %v", err)
	}
	s.t.Cleanup(func() { exec.Command("umount", "--lazy", pool).Run() })
	s.find(`(?s)pool/new is on a union.*/disk1/? or .*/disk2.*file-system-unsupported`,
		"! granary init --replicas 1 --zone paris --data pool/new; test ! -e pool/new")

	s.startSingleNode("oak")
	s.runLines(withBuckets("photos") + "head -c 99999 /dev/urandom > files/large\n" + withObjects)
	s.stopNode("oak")
	s.run("mkdir disk2/granary; mv oak/blocks disk2/granary; mv oak disk1/granary; ln -s pool/granary oak")
	s.startNode("oak", "granary server")
	s.awaitSettled()

	s.find("keeps data on a union", "granary status")
	s.find("file-system-unsupported", "! granary disk add pool/more --allow-unmounted --yes")
	for _, command := range []string{"list", "discard --versions", "discard --yes", "mark --all"} {
		s.find("every disk of the union is mounted", "granary lost "+command)
	}
}

// logSetAsideGuide salvages the objects that only a log which was set aside has.
var logSetAsideGuide = guide{
	start: setLogAside,
	check: func(s *sandbox) { s.run("diff -r files rescued/objects/photos") },
}

// setLogAside leaves a stopped node that has once started without its log, and has then found it again.
func setLogAside(s *sandbox) {
	s.startSingleNode("oak")
	s.runLines(withBuckets("photos") + "head -c 99999 /dev/urandom > files/large")
	s.stopNode("oak")
	s.startNode("oak", "granary server")
	s.awaitSettled()
	s.run("granary import files photos")
	s.nodes["oak"].signal(syscall.SIGKILL)
	s.nodes["oak"].awaitExit()

	for _, change := range []string{"mkdir away; mv oak/metadata.db-log? oak/LASTRUN away", "mv away/* oak"} {
		s.run(change)
		s.startNode("oak", "granary server")
		s.stopNode("oak")
	}
	aside := s.find(`oak/metadata.db.orphaned-\d+`, "ls -d oak/*")
	defines("/var/lib/granary/metadata.db.orphaned-TIME", aside, "/var/lib/granary", "oak", "FOLDER", "rescued")(s)
}

// An idle node stops when its bbolt file is replaced by an older copy, and starts again from that file and the log.
func TestNodeStopsWhenItsStoreIsReplaced(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.startSingleNode("oak")
	s.runLines(withBuckets("photos") + withObjects)
	s.run("cp oak/metadata.db older; granary snapshot create") // which makes a checkpoint
	s.run("rm -r oak/snapshots; cp older copy; mv copy oak/metadata.db")

	code, output := s.nodes["oak"].awaitExit()
	if code != daemon.ExitFatal || !strings.Contains(output, "metadata.db: the file has been rolled back") {
		t.Fatalf("exit %d:\n%s", code, output)
	}
	s.run("cmp older oak/metadata.db")
	s.startNode("oak", "granary server")
	s.awaitSettled()
	s.find("3 objects", "granary verify --full --wait")
}
