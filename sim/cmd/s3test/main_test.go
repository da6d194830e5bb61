package main

import (
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/sim/s3test"
)

func TestExitCodes(t *testing.T) {
	for _, test := range []struct {
		args []string
		code int
		text string
	}{
		{[]string{"-seed", "5", "--", "true"}, 0, "seed 5, 0 requests, 0 faults"},
		{[]string{"sh", "-c", "echo out; exit 7"}, 7, "out"},
		{[]string{"sh", "-c", "kill -TERM $PPID; exec sleep 60"}, 143, "add -history FILE"},
		{[]string{"no-such-program"}, exitNotFound, "not found"},
		{[]string{"./main.go"}, exitCannotRun, "permission denied"},
		{nil, exitFailure, "Usage:"},
		{[]string{"-h"}, 0, "crash=0.02"},
		{[]string{"-nodes", "20", "true"}, exitFailure, "Nodes is 20"},
		{[]string{"-nodes", "0", "true"}, exitFailure, "greater than 0"},
		{[]string{"-delay", "0", "true"}, exitFailure, "greater than 0"},
		{[]string{"-faults", "crash", "-faults", "partition", "true"}, exitFailure, "only once"},
		{[]string{"-faults", "fire", "true"}, exitFailure, `"fire" is not a kind of fault`},
		{[]string{"-faults", "crash=often", "true"}, exitFailure, "must be a number"},
		{[]string{"-faults", "crash=2", "true"}, exitFailure, "between 0 and 1"},
		{[]string{"-history", "no/such/file", "true"}, exitFailure, "write the history"},
		{[]string{"-check", "true", "true"}, exitFailure, "add -sweep"},
		{[]string{"-sweep", "-check", "", "true"}, exitFailure, "-check is empty"},
		{[]string{"-sweep", "-faults", "crash", "true"}, exitFailure, "remove -faults"},
		{[]string{"-sweep", "-timeout", "0", "true"}, exitFailure, "greater than 0"},
		{[]string{"-step", "fire:1", "true"}, exitFailure, "is not a step"},
		{[]string{"-sweep", "no-such-program"}, exitNotFound, "not found"},
	} {
		var output strings.Builder
		code := run(test.args, &output, &output)
		if code != test.code || !strings.Contains(output.String(), test.text) {
			t.Errorf("%q: want code %d and %q, got %d and:\n%s", test.args, test.code, test.text, code, &output)
		}
	}
}

func TestHangupReachesProgram(t *testing.T) {
	if signal.Ignored(syscall.SIGHUP) {
		t.Skip("the tests run under nohup")
	}
	var output strings.Builder
	if code := run([]string{"sh", "-c", "kill -HUP $PPID; exec sleep 60"}, &output, &output); code != 129 {
		t.Errorf("exit code %d:\n%s", code, &output)
	}
}

func TestProgramBypassesProxy(t *testing.T) {
	for _, test := range []struct{ lower, upper, want string }{
		{"", "", "127.0.0.1 127.0.0.1\n"},
		{"", "a,b", "a,b,127.0.0.1 a,b,127.0.0.1\n"},
		{"*", "a", "* a,127.0.0.1\n"},
	} {
		t.Setenv("no_proxy", test.lower)
		t.Setenv("NO_PROXY", test.upper)
		var stdout, stderr strings.Builder
		run([]string{"sh", "-c", `echo "$no_proxy $NO_PROXY"`}, &stdout, &stderr)
		if stdout.String() != test.want {
			t.Errorf("%q: got %q\n%s", test, &stdout, &stderr)
		}
	}
}

func TestParseFaults(t *testing.T) {
	defaults := s3test.DefaultFaults()
	for list, want := range map[string]s3test.Faults{
		"none":                 {},
		"crash,slow-down=0.5":  {Crash: defaults.Crash, SlowDown: 0.5},
		formatFaults(defaults): defaults,
	} {
		if got, err := parseFaults(list); err != nil || got != want {
			t.Errorf("%s: got %+v, %v", list, got, err)
		}
	}
}

// TestProgram runs itself under the command, with the variables of another account in the environment.
func TestProgram(t *testing.T) {
	if bucket := os.Getenv("S3TEST_BUCKET"); bucket != "" {
		uploadWithLostResponse(t, bucket)
		return
	}
	t.Setenv("AWS_ACCESS_KEY_ID", "other")
	t.Setenv("AWS_SESSION_TOKEN", "other")
	path := filepath.Join(t.TempDir(), "history")
	args := []string{"-faults", "lost-response=1", "-history", path, "--", os.Args[0], "-test.run=^TestProgram$"}
	var output strings.Builder
	if code := run(args, &output, &output); code != 0 || !strings.Contains(output.String(), "2 requests, 1 faults") {
		t.Errorf("exit code %d:\n%s", code, &output)
	}
	if history, err := os.ReadFile(path); !strings.Contains(string(history), "FAULT: response lost") {
		t.Errorf("history: %v\n%s", err, history)
	}
}

func uploadWithLostResponse(t *testing.T, bucket string) {
	client, err := minio.New(strings.TrimPrefix(os.Getenv("AWS_ENDPOINT_URL"), "http://"), &minio.Options{
		Creds:      credentials.NewEnvAWS(),
		Region:     os.Getenv("AWS_REGION"),
		MaxRetries: 1,
	})
	if err != nil {
		t.Fatal(err)
	}
	_, err = client.PutObject(t.Context(), bucket, "k", strings.NewReader("x"), 1, minio.PutObjectOptions{})
	if err == nil {
		t.Error("the response was not lost")
	}
	if _, err := client.StatObject(t.Context(), bucket, "k", minio.StatObjectOptions{}); err != nil {
		t.Error(err)
	}
}
