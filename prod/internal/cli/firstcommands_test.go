package cli

import (
	"io"
	"maps"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/prod/internal/storage/datadir/adminsock"
)

// A repeated init or join says how to run the node. It does not start it, which would announce the command's flags.
func TestRepeatedInitAndJoin(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.startNode("alpha", "granary init --replicas 2 --zone paris")
	s.startNode("beta", "granary join TOKEN --zone lyon")
	s.awaitSettled()
	token := s.find(`granary-join-\S+`, "granary node invite")
	commands := []string{"init --name other -d beta", "join " + token + " --name other -d beta"}
	const advice = `.*\n  granary server --data beta\n`
	for _, command := range commands {
		s.find("nothing was changed\nIt is running"+advice, "! granary "+command)
	}

	s.stopNode("beta")
	const listFiles = "find beta -type f ! -name LOCK | sort | xargs cksum"
	before := s.run(listFiles)
	for _, command := range commands {
		s.find("nothing was changed\nStart"+advice, "! granary "+command)
	}
	s.find(`"code":"already_in_cluster"`, "! granary --json "+commands[0])
	if after := s.run(listFiles); after != before {
		t.Errorf("the files have changed from\n%s\nto\n%s", before, after)
	}

	// The node usually runs with a configuration file elsewhere.
	s.run("mv beta/granary.toml elsewhere.toml")
	before = s.run(listFiles)
	s.find("nothing was changed\nStart"+advice, "! granary join "+token+" -d beta --zone lyon")
	if after := s.run(listFiles); after != before {
		t.Errorf("without a configuration file, the files have changed from\n%s\nto\n%s", before, after)
	}

	// The first attempt has ended after the node had joined, but before its settings were saved.
	s.find(`were saved in \S*beta/granary.toml\nStart`+advice,
		"! granary join "+token+" -d beta --zone lyon --advertise "+freePort(t))
	s.find("lyon", "cat beta/granary.toml; rm beta/granary.toml")
	if after := s.run(listFiles); after != before {
		t.Errorf("saving the settings has changed the other files from\n%s\nto\n%s", before, after)
	}
}

// On a stopped node, an unfinished restore resumes, and a finished one is refused without a start of the node.
func TestRepeatedRestore(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.startSingleNode("oak")
	s.run("granary backup save-settings saved")
	const restore = "granary init --from saved --replicas 2 --zone paris --yes"
	s.at = "elm"
	s.startNode("elm", restore)
	s.stopNode("elm")
	s.startNode("elm", restore)
	s.nodes["elm"].awaitOutput("Resuming the restore")
	s.run("granary layout params --replicas 1 --min-zones 0")
	s.nodes["elm"].awaitOutput("This process is the node")
	s.stopNode("elm")

	const listFiles = "find elm -type f ! -name LOCK | sort | xargs cksum"
	before := s.run(listFiles)
	s.find("nothing was changed\nStart", "! "+restore+" --name other")
	if after := s.run(listFiles); after != before {
		t.Errorf("the files have changed from\n%s\nto\n%s", before, after)
	}
}

// A node that cannot be asked, as without sudo, is not taken for a stopped one.
func TestInitReportsFailedStatus(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	listener, err := net.Listen("unix", filepath.Join(s.dir, adminsock.Name))
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusForbidden)
		io.WriteString(w, `{"code":"forbidden","message":"not your node"}`)
	})}
	go server.Serve(listener)
	defer server.Close()
	s.find("not your node", "! granary init --zone paris -d .")
}

// A removed node that still runs can enter no cluster. The commands name the step that works.
func TestJoinOnRemovedNode(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.startSingleNode("alpha")
	s.startNode("beta", "granary join TOKEN --zone lyon")
	s.awaitSettled()
	s.run("granary node remove beta --yes")
	s.at = "beta"
	s.awaitStatus(func(status statusapi.Status) bool {
		return slices.ContainsFunc(status.Nodes, func(n diagnosis.Node) bool { return n.Self && n.Removed })
	})

	s.at = "alpha"
	join := "join " + s.find(`granary-join-\S+`, "granary node invite")
	for _, command := range []string{join, join + " --replace alpha", "init"} {
		s.find("was removed from its cluster.*nothing was changed\n.*stop the node.*empty data directory",
			"! granary "+command+" -d beta")
	}
	s.find(`"code":"already_in_cluster"`, "! granary --json "+join+" -d beta")

	s.stopNode("beta")
	s.run("rm -r beta")
	s.startNode("beta", "granary join TOKEN --zone lyon")
}

func TestInitRefusesUnreachableCluster(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.startNode("alpha", "granary init --replicas 2 --zone paris")
	s.startNode("beta", "granary join TOKEN --zone lyon")
	s.awaitSettled()
	s.run("granary backup save-settings saved")
	for _, flags := range []string{"", "--replicas 2", "--replicas 1 --gateway", "--code 2+1", "--from saved"} {
		s.find("nothing was changed.\n.* add --advertise HOST",
			"! granary init --zone paris -d new "+flags+"; test ! -e new")
	}

	s.at = "dev"
	s.startNode("dev", "granary server --dev")
	s.stopNode("dev")
	s.find("add --advertise HOST", "! granary init --zone paris; grep -q 'kind dev' dev/FORMAT")
}

// TestExamplesWork runs the examples of the help as they are printed, apart from the paths and addresses of other
// machines and disks.
func TestExamplesWork(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.startSingleNode("lyon")
	s.run("mkdir -p pictures/2026/wedding; echo x | tee pictures/2026/cat.jpg pictures/2026/wedding/a")
	defines("/srv/pictures", "pictures", "/mnt/backup/granary", s.dir+"/backup", "--at 41", "--at 1",
		"--at 1d", "--at 0s", "ntfy.example.org/my-secret-topic", startReceiver(s)+"/topic?scheme=http")(s)

	// The examples run in this order. A preparation creates what they assume beyond the earlier ones.
	steps := []struct{ path, preparation string }{
		{path: "config check"}, {path: "console"}, {path: "key create"}, {path: "key rotate"}, {path: "env"},
		{path: "bucket create"}, {"bucket allow", "granary key create phone"}, {path: "bucket quota"},
		{path: "bucket versioning"}, {path: "user create"}, {path: "user invite"},
		{"place create", "granary group create family"},
		{"backup run", "granary import pictures photos"},
		{path: "backup list"}, {path: "backup restore"}, {path: "share create"}, {path: "object history"},
		{path: "object restore"}, {path: "verify"}, {path: "scrub start"}, {path: "scrub status"}, {path: "status"},
		{path: "alert add"}, {path: "alert test"}, {path: "usage"}, {path: "disk list"}, {path: "layout assign"},
		{path: "layout plan"}, {"layout apply", "granary layout assign lyon --capacity 3G"},
	}
	// TestGuides runs these with the machines, disks and programs that they need.
	covered := []string{"server", "init", "join", "import", "object undelete", "mail restore", "check", "node invite",
		"node ok-to-stop", "node restart", "disk add", "disk replace"}
	for _, step := range steps {
		s.runLines(step.preparation)
		for _, e := range examples[step.path] {
			s.run(s.fill("granary " + e.args))
		}
		covered = append(covered, step.path)
	}
	if want := slices.Sorted(maps.Keys(examples)); !slices.Equal(slices.Sorted(slices.Values(covered)), want) {
		t.Errorf("this test does not know exactly the commands with examples: %s", strings.Join(want, ", "))
	}

	s.at = "paris"
	s.startNode("paris", "granary "+examples["init"][1].args)
	if !advertiseFlag.MatchString(examples["init"][1].args) {
		t.Error("the example for three nodes has no address, which the sandbox would supply")
	}
}
