package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/netsim/loopback"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/sim/paniclog"
	"granary/sim/testtier"
)

// runAsGranaryEnv is the environment variable that makes the test binary act as the granary program.
const runAsGranaryEnv = "CLI_TEST_IS_GRANARY"

func TestMain(m *testing.M) {
	if os.Getenv(runAsGranaryEnv) == "" {
		repository.UseCheapKeysForTest()
		os.Exit(m.Run())
	}
	imitateSuspensionOnSignal()
	os.Exit(Main(context.Background(), Invocation{
		Args: os.Args[1:],
		Env:  os.Environ(),
		In:   os.Stdin,
		Out:  os.Stdout,
		Err:  os.Stderr,
	}))
}

// testTimeout limits every wait in these tests. A passing run never reaches it.
const testTimeout = 2 * time.Minute

// process is a running granary subprocess with its captured output.
type process struct {
	t    *testing.T
	cmd  *exec.Cmd
	mu   sync.Mutex
	text bytes.Buffer
	more chan struct{} // closed and replaced whenever output arrives
	done chan struct{} // closed when the process has exited
}

func (p *process) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.text.Write(b)
	close(p.more)
	p.more = make(chan struct{})
	return len(b), nil
}

// output returns the process's output so far.
func (p *process) output() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.String()
}

// startGranary starts granary in dir. The process is killed when the test ends.
func startGranary(t *testing.T, dir string, args ...string) *process {
	t.Helper()
	return startGranaryWithInput(t, dir, "", args...)
}

// startGranaryWithInput is like startGranary, with in as standard input.
func startGranaryWithInput(t *testing.T, dir, in string, args ...string) *process {
	t.Helper()
	testtier.SkipSlow(t, "TestDevServer", "TestInitAndJoinThreeZones")
	cmd := exec.Command(os.Args[0], args...)
	cmd.Dir, cmd.Stdin = dir, strings.NewReader(in)
	for _, pair := range os.Environ() {
		if !strings.HasPrefix(pair, "GRANARY_") {
			cmd.Env = append(cmd.Env, pair)
		}
	}
	cmd.Env = append(cmd.Env, runAsGranaryEnv+"=1")
	return startProcess(t, cmd)
}

// startProcess starts a command and captures its output. The process is killed when the test ends.
func startProcess(t *testing.T, cmd *exec.Cmd) *process {
	t.Helper()
	p := &process{t: t, cmd: cmd, more: make(chan struct{}), done: make(chan struct{})}
	cmd.Stdout = p
	cmd.Stderr = p
	cmd.WaitDelay = testTimeout // a shell's children may keep the output open
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		p.cmd.Wait()
		close(p.done)
	}()
	t.Cleanup(func() {
		p.cmd.Process.Kill()
		<-p.done
		if err := paniclog.Check(p.output()); err != nil {
			t.Error(err)
		}
	})
	return p
}

// awaitOutput waits until the process's output matches pattern, and returns the submatches.
func (p *process) awaitOutput(pattern string) []string {
	p.t.Helper()
	late := time.After(testTimeout)
	for re := regexp.MustCompile(pattern); ; {
		p.mu.Lock()
		text, more := p.text.String(), p.more
		p.mu.Unlock()
		if found := re.FindStringSubmatch(text); found != nil {
			return found
		}
		select {
		case <-more:
		case <-p.done:
			p.t.Fatalf("%v ended without printing %q:\n%s", p.cmd.Args[1:], pattern, text)
		case <-late:
			p.t.Fatalf("%v did not print %q:\n%s", p.cmd.Args[1:], pattern, text)
		}
	}
}

// checkFirstLine checks the prefix of the first output line that is not a log line.
func (p *process) checkFirstLine(want string) {
	p.t.Helper()
	if got := p.awaitOutput(`(?m)^[a-zA-Z]+ .*\n`)[0]; !strings.HasPrefix(got, want) {
		p.t.Errorf("%v begins with %q, want %q", p.cmd.Args[1:], got, want)
	}
}

// awaitExit waits for the process to exit, and returns its exit code and output.
func (p *process) awaitExit() (int, string) {
	p.t.Helper()
	select {
	case <-p.done:
	case <-time.After(testTimeout):
		p.t.Fatalf("%v did not end:\n%s", p.cmd.Args[1:], p.output())
	}
	return p.cmd.ProcessState.ExitCode(), p.text.String()
}

func (p *process) signal(s syscall.Signal) {
	p.t.Helper()
	if err := p.cmd.Process.Signal(s); err != nil {
		p.t.Fatal(err)
	}
}

// TestK2V reads, writes, lists, polls and deletes items of a --dev store.
func TestK2V(t *testing.T) {
	dir := t.TempDir()
	server := startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0")
	server.awaitOutput(`eval "\$\(granary env\)"`)
	ok := func(want string, args ...string) string {
		t.Helper()
		code, text := startGranary(t, dir, append([]string{"k2v"}, args...)...).awaitExit()
		if code != 0 || !regexp.MustCompile(want).MatchString(text) {
			t.Fatalf("k2v %q: exit %d: %s; want %s", args, code, text, want)
		}
		return text
	}
	token := strings.Fields(ok(`^token    \S+\n$`, "insert", "demo", "mail", "a", "hello"))[1]
	ok(`value    "hello"`, "read", "demo", "mail", "a")
	poll := startGranary(t, dir, "k2v", "poll", "demo", "mail", "a", "--token", token, "--timeout", "60s")
	ok(`^token    \S+\n$`, "insert", "demo", "mail", "a", "bye", "--token", token)
	if code, text := poll.awaitExit(); code != 0 || !strings.Contains(text, `value    "bye"`) {
		t.Errorf("poll: exit %d: %s", code, text)
	}
	ok("has concurrent values", "insert", "demo", "mail", "a", "too")
	ok(`(?s)"a".*"bye".*"too"`, "list", "demo", "mail", "--conflicts")
	ok(`"values":`, "read", "demo", "mail", "a", "--json")
	ok(`^token    \S+\n$`, "delete", "demo", "mail", "a")
	ok(`^$`, "list", "demo", "mail")
	ok(`deleted`, "list", "demo", "mail", "--deleted")
	ok(`no partition keys|PARTITION KEY`, "index", "demo")
	const item = `{"pk":"mail","sk":"c","values":["b25l","dHdv"]}` + "\n"
	const other = `{"pk":"mail","sk":"c","values":["bmV3"]}` + "\n" + `{"items":1}`
	for name, text := range map[string]string{"whole": item + `{"items":1}`, "cut": item, "other": other} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if code, text := startGranary(t, dir, "k2v", "import", "demo", "cut").awaitExit(); code != 1 ||
		!strings.Contains(text, "nothing was imported") {
		t.Errorf("import of an incomplete export: exit %d: %s", code, text)
	}
	ok(`Imported 1 item`, "import", "demo", "whole")
	ok(`(?s)^"c".*"one".*"two"`, "list", "demo", "mail")
	ok(`Imported 1 item`, "import", "demo", "whole")
	if code, text := startGranary(t, dir, "k2v", "import", "demo", "other").awaitExit(); code != 1 ||
		!strings.Contains(text, `kept "mail" "c"`) {
		t.Errorf("import over other values: exit %d: %s", code, text)
	}
	ok(`(?s)^"c".*"one".*"two"`, "list", "demo", "mail")
	ok(`Imported 1 item`, "import", "demo", "other", "--replace")
	ok(`(?s)^"c".*"new"`, "list", "demo", "mail")
	held := strings.Fields(ok(`^token    \S+\n$`, "insert", "demo", "locks", "l", "anna", "--if-absent"))[1]
	ok(`^token    \S+\n$`, "insert", "demo", "locks", "l", "anna", "--if-token", held)
	for want, args := range map[string][]string{
		"the current token is ": {"insert", "demo", "locks", "l", "ben", "--if-absent"},
		"PreconditionFailed":    {"delete", "demo", "locks", "l", "--if-token", held},
	} {
		code, text := startGranary(t, dir, append([]string{"k2v"}, args...)...).awaitExit()
		if code != 1 || !strings.Contains(text, want) {
			t.Errorf("k2v %q: exit %d: %s; want %s", args, code, text, want)
		}
	}

	// An unset variable in a script must not remove a condition, or make a command read standard input.
	for _, args := range [][]string{{"insert", "demo", "locks", "l", "ben", "--if-token", ""},
		{"delete", "demo", "locks", "l", "--if-token="}, {"delete", "demo", "locks", "l", "--token", ""}} {
		if code, text := startGranary(t, dir, append([]string{"k2v"}, args...)...).awaitExit(); code != 2 {
			t.Errorf("k2v %q: exit %d: %s; want a usage error", args, code, text)
		}
	}
	ok(`^token    \S+\nvalue    "anna"\n$`, "read", "demo", "locks", "l")
	for want, value := range map[string][]string{`""`: {""}, `"dash"`: {"-"}, `"omitted"`: nil} {
		args := append([]string{"k2v", "insert", "demo", "input", want}, value...)
		startGranaryWithInput(t, dir, cmp.Or(strings.Trim(want, `"`), "unread"), args...).awaitExit()
		ok("value    "+want, "read", "demo", "input", want)
	}

	if code, text := startGranary(t, dir, "k2v", "read", "demo", "mail", "b").awaitExit(); code != 1 ||
		!strings.Contains(text, "no such item") {
		t.Errorf("read of nothing: exit %d: %s", code, text)
	}
	if code, text := startGranary(t, dir, "k2v", "--data", "nowhere", "read", "demo", "mail",
		"b").awaitExit(); code != 2 ||
		!strings.Contains(text, "K2V_ENDPOINT") {
		t.Errorf("no store: exit %d: %s", code, text)
	}
}

// TestHyphenatedToken checks that a causality token starting with a hyphen is not parsed as a flag.
func TestHyphenatedToken(t *testing.T) {
	dir := t.TempDir()
	for _, args := range [][]string{{"--token", "-0dpeJ7aMZT7R2jahVcYog"}, {"--token=-0dpeJ7aMZT7R2jahVcYog"},
		{"--token", "-0dpeJ7aMZT7R2jahVcYog", "--data", "nowhere"}} {
		args = append([]string{"k2v", "insert", "demo", "mail", "a", "bye"}, args...)
		if _, text := startGranary(t, dir, args...).awaitExit(); !strings.Contains(text, "K2V_ENDPOINT") {
			t.Errorf("%q: %s; want to be told that there is no store", args, text)
		}
	}
	code, text := startGranary(t, dir, "k2v", "insert", "demo", "mail", "a", "bye", "--token").awaitExit()
	if code != 2 || !strings.Contains(text, "missing value") {
		t.Errorf("no token: exit %d: %s", code, text)
	}
}

// TestDevServer follows a new user's first steps: server --dev, env, an S3 client, and Ctrl-C.
func TestDevServer(t *testing.T) {
	dir := t.TempDir()
	server := startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0")
	server.awaitOutput(`eval "\$\(granary env\)"`)
	code, text := startGranary(t, dir, "env").awaitExit()
	if code != 0 {
		t.Fatalf("env: exit %d: %s", code, text)
	}
	env := map[string]string{}
	for _, m := range regexp.MustCompile(`export (\w+)='(.*)'`).FindAllStringSubmatch(text, -1) {
		env[m[1]] = m[2]
	}
	if len(env) != 6 || env["K2V_ENDPOINT"] == "" || env["AWS_REGION"] != "us-east-1" ||
		env["AWS_DEFAULT_REGION"] != "us-east-1" {
		t.Errorf("env printed %v", env)
	}
	putAndGet(t, env["AWS_ENDPOINT_URL"], env["AWS_ACCESS_KEY_ID"], env["AWS_SECRET_ACCESS_KEY"], "demo")
	if code, text := startGranary(t, dir, "env", "--json").awaitExit(); code != 0 ||
		strings.Contains(text, env["AWS_SECRET_ACCESS_KEY"]) {
		t.Errorf("env --json: exit %d, with the secret: %s", code, text)
	}
	if _, text := startGranary(t, dir, "status").awaitExit(); !strings.Contains(text, "a --dev store") {
		t.Errorf("status: %s", text)
	}

	for what, args := range map[string][]string{
		"in use by process":              {"server", "--dev", "--s3-listen", "127.0.0.1:0"},
		"this is a --dev store":          {"init", "--zone", "z"},
		"stop it, then run granary init": {"node", "invite"},
		"a --dev store: a single node":   {"layout", "assign", "x"},
	} {
		if code, text := startGranary(t, dir, args...).awaitExit(); code != ExitFailed ||
			!strings.Contains(text, what) {
			t.Errorf("%v beside a --dev server: exit %d, want %q: %s", args, code, what, text)
		}
	}

	server.signal(syscall.SIGINT)
	if code, text := server.awaitExit(); code != 0 {
		t.Errorf("after Ctrl-C: exit %d: %s", code, text)
	}
	if code, text := startGranary(t, dir, "env").awaitExit(); code != ExitFailed ||
		!strings.Contains(text, "no server is running") ||
		strings.Contains(text, "export") {
		t.Errorf("env without a server: exit %d: %s", code, text)
	}
	if code, text := startGranary(t, dir, "server").awaitExit(); code != ExitFailed ||
		!strings.Contains(text, "holds a --dev store") {
		t.Errorf("server on a --dev store: exit %d: %s", code, text)
	}
}

func putAndGet(t *testing.T, url, id, secret, bucket string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	c, err := minio.New(strings.TrimPrefix(url, "http://"),
		&minio.Options{
			Creds:  credentials.NewStaticV4(id, secret, ""),
			Region: "us-east-1",
		})
	if err != nil {
		t.Fatal(err)
	}
	want := bytes.Repeat([]byte("granary "), 40_000)
	if _, err := c.PutObject(ctx, bucket, "x", bytes.NewReader(want), int64(len(want)),
		minio.PutObjectOptions{}); err != nil {
		t.Fatalf("put: %v", err)
	}
	o, err := c.GetObject(ctx, bucket, "x", minio.GetObjectOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(o); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("get: %d bytes, %v", len(got), err)
	}
}

// freePort returns a loopback address whose port stays reserved for the caller.
func freePort(t *testing.T) string {
	t.Helper()
	addrs, err := loopback.Reserve(1)
	if err != nil {
		t.Fatal(err)
	}
	return addrs[0]
}

// TestInitAndJoinThreeZones creates a three-zone cluster with three commands, stores an object, and restarts
// a node.
func TestInitAndJoinThreeZones(t *testing.T) {
	dir := t.TempDir()
	first := startGranary(t, dir, "init", "--zone", "paris", "--data", "a", "--s3-listen", "127.0.0.1:0",
		"--advertise", freePort(t))
	first.awaitOutput("This process is the node")
	var tokens []string
	words := regexp.MustCompile(`granary join (granary-join-\S+)`)
	for _, m := range words.FindAllStringSubmatch(first.output(), -1) {
		tokens = append(tokens, m[1])
	}
	if len(tokens) != 2 || tokens[0] == tokens[1] {
		t.Fatalf("init printed tokens %q, want two", tokens)
	}
	first.awaitOutput("(?s)Warning: other machines cannot join.*granary join.*2 more nodes needed")
	first.checkFirstLine("survives the loss of: nothing yet; with 2 more nodes")
	if code, text := startGranary(t, dir, "key", "create", "early", "--data", "a").awaitExit(); code != ExitFailed ||
		!strings.Contains(text, "2 more nodes needed") {
		t.Errorf("a key before the cluster is complete: exit %d: %s", code, text)
	}
	second := startGranary(t, dir, "join", tokens[0], "--zone", "lyon", "--data", "b", "--s3-listen", "127.0.0.1:0",
		"--advertise", freePort(t))
	second.awaitOutput("! nodes \\S+ and \\S+ share the name") // both default to the host name
	second.checkFirstLine("survives the loss of: nothing yet; with one more node")
	far, err := membership.ParseToken(tokens[1])
	if far.Addr = "192.0.2.1:3901"; err != nil {
		t.Fatal(err)
	}
	unanswered := far
	unanswered.Addr = freePort(t)
	for _, mistake := range []struct {
		token, zone string
		code        int
		want        string
	}{
		{
			token: tokens[0],
			zone:  "lyon",
			code:  ExitFailed,
			want:  "(?s)the token was used.*a join token is valid for one use[^\n]*\n$",
		},
		{token: unanswered.String(), zone: "lyon", code: ExitFailed, want: "is this machine"},
		{token: far.String(), zone: "lyon", code: ExitFailed, want: "other nodes cannot reach this node"},
		{token: tokens[1], zone: "ZONE", code: ExitUsage, want: "replace ZONE"},
	} {
		code, text := startGranary(t, dir, "join", mistake.token, "--zone", mistake.zone, "--data", "x",
			"--s3-listen", "127.0.0.1:0", "--peers-listen", "127.0.0.1:0").awaitExit()
		if code != mistake.code || !regexp.MustCompile(mistake.want).MatchString(text) {
			t.Errorf("exit %d: %s; want %q", code, text, mistake.want)
		}
	}
	third := startGranary(t, dir, "join", tokens[1], "--zone", "nice", "--data", "c", "--s3-listen", "127.0.0.1:0",
		"--advertise", freePort(t))
	third.awaitOutput("Joined the cluster")
	third.checkFirstLine("survives the loss of: ")
	third.signal(syscall.SIGTERM)
	if code, text := third.awaitExit(); code != 0 {
		t.Errorf("a member that was stopped at once: exit %d: %s", code, text)
	}
	startGranary(t, dir, "server", "--data", "c").awaitOutput("granary \\S+ is running in")
	url := awaitReady(t, dir, "c")

	code, text := startGranary(t, dir, "key", "create", "ci", "--create-buckets", "--data", "b").awaitExit()
	key := regexp.MustCompile(`key id   (\S+)\nsecret   (\S+)`).FindStringSubmatch(text)
	if code != 0 || key == nil {
		t.Fatalf("key create: exit %d: %s", code, text)
	}
	code, text = startGranary(t, dir, "bucket", "create", "photos", "--owner", key[1], "--data", "a").awaitExit()
	if code != 0 {
		t.Fatalf("bucket create: exit %d: %s", code, text)
	}
	putAndGet(t, url, key[1], key[2], "photos")
	first.signal(syscall.SIGHUP) // SIGHUP must not stop a node
	for _, tt := range [][2]string{{"list", `anti-entropy .* (running|idle)`}, {"pause", "paused"},
		{"resume", "running|idle"}} {
		args := []string{"job", tt[0], "--data", "a"}
		if tt[0] != "list" {
			args = append(args, "anti-entropy")
		}
		code, text := startGranary(t, dir, args...).awaitExit()
		if code != 0 || !regexp.MustCompile(tt[1]).MatchString(text) {
			t.Errorf("job %s: exit %d: %s", tt[0], code, text)
		}
	}

	second.signal(syscall.SIGTERM)
	if code, text := second.awaitExit(); code != 0 {
		t.Errorf("after SIGTERM: exit %d: %s", code, text)
	}
	startGranary(t, dir, "server", "--data", "b").awaitOutput("granary \\S+ is running in")
	putAndGet(t, awaitReady(t, dir, "b"), key[1], key[2], "photos")
	if _, err := os.Stat(filepath.Join(dir, "b", "granary.toml")); err != nil {
		t.Errorf("what join was told was not kept: %v", err)
	}
	if code, text := startGranary(t, dir, "server", "--dev", "--data", "c").awaitExit(); code != ExitFailed ||
		!strings.Contains(text, "in use") {
		t.Errorf("--dev on a member's folder: exit %d: %s", code, text)
	}
}

// TestEvictStolenNode evicts one of three nodes while it is running. The other two keep serving, and objects
// stored afterwards cannot be read through the evicted node.
func TestEvictStolenNode(t *testing.T) {
	dir := t.TempDir()
	first := startGranary(t, dir, "init", "--zone", "paris", "--data", "a", "--s3-listen", "127.0.0.1:0",
		"--advertise", freePort(t), "--name", "a")
	first.awaitOutput("This process is the node")
	first.awaitOutput("2 more nodes needed")
	words := regexp.MustCompile(`granary join (granary-join-\S+)`)
	tokens := words.FindAllStringSubmatch(first.output(), -1)
	for i, name := range []string{"b", "c"} {
		startGranary(t, dir, "join", tokens[i][1], "--zone", name, "--data", name, "--s3-listen", "127.0.0.1:0",
			"--advertise", freePort(t), "--name", name).awaitOutput("Joined the cluster")
	}
	url, stolen := awaitReady(t, dir, "a"), awaitReady(t, dir, "c")
	awaitReady(t, dir, "b")
	code, text := startGranary(t, dir, "node", "remove", "c", "--data", "a").awaitExit()
	if code != ExitFailed || !strings.Contains(text, "--now") {
		t.Errorf("node remove: exit %d: %s", code, text)
	}
	code, text = startGranary(t, dir, "node", "remove", "--now", "c", "--data", "a").awaitExit()
	if code != 0 || !strings.Contains(text, "evicted node c") || strings.Contains(text, "NOT NOTIFIED") ||
		!strings.Contains(text, "add a node") {
		t.Fatalf("node remove --now: exit %d: %s", code, text)
	}
	code, text = startGranary(t, dir, "key", "create", "ci", "--create-buckets", "--data", "b").awaitExit()
	key := regexp.MustCompile(`key id   (\S+)\nsecret   (\S+)`).FindStringSubmatch(text)
	if code != 0 || key == nil {
		t.Fatalf("key create: exit %d: %s", code, text)
	}
	code, text = startGranary(t, dir, "bucket", "create", "photos", "--owner", key[1], "--data", "a").awaitExit()
	if code != 0 {
		t.Fatalf("bucket create: exit %d: %s", code, text)
	}
	putAndGet(t, url, key[1], key[2], "photos")
	c, err := minio.New(strings.TrimPrefix(stolen, "http://"), &minio.Options{
		Region:     "us-east-1",
		Creds:      credentials.NewStaticV4(key[1], key[2], ""),
		MaxRetries: 1,
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.StatObject(context.Background(), "photos", "x", minio.StatObjectOptions{}); err == nil {
		t.Error("the stolen node reads what was stored after its removal")
	}
	if _, text := startGranary(t, dir, "status", "--data", "c").awaitExit(); !strings.Contains(text, "was removed") {
		t.Errorf("status of the removed node: %s", text)
	}
}

// awaitReady polls the status until S3 is served, and returns the endpoint.
func awaitReady(t *testing.T, dir, data string) string {
	t.Helper()
	for end := time.Now().Add(testTimeout); ; {
		_, text := startGranary(t, dir, "status", "--data", data).awaitExit()
		if m := regexp.MustCompile(`S3 +(\S+), region \S+: ready`).FindStringSubmatch(text); m != nil {
			return m[1]
		}
		if time.Now().After(end) {
			t.Fatalf("S3 is not served: %s", text)
		}
	}
}

// TestInitUsesRunningServer checks that init uses an already running server, and rejects flags that cannot
// take effect on it.
func TestInitUsesRunningServer(t *testing.T) {
	dir := t.TempDir()
	server := startGranary(t, dir, "server", "--s3-listen", "127.0.0.1:0", "--peers-listen", "127.0.0.1:0")
	server.awaitOutput("S3 is not ready yet: .*run granary init or granary join")
	if code, text := startGranary(t, dir, "init", "--zone", "z", "--region", "eu").awaitExit(); code != ExitUsage ||
		!strings.Contains(text, "--region cannot change") {
		t.Errorf("init with a flag for the server: exit %d: %s", code, text)
	}
	if code, text := startGranary(t, dir, "init", "--zone", "z", "--replicas", "1").awaitExit(); code != 0 {
		t.Errorf("init: exit %d: %s", code, text)
	}
	awaitReady(t, dir, "granary-data")
	if code, text := startGranary(t, dir, "init", "--zone", "z").awaitExit(); code != ExitFailed ||
		!strings.Contains(text, "belongs to a cluster already") {
		t.Errorf("init again: exit %d: %s", code, text)
	}
}

// TestSecondSignalForcesExit checks that a second signal terminates the server immediately, even during an
// upload.
func TestSecondSignalForcesExit(t *testing.T) {
	dir := t.TempDir()
	server := startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0")
	url := server.awaitOutput(`endpoint +http://(\S+)`)[1]
	key := server.awaitOutput(`key id +(\S+)`)[1]
	_, text := startGranary(t, dir, "env").awaitExit()
	secret := regexp.MustCompile(`SECRET_ACCESS_KEY='(.*)'`).FindStringSubmatch(text)[1]
	c, err := minio.New(url, &minio.Options{
		Creds:  credentials.NewStaticV4(key, secret, ""),
		Region: "us-east-1",
	})
	if err != nil {
		t.Fatal(err)
	}
	u, err := c.PresignedPutObject(context.Background(), "demo", "x", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := net.Dial("tcp", url)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "PUT %s HTTP/1.1\r\nHost: %s\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n",
		u.RequestURI(), url)
	if _, err := conn.Read(make([]byte, 1)); err != nil { // the server waits for the body
		t.Fatal(err)
	}
	server.signal(syscall.SIGTERM)
	for { // the first signal has closed the listener
		probe, err := net.Dial("tcp", url)
		if errors.Is(err, syscall.ECONNREFUSED) {
			break
		}
		if err == nil {
			probe.Close()
		}
	}
	server.signal(syscall.SIGTERM)
	if code, text := server.awaitExit(); code != 128+int(syscall.SIGTERM) ||
		!strings.Contains(text, "second signal") {
		t.Errorf("exit %d: %s", code, text)
	}
}

// TestSystemdNotify checks that the admin socket is available by the time systemd receives READY=1.
func TestSystemdNotify(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "notify")
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	t.Setenv("NOTIFY_SOCKET", path)
	startGranary(t, dir, "server", "--s3-listen", "127.0.0.1:0", "--peers-listen", "127.0.0.1:0")
	socket.SetReadDeadline(time.Now().Add(testTimeout))
	told := make([]byte, 100)
	n, err := socket.Read(told)
	if err != nil || string(told[:n]) != "READY=1" {
		t.Fatalf("told %q: %v", told[:n], err)
	}
	if err := admin.GetStatus.Call(t.Context(), app.NewSocketClient(filepath.Join(dir, "granary-data")),
		statusapi.StatusQuery{}, nil); err != nil {
		t.Error(err)
	}
}
