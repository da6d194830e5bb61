package cli

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/prod/internal/cli/internal/app"
	"granary/sim/testtier"
)

// sandbox runs shell commands as an operator would type them. Each of its nodes stands for a machine, and has a data
// directory in the common working directory.
type sandbox struct {
	t     *testing.T
	dir   string
	nodes map[string]*process // by data directory
	at    string              // the node on whose machine commands run
	env   []string
	// secret is the answer to every prompt for a secret or a password.
	secret string
	// values holds pairs of a placeholder or example and the text that replaces it. Earlier pairs take precedence.
	values []string

	// The remaining fields describe the store of withReplica.
	buckets     []string // the buckets for which a guide's bucket photos stands
	rounds      int      // the number of calls of changeData
	historyLost bool     // only the current objects were recovered
}

func newSandbox(t *testing.T) *sandbox {
	testtier.SkipSlow(t)
	s := &sandbox{t: t, dir: t.TempDir(), nodes: map[string]*process{}, secret: "correct horse battery staple"}
	program, err := os.Executable()
	if err == nil {
		err = os.Symlink(program, filepath.Join(s.dir, "granary"))
	}
	if err != nil {
		t.Fatal(err)
	}
	s.env = []string{"PATH=" + s.dir + ":" + os.Getenv("PATH"), "HOME=" + s.dir, runAsGranaryEnv + "=1",
		allowLocalBackups,
		"RESTIC_PASSWORD=" + s.secret, "GOGC=400"} // short commands spend much of their time collecting garbage
	s.aliasOldAWSCLI()
	return s
}

// start starts a shell command on the current machine.
func (s *sandbox) start(command string, env ...string) *process {
	s.t.Helper()
	cmd := exec.Command("sh", "-ec", command)
	cmd.Dir, cmd.Stdin = s.dir, strings.NewReader(strings.Repeat(s.secret+"\n", 3))
	cmd.Env = slices.Concat(s.env, []string{"GRANARY_DATA_DIR=" + s.at}, env)
	return startProcess(s.t, cmd)
}

// simpleCommand matches commands that use neither files nor shell syntax. They run in this process, to save time.
var simpleCommand = regexp.MustCompile(`^granary (access|bucket|env|job|key|layout|node|object|status|token|user)` +
	`[-\w :/=+,]*$`)

// run runs a shell command that must succeed, and returns its output.
func (s *sandbox) run(command string) string {
	s.t.Helper()
	var code int
	var text string
	if simpleCommand.MatchString(command) {
		var out strings.Builder
		code = Main(s.t.Context(), Invocation{
			Args: strings.Fields(command)[1:],
			Out:  &out,
			Err:  &out,
			In:   strings.NewReader(s.secret + "\n"),
			Env:  append(slices.Clip(s.env), "GRANARY_DATA_DIR="+filepath.Join(s.dir, s.at)),
		})
		text = out.String()
	} else {
		code, text = s.start(command).awaitExit()
	}
	if code != 0 {
		s.t.Errorf("%s: exit %d:\n%s", command, code, text)
	}
	return text
}

// runLines runs each line of a script as a command of its own.
func (s *sandbox) runLines(script string) {
	s.t.Helper()
	for line := range strings.Lines(script) {
		s.run(strings.TrimSpace(line))
	}
}

// find runs a shell command, and returns the last submatch of a pattern in its output.
func (s *sandbox) find(pattern, command string) string {
	s.t.Helper()
	text := s.run(command)
	m := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if m == nil {
		s.t.Fatalf("%s did not print %q:\n%s", command, pattern, text)
	}
	return m[len(m)-1]
}

// define makes fill replace a placeholder with a value.
func (s *sandbox) define(placeholder, value string) {
	s.values = slices.Insert(s.values, 0, placeholder, value)
}

func (s *sandbox) fill(command string) string {
	return strings.NewReplacer(s.values...).Replace(command)
}

var (
	advertiseFlag = regexp.MustCompile(`--advertise \S+`)
	joinToken     = regexp.MustCompile(`\bTOKEN\d?\b`)
)

// startNode runs init, join or server on the named machine, with free ports. The current node issues the join token.
// It returns the node's address.
func (s *sandbox) startNode(name, command string) string {
	s.t.Helper()
	address, joins := freePort(s.t), joinToken.MatchString(command)
	command = advertiseFlag.ReplaceAllString(command, "--advertise "+address)
	command = joinToken.ReplaceAllStringFunc(command, func(string) string {
		return s.find(`granary-join-\S+`, "granary node invite")
	})
	s.nodes[name] = s.start("exec env "+command, "GRANARY_DATA_DIR="+name, "GRANARY_NODE_NAME="+name,
		"GRANARY_NODE_CAPACITY=2G", "GRANARY_PEERS_ADVERTISE="+address, "GRANARY_S3_LISTEN=127.0.0.1:0",
		"GRANARY_K2V_LISTEN=127.0.0.1:0", "GRANARY_WEB_LISTEN=127.0.0.1:0")
	s.nodes[name].awaitOutput("This process is the node|Press Ctrl-C|is running in|once enough nodes have joined. For")
	if s.at = cmp.Or(s.at, name); joins {
		s.awaitStatus(func(status statusapi.Status) bool {
			return slices.ContainsFunc(status.Nodes,
				func(n diagnosis.Node) bool { return n.Address == address && n.Connected })
		})
	}
	return address
}

func (s *sandbox) stopNode(name string) {
	s.nodes[name].signal(syscall.SIGTERM)
	s.nodes[name].awaitExit()
}

// startSingleNode starts a cluster of one node, and makes it the current node.
func (s *sandbox) startSingleNode(name string) {
	s.at = name
	s.startNode(name, "granary init --replicas 1 --zone paris")
	s.awaitSettled()
}

// startCluster starts the nodes alpha, beta and gamma in three zones. The zone lyon limits the capacity.
func (s *sandbox) startCluster() {
	s.startNode("alpha", "granary init --zone paris")
	s.startNode("beta", "granary join TOKEN --zone lyon --capacity 1G")
	s.startNode("gamma", "granary join TOKEN --zone lille")
	s.awaitSettled()
}

// awaitStatus polls the status of the current node until it meets a condition.
func (s *sandbox) awaitStatus(done func(statusapi.Status) bool) statusapi.Status {
	s.t.Helper()
	server := app.NewSocketClient(filepath.Join(s.dir, s.at))
	for late, tick := time.After(testTimeout), time.Tick(100*time.Millisecond); ; {
		var status statusapi.Status
		err := admin.GetStatus.Call(s.t.Context(), server, statusapi.StatusQuery{}, &status)
		if err == nil && done(status) {
			return status
		}
		select {
		case <-tick:
		case <-late:
			s.t.Fatalf("the status stays:\n%s", s.run("granary status"))
		}
	}
}

// awaitSettled waits until the cluster is healthy and has finished any migration.
func (s *sandbox) awaitSettled() {
	s.t.Helper()
	s.awaitStatus(func(status statusapi.Status) bool {
		return status.Health.State == diagnosis.Healthy && status.Cluster.Migration == nil
	})
}

// clientSettings returns the variables that granary env prints for an access key.
func (s *sandbox) clientSettings(key string) (vars map[string]string) {
	s.t.Helper()
	text := s.find(`(?s)\{.*\}`, "granary env --json --show-secret --key "+key)
	if err := json.Unmarshal([]byte(text), &vars); err != nil {
		s.t.Fatal(err)
	}
	return vars
}

// useKey gives an access key to the S3 clients of later commands.
func (s *sandbox) useKey(key string) {
	s.t.Helper()
	vars := s.clientSettings(key)
	for name, value := range vars {
		s.env = append(s.env, name+"="+value)
	}
	s.define("http://127.0.0.1:3900", vars["AWS_ENDPOINT_URL"])
}

// expectAccess checks that granary access explain reports a request as "allowed" or as "denied".
func (s *sandbox) expectAccess(want, request string) {
	s.t.Helper()
	if got := s.run("granary access explain " + request); !strings.HasPrefix(got, want) {
		s.t.Errorf("%s should be %s: %s", request, want, got)
	}
}
