package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7/pkg/signer"
)

// TestMain lets the test binary stand in for the command, and for a client that shell commands can use.
func TestMain(m *testing.M) {
	switch {
	case len(os.Args) > 1 && os.Args[1] == "-step":
		main()
	case len(os.Args) > 3 && os.Args[1] == "s3":
		os.Exit(sendRequest(os.Args[2], os.Args[3], strings.Join(os.Args[4:], "")))
	}
	os.Exit(m.Run())
}

// sendRequest makes one attempt, and prints the response. Like some real tools, it overlooks a broken download.
func sendRequest(method, key, body string) (exitCode int) {
	url := os.Getenv("AWS_ENDPOINT_URL") + "/" + os.Getenv("S3TEST_BUCKET") + "/" + key
	r, _ := http.NewRequest(method, url, strings.NewReader(body))
	r.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
	r = signer.SignV4(*r, os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY"), "", "us-east-1")
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		fmt.Println(err)
		return 3
	}
	defer resp.Body.Close()
	io.Copy(os.Stdout, resp.Body)
	if resp.StatusCode >= http.StatusBadRequest {
		return 4
	}
	return 0
}

// runSweep runs a shell script as the program of a sweep. In it and in the flags, $S3 is the client.
func runSweep(t *testing.T, script string, flags ...string) (exitCode int, output string) {
	t.Setenv("S3", os.Args[0]+" s3")
	var b strings.Builder
	args := append([]string{"-sweep", "-nodes", "1"}, flags...)
	exitCode = run(append(args, "--", "sh", "-c", script), &b, &b)
	return exitCode, b.String()
}

func TestSweepVerdicts(t *testing.T) {
	const retried = "$S3 PUT k x || $S3 PUT k x"
	for _, test := range []struct {
		script string
		flags  []string
		code   int
		want   string // a regular expression
	}{
		// Without a check, the exit code decides, except under a refusal.
		{"$S3 PUT k x", nil, 1, `step 1 of 5, reset:1, PUT /bucket/k\n.*connection reset.*` +
			`step reset:1 has failed: the program exited with 3\n.*FAULT: response lost.* -step reset:1 `},
		{retried, []string{"-max-steps", "4"}, 0, `reset:1.*close:1.*503:1.*refuse:1.*4 of 5 steps have passed`},
		{"$S3 PUT k x", []string{"-step", "hang:1", "-timeout", "5s", "-check", "[ $S3TEST_EXIT_CODE != 124 ]"}, 1,
			"hang:1 has failed: the program was killed.*FAULT: never answered"},
		{retried, []string{"-max-steps", "1"}, 0, "1 of 5 steps have passed; 4 were not run"},

		// A check decides alone, and can fail a refusal that the program has hidden.
		{"$S3 PUT k x", []string{"-max-steps", "4", "-check", `[ $S3TEST_EXIT_CODE != 0 ] || $S3 GET k`}, 0, "4 of 5"},
		{"$S3 PUT k x; true", []string{"-check", `[ $S3TEST_EXIT_CODE != 0 ] || $S3 GET k`}, 1,
			"refuse:1 has failed: the program exited with 0, and the check exited with 4"},
		{"$S3 PUT k x; exit 5", []string{"-check", "true"}, 1, "without a fault has failed: .* -step none "},

		{"$S3 PUT k x", []string{"-step", "close:1"}, 1, "EOF.*connection closed"},
		{retried, []string{"-step", "503:1"}, 0, "step 503:1 has passed"},
		{retried, []string{"-step", "reset:9"}, exitFailure, "nothing was disturbed"},
		{"exit 5", []string{"-step", "reset:1"}, exitFailure, "exited with 5.*nothing was disturbed"},
		{"AWS_ENDPOINT_URL=$S3TEST_CALM_URL $S3 PUT k x", nil, exitFailure, "has sent no request"},
		{"! mkdir " + filepath.Join(t.TempDir(), "done") + " || $S3 PUT k x", nil, exitFailure,
			"5 never got their request.*no step has disturbed a request"},
		{"$S3 PUT $$ x; true", []string{"-max-steps", "1"}, 0, "the requests differ between runs"},
		{retried, []string{"-setup", "echo why; exit 6"}, exitFailure, "why\n.*-setup exited with 6"},
		{"kill -TERM $PPID; sleep 60", nil, 143, "the sweep was stopped"},

		// The time limit is a failure, except under a refusal.
		{"$S3 PUT k x; sleep 60", []string{"-step", "reset:1", "-timeout", "5s", "-check", "true"}, 1,
			"reset:1 has failed: .* -timeout of 5s"},
		{"$S3 PUT k x; sleep 60",
			[]string{"-step", "refuse:1", "-timeout", "5s", "-check", "[ $S3TEST_EXIT_CODE = 124 ]"},
			0, "no failure while a request is refused.*has passed"},
	} {
		code, output := runSweep(t, test.script, test.flags...)
		if code != test.code || !regexp.MustCompile("(?s)"+test.want).MatchString(output) {
			t.Errorf("%q with %q: want code %d and %q, got %d and:\n%s", test.script, test.flags, test.code, test.want,
				code, output)
		}
	}
}

func TestSweepPrintsCommandThatRepeatsFailure(t *testing.T) {
	history := filepath.Join(t.TempDir(), "history")
	code, output := runSweep(t, `$S3 GET k >"$S3TEST_TMPDIR/out"`, "-history", history,
		"-setup", "$S3 PUT k abcd", "-check", `grep -q 'abcd' "$S3TEST_TMPDIR/out"`)
	_, command, _ := strings.Cut(output, "to repeat this step, run: ")
	if code != exitStepFailed || command == "" {
		t.Fatalf("exit code %d:\n%s", code, output)
	}
	if text, err := os.ReadFile(history); !strings.Contains(string(text), "download broken after 2 bytes") {
		t.Errorf("history: %v\n%s", err, text)
	}

	repeated, _ := exec.Command("sh", "-c", command).CombinedOutput()
	for _, want := range []string{"step break:1 has failed: the program exited with 0", "calm client", command} {
		if !strings.Contains(string(repeated), want) {
			t.Errorf("%q is missing from the output of %s\n%s", want, command, repeated)
		}
	}
}

// The pipe ends only when no process of the program holds it open.
func TestSweepKillsLeftoverProcesses(t *testing.T) {
	const background = "(sleep 30; echo survived) &"
	scripts := []string{background}
	if runtime.GOOS == "linux" {
		scripts = append(scripts, "bash -c 'set -m; "+background+"'") // in a process group of its own
	}
	for _, script := range scripts {
		pipe := filepath.Join(t.TempDir(), "pipe")
		if err := exec.Command("mkfifo", pipe).Run(); err != nil {
			t.Fatal(err)
		}
		received := make(chan []byte)
		go func() {
			data, _ := os.ReadFile(pipe)
			received <- data
		}()
		if code, output := runSweep(t, "exec >"+pipe+"; "+script, "-step", "none"); code != 0 {
			t.Errorf("%s: exit code %d:\n%s", script, code, output)
		}
		if data := <-received; len(data) > 0 {
			t.Errorf("%s: a process has %s", script, data)
		}
	}
}
