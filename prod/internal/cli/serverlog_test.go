package cli

import (
	"os"
	"os/exec"
	"regexp"
	"syscall"
	"testing"

	"granary/sim/testtier"
)

// The log hides attributes that are named like secrets, which a token's name must not be.
func TestLogNamesTheTokenOfAPurge(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	server := startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0")
	server.awaitOutput(`eval "\$\(granary env\)"`)
	writeFiles(t, dir, map[string]string{"pages/index.html": "home"})
	for _, args := range [][]string{
		{"website", "publish", "pages", "blog"},
		{"bucket", "delete", "blog", "--with-contents", "--yes"},
	} {
		if code, text := startGranary(t, dir, args...).awaitExit(); code != 0 {
			t.Fatalf("%q: exit %d: %s", args, code, text)
		}
	}
	line := server.awaitOutput(`bucket purged.*\n`)[0]
	if !regexp.MustCompile(`token_name=[^(]`).MatchString(line) {
		t.Errorf("the log says: %s", line)
	}
}

func TestNodeOutlivesTheReaderOfItsLog(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	dir := t.TempDir()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	r.Close()
	cmd := exec.Command("sh", "-c", `exec "$0" server --dev --s3-listen 127.0.0.1:0 --log-level info 2>&3`, os.Args[0])
	cmd.Dir, cmd.ExtraFiles = dir, []*os.File{w}
	cmd.Env = []string{runAsGranaryEnv + "=1"}
	server := startProcess(t, cmd)
	server.awaitOutput(`eval "\$\(granary env\)"`)
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if code, text := server.awaitExit(); code != 0 {
		t.Errorf("exit %d: %s", code, text)
	}
}
