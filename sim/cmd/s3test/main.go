// Command s3test runs a program against a simulated S3 cluster with faults, either random or for each request in turn.
//
//	s3test -seed 1 -- pytest
//	s3test -sweep -check ./verify.sh -- ./job.sh
//
// The cluster listens only on loopback, and runs in real time, so a seed does not replay a run. "s3test -h" lists the
// flags and the program's environment, and docs/tutorial/test-under-faults.md has examples.
package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	s3client "granary/core/s3/client"
	"granary/prod"
	"granary/sim/s3test"
)

// The exit codes of the command itself, which are those of env and timeout.
const (
	exitTimeout   = 124 // only the check of a sweep sees it
	exitFailure   = 125
	exitCannotRun = 126
	exitNotFound  = 127
)

const usage = `Usage: s3test [flags] -- PROGRAM [ARGUMENT...]

Runs a program against a simulated S3 cluster with random faults. The cluster listens only on
loopback, and keeps its data in memory until the program exits. It runs in real time, so a seed
does not replay a run.

With -sweep, it runs the program once without faults, and then on a new cluster for each request
and each fault that fits it, until a step fails. The steps are, in this order:

  reset:N    the Nth write takes effect, and its connection is reset
  close:N    the Nth write takes effect, and its connection is closed
  503:N      the Nth write takes effect, and is answered with status 503
  break:N    the Nth download ends halfway
  refuse:N   the Nth request and all its repetitions get 503 SlowDown
  hang:N     the Nth request is never answered; this counts as a refusal

A step fails if the command of -check fails, which gets the program's exit code in
S3TEST_EXIT_CODE. Without -check, that exit code decides, except in a refusal. A program that
reaches the time limit is killed. That fails the step too, except in a refusal, where the check
gets the code 124. The commands of a run share an empty directory, S3TEST_TMPDIR. They have no
input and no terminal, and their output is shown only if the step fails. The processes that a
command leaves behind are killed when it exits, unless they have started a session of their own,
as daemons do. Outside Linux, only those in the command's process group are killed.

The program gets AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION,
AWS_DEFAULT_REGION and AWS_ALLOW_HTTP, and the name of an empty bucket in S3TEST_BUCKET.
S3TEST_CALM_URL is an address without faults, and is the AWS_ENDPOINT_URL of -setup and -check.
Variables that select other endpoints or credentials, such as AWS_PROFILE, are removed, and
127.0.0.1 is added to no_proxy and NO_PROXY.

SIGTERM and SIGHUP are passed on to the program. SIGINT is not, because Ctrl-C already reaches it.
In a sweep, all three kill the program.

The exit code is that of the program, or 128 plus the signal that ended it. It is 125 if s3test
itself fails, 126 if the program cannot be run, and 127 if it is not found. A sweep exits with 0
if no step has failed, and with 1 if one has.

Flags:
`

func main() { os.Exit(run(os.Args[1:], os.Stdout, os.Stderr)) }

// run returns the exit code.
func run(args []string, stdout, stderr io.Writer) int {
	options := s3test.Options{Faults: s3test.DefaultFaults()}
	flags := newFlagSet(&options, stderr)
	historyPath := flags.String("history", "", "write all requests and faults to this `file` when the program exits")
	showsVersion := flags.Bool("version", false, "print the version of granary, and exit")
	sweep := newSweep(flags, stderr)
	switch err := flags.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		return 0
	case err != nil:
		return exitFailure
	case *showsVersion:
		fmt.Fprintln(stdout, "s3test of granary", prod.ReadBuild())
		return 0
	case flags.NArg() == 0:
		flags.Usage()
		return exitFailure
	case options.Nodes == 0 || options.Delay == 0 || options.LifecycleDay == 0:
		// The package would silently replace a zero with its own default.
		fmt.Fprintln(stderr, "s3test: -nodes, -delay and -lifecycle-day must be greater than 0")
		return exitFailure
	}
	if err := sweep.checkFlags(); err != nil {
		fmt.Fprintln(stderr, err)
		return exitFailure
	}
	if sweep.isSelected() {
		return sweep.run(options, *historyPath)
	}

	program := exec.Command(flags.Arg(0), flags.Args()[1:]...)
	program.Stdin = os.Stdin
	program.Stdout = stdout
	program.Stderr = stderr
	code, err := runWithCluster(program, options, *historyPath)
	if err != nil {
		fmt.Fprintln(stderr, err)
	}
	return code
}

func newFlagSet(o *s3test.Options, output io.Writer) *flag.FlagSet {
	flags := flag.NewFlagSet("s3test", flag.ContinueOnError)
	flags.SetOutput(output)
	flags.Usage = func() {
		fmt.Fprint(output, usage)
		flags.PrintDefaults()
	}
	flags.Uint64Var(&o.Seed, "seed", 1, "the seed from which the faults are drawn")
	flags.IntVar(&o.Nodes, "nodes", 3, "the number of nodes")
	flags.DurationVar(&o.Delay, "delay", time.Millisecond, "the one-way latency between nodes")
	flags.StringVar(&o.Consistency, "consistency", "monotonic", "the `level`: monotonic, read-after-write or eventual")
	flags.BoolVar(&o.IgnoreInvocationID, "ignore-invocation-id", false,
		"treat an AWS SDK's retry of a conditional write as a new request")
	flags.DurationVar(&o.LifecycleDay, "lifecycle-day", 24*time.Hour, "the length of a day in lifecycle rules")
	flags.StringVar(&o.AccessKey, "access-key", "", "the `ID` of the access key (default: derived from the seed)")
	flags.StringVar(&o.SecretKey, "secret-key", "", "the `secret` of -access-key")
	hasFaults := false
	flags.Func("faults", "none, or a `list` of kinds with optional probabilities per request, such as "+
		"crash,slow-down=0.1\n(default "+formatFaults(o.Faults)+")", func(list string) (err error) {
		if hasFaults {
			return errors.New("give this flag only once, and separate the kinds with commas")
		}
		hasFaults = true
		o.Faults, err = parseFaults(list)
		return err
	})
	return flags
}

// probabilitiesByName returns the fields of f by their names in -faults.
func probabilitiesByName(f *s3test.Faults) map[string]*float64 {
	return map[string]*float64{
		"crash":           &f.Crash,
		"partition":       &f.Partition,
		"slow-disk":       &f.SlowDisk,
		"full-disk":       &f.FullDisk,
		"lost-response":   &f.LostResponse,
		"broken-download": &f.BrokenDownload,
		"slow-down":       &f.SlowDown,
	}
}

func formatFaults(f s3test.Faults) string {
	var items []string
	for name, probability := range probabilitiesByName(&f) {
		items = append(items, fmt.Sprint(name, "=", *probability))
	}
	slices.Sort(items)
	return strings.Join(items, ",")
}

func parseFaults(list string) (f s3test.Faults, err error) {
	if list == "none" {
		return f, nil
	}
	defaults := s3test.DefaultFaults()
	for item := range strings.SplitSeq(list, ",") {
		name, value, hasValue := strings.Cut(item, "=")
		switch probability := probabilitiesByName(&f)[name]; {
		case probability == nil:
			return f, fmt.Errorf("%q is not a kind of fault", name)
		case !hasValue:
			*probability = *probabilitiesByName(&defaults)[name]
		default:
			if *probability, err = strconv.ParseFloat(value, 64); err != nil {
				return f, fmt.Errorf("the probability of %s is %q, but must be a number", name, value)
			}
		}
	}
	return f, nil
}

func runWithCluster(program *exec.Cmd, o s3test.Options, historyPath string) (exitCode int, err error) {
	c, err := s3test.Start(o)
	if err != nil {
		return exitFailure, err
	}
	defer c.Close()
	if err := writeHistory(c, historyPath); err != nil { // reports a bad path before a long run
		return exitFailure, err
	}

	program.Env = programEnvironment(c)
	if exitCode, err = runProgram(program); err != nil {
		return exitCode, fmt.Errorf("s3test: %w", err)
	}
	if err := errors.Join(c.Close(), writeHistory(c, historyPath)); err != nil {
		return exitFailure, err
	}

	history := c.History()
	fmt.Fprintf(program.Stderr, "s3test: seed %d, %d requests, %d faults\n", o.Seed,
		strings.Count(history, " -> "), strings.Count(history, " FAULT: "))
	if exitCode != 0 && historyPath == "" {
		fmt.Fprintln(program.Stderr, "s3test: to see the requests and faults of a run, add -history FILE")
	}
	return exitCode, nil
}

func writeHistory(c *s3test.Cluster, path string) error {
	if path == "" {
		return nil
	}
	if err := os.WriteFile(path, []byte(c.History()), 0o666); err != nil {
		return fmt.Errorf("s3test: write the history: %w", err)
	}
	return nil
}

func programEnvironment(c *s3test.Cluster) []string {
	inherited := slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return slices.Contains(s3client.OverridingVariables, name)
	})
	return append(inherited,
		"AWS_ENDPOINT_URL="+c.URL(s3test.AnyNode),
		"AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=false",
		"AWS_ACCESS_KEY_ID="+c.AccessKey,
		"AWS_SECRET_ACCESS_KEY="+c.SecretKey,
		"AWS_REGION="+s3test.Region,
		"AWS_DEFAULT_REGION="+s3test.Region,
		"AWS_ALLOW_HTTP=true",
		"S3TEST_BUCKET="+s3test.Bucket,
		"S3TEST_CALM_URL="+c.CalmURL(),
		// Programs differ in which spelling they prefer, so a new variable must not hide the hosts of the other.
		"no_proxy="+withLoopback(cmp.Or(os.Getenv("no_proxy"), os.Getenv("NO_PROXY"))),
		"NO_PROXY="+withLoopback(cmp.Or(os.Getenv("NO_PROXY"), os.Getenv("no_proxy"))),
	)
}

// withLoopback adds the cluster's address to a list of hosts that are reached without a proxy.
func withLoopback(hosts string) string {
	if hosts == "*" { // curl and Python accept the wildcard only on its own
		return hosts
	}
	return strings.TrimPrefix(hosts+",127.0.0.1", ",")
}

// notifySignals returns a channel for the signals that end a program. The caller must pass it to signal.Stop.
func notifySignals() chan os.Signal {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) { // under nohup, the program must ignore it too
		signal.Notify(signals, syscall.SIGHUP)
	}
	return signals
}

// startProgram returns the command's exit code along with an error.
func startProgram(program *exec.Cmd) (exitCode int, err error) {
	switch err := program.Start(); {
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return exitNotFound, err
	case err != nil:
		return exitCannotRun, err
	}
	return 0, nil
}

// runProgram outlives the signals that end the program, which may need the cluster while it shuts down.
func runProgram(program *exec.Cmd) (exitCode int, err error) {
	signals := notifySignals()
	defer close(signals)
	defer signal.Stop(signals)

	if exitCode, err := startProgram(program); err != nil {
		return exitCode, err
	}
	go func() {
		for s := range signals {
			// A terminal sends its interrupt to the program too, and a second one would abort the program's cleanup.
			if s != os.Interrupt {
				program.Process.Signal(s)
			}
		}
	}()
	return awaitProgram(program)
}

// awaitProgram returns the exit code of a program as a shell would report it.
func awaitProgram(program *exec.Cmd) (exitCode int, err error) {
	if err := program.Wait(); program.ProcessState == nil {
		return exitFailure, err
	}
	if status, ok := program.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return 128 + int(status.Signal()), nil
	}
	return program.ProcessState.ExitCode(), nil
}
