package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"granary/sim/s3test"
)

// exitStepFailed is the exit code of a sweep that has found a failure.
const exitStepFailed = 1

// sweep runs a program once for each step.
type sweep struct {
	flags    *flag.FlagSet
	isWhole  bool   // -sweep
	stepName string // -step
	setUp    string
	check    string
	timeout  time.Duration
	maxSteps int

	log         io.Writer
	options     s3test.Options
	historyPath string
	signals     chan os.Signal
}

// abort is an error that ends a sweep without a verdict on the program.
type abort struct {
	exitCode int
	error
}

// newSweep defines the flags of a sweep.
func newSweep(flags *flag.FlagSet, log io.Writer) *sweep {
	s := &sweep{flags: flags, log: log}
	flags.BoolVar(&s.isWhole, "sweep", false, "disturb each request in turn, instead of drawing random faults")
	flags.StringVar(&s.stepName, "step", "", "run only this `step` of a sweep, such as reset:2, or none")
	flags.StringVar(&s.setUp, "setup", "", "in a sweep, run this shell `command` before each run of the program")
	flags.StringVar(&s.check, "check", "", "in a sweep, judge each run of the program with this shell `command`")
	flags.DurationVar(&s.timeout, "timeout", s3test.DefaultTimeout,
		"in a sweep, the time limit for each run of the program, of -setup and of -check")
	flags.IntVar(&s.maxSteps, "max-steps", 0, "end a sweep after this `number` of steps (default all)")
	return s
}

func (s *sweep) isSelected() bool { return s.isWhole || s.stepName != "" }

// checkFlags refuses invalid values, and flags that would have no effect.
func (s *sweep) checkFlags() (err error) {
	s.flags.Visit(func(f *flag.Flag) {
		needsSweep := slices.Contains([]string{"setup", "check", "timeout", "max-steps"}, f.Name)
		switch {
		case (needsSweep || f.Name == "step") && f.Value.String() == "":
			err = fmt.Errorf("s3test: -%s is empty", f.Name)
		case needsSweep && !s.isSelected():
			err = fmt.Errorf("s3test: -%s applies only to a sweep; add -sweep", f.Name)
		case f.Name == "faults" && s.isSelected():
			err = errors.New("s3test: a sweep has no random faults; remove -faults")
		}
	})
	if s.timeout <= 0 || s.maxSteps < 0 {
		return errors.New("s3test: -timeout must be greater than 0, and -max-steps must not be negative")
	}
	return err
}

// run returns the exit code.
func (s *sweep) run(o s3test.Options, historyPath string) int {
	o.Faults = s3test.Faults{}
	s.options, s.historyPath = o, historyPath
	s.signals = notifySignals()
	defer signal.Stop(s.signals)

	runSteps := s.runAllSteps
	if s.stepName != "" {
		runSteps = s.runNamedStep
	}
	passed, err := runSteps()
	if err != nil {
		fmt.Fprintln(s.log, err)
		if a, ok := errors.AsType[abort](err); ok {
			return a.exitCode
		}
		return exitFailure
	}
	if !passed {
		return exitStepFailed
	}
	return 0
}

func (s *sweep) runAllSteps() (passed bool, err error) {
	var stepErr error
	err = s3test.SweepSteps(s.log, s.maxSteps, func(step s3test.Step, progress string) (trace *s3test.Trace, _ bool) {
		fmt.Fprintln(s.log, progress)
		trace, passed, stepErr = s.runStep(step)
		return trace, passed
	})
	return passed, errors.Join(stepErr, err)
}

func (s *sweep) runNamedStep() (passed bool, err error) {
	step, err := s3test.ParseStep(s.stepName)
	if err != nil {
		return false, fmt.Errorf("s3test: %w", err)
	}
	trace, passed, err := s.runStep(step)
	if err != nil {
		return false, err
	}
	if !trace.IsReached() { // a failure is then not the step's, and must not look like its repetition
		return false, fmt.Errorf("s3test: the program has ended before the request of step %v, so nothing was "+
			"disturbed; run -sweep to see its steps", step)
	}
	if passed {
		fmt.Fprintf(s.log, "s3test: step %v has passed\n", step)
	}
	return passed, nil
}

// runStep runs the set-up, the program and the check on a new cluster, and reports a failure to the log. After an
// error, the trace is nil and the step has not passed.
func (s *sweep) runStep(step s3test.Step) (trace *s3test.Trace, passed bool, err error) {
	r, err := s.newStepRun()
	if err != nil {
		return nil, false, err
	}
	defer r.close()

	trace, failure, err := r.execute(step)
	err = errors.Join(err, r.cluster.Close(), writeHistory(r.cluster, s.historyPath))
	if err != nil {
		r.printOutput()
		return nil, false, err
	}
	if failure == "" {
		return trace, true, nil
	}

	r.printOutput()
	if step == (s3test.Step{}) {
		fmt.Fprintf(s.log, "s3test: the run without a fault has failed: %s\n", failure)
	} else {
		fmt.Fprintf(s.log, "s3test: step %v has failed: %s\n", step, failure)
	}
	fmt.Fprintf(s.log, "s3test: requests and faults:\n%s", r.cluster.History())
	fmt.Fprintf(s.log, "s3test: to repeat this step, run: %s\n", s.repeatCommand(step))
	return trace, false, nil
}

// repeatCommand returns the shell command that runs only the given step.
func (s *sweep) repeatCommand(step s3test.Step) string {
	words := []string{os.Args[0], "-step", step.String()}
	s.flags.Visit(func(f *flag.Flag) {
		if !slices.Contains([]string{"sweep", "step", "max-steps"}, f.Name) {
			words = append(words, "-"+f.Name+"="+f.Value.String())
		}
	})
	words = slices.Concat(words, []string{"--"}, s.flags.Args())
	for i, word := range words {
		words[i] = quoteWord(word)
	}
	return strings.Join(words, " ")
}

// plainPrefix matches the start of a word as far as it has no special meaning for a shell, if it ends with the word or
// with the name of a flag.
var plainPrefix = regexp.MustCompile(`^[\w./:,=+-]+$|^-[\w-]+=`)

func quoteWord(word string) string {
	plain := plainPrefix.FindString(word)
	if word != "" && plain == word {
		return word
	}
	return plain + "'" + strings.ReplaceAll(word[len(plain):], "'", `'\''`) + "'"
}

// stepRun holds the cluster and the files of one step.
type stepRun struct {
	*sweep
	cluster *s3test.Cluster
	dir     string
	output  *os.File // of all commands; a pipe would keep the step waiting for any process that inherits it
	env     []string
}

func (s *sweep) newStepRun() (*stepRun, error) {
	c, err := s3test.Start(s.options)
	if err != nil {
		return nil, err
	}
	r := &stepRun{sweep: s, cluster: c}
	r.dir, err = os.MkdirTemp("", "s3test")
	if err == nil {
		r.output, err = os.Create(filepath.Join(r.dir, "output"))
	}
	shared := filepath.Join(r.dir, "tmp")
	if err == nil {
		err = os.Mkdir(shared, 0o700)
	}
	if err != nil {
		r.close()
		return nil, fmt.Errorf("s3test: %w", err)
	}
	r.env = append(programEnvironment(c), "S3TEST_TMPDIR="+shared)
	return r, nil
}

func (r *stepRun) close() {
	r.cluster.Close()
	r.output.Close()
	os.RemoveAll(r.dir)
}

// execute returns the reason why the step has failed, or "" if it has passed.
func (r *stepRun) execute(step s3test.Step) (trace *s3test.Trace, failure string, err error) {
	calm := "AWS_ENDPOINT_URL=" + r.cluster.CalmURL()
	if r.setUp != "" {
		setUp, err := r.runCommand([]string{"sh", "-c", r.setUp}, calm)
		if err != nil {
			return nil, "", err
		}
		if setUp.code != 0 {
			return nil, "", fmt.Errorf("s3test: the command of -setup %v", setUp)
		}
	}

	var program exit
	trace = r.cluster.RunStep(step, func() { program, err = r.runCommand(r.flags.Args()) })
	if err != nil {
		return nil, "", err
	}
	mustSucceed := step == s3test.Step{} || ((r.check == "" || program.isLate()) && !step.IsRefusal())
	if program.code != 0 && mustSucceed {
		return trace, fmt.Sprint("the program ", program), nil
	}
	if program.isLate() {
		fmt.Fprintf(r.log, "s3test: the program %v, which is no failure while a request is refused or "+
			"unanswered; to make it one, let -check reject the exit code 124\n", program)
	}
	if r.check == "" {
		return trace, "", nil
	}

	check, err := r.runCommand([]string{"sh", "-c", r.check}, calm, fmt.Sprint("S3TEST_EXIT_CODE=", program.code))
	if err != nil {
		return nil, "", err
	}
	if check.code != 0 {
		failure = fmt.Sprintf("the program %v, and the check %v", program, check)
	}
	return trace, failure, nil
}

// exit describes the end of a command.
type exit struct {
	code    int
	timeout time.Duration // the time limit, if the command has reached it
}

func (e exit) isLate() bool { return e.timeout > 0 }

// String completes a sentence whose subject is the command.
func (e exit) String() string {
	if e.isLate() {
		return fmt.Sprintf("was killed at the -timeout of %v", e.timeout)
	}
	return fmt.Sprint("exited with ", e.code)
}

// runCommand runs a command until it exits or reaches the time limit. It then kills the processes that the command has
// left behind, which could disturb the check or a later step.
func (r *stepRun) runCommand(args []string, variables ...string) (exit, error) {
	command := exec.Command(args[0], args[1:]...)
	command.Env = slices.Concat(r.env, variables)
	command.Stdout, command.Stderr = r.output, r.output
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if code, err := startProgram(command); err != nil {
		return exit{}, abort{code, fmt.Errorf("s3test: %w", err)}
	}

	var code int
	var err error
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		code, err = awaitProgram(command)
	}()
	defer func() {
		killSession(command.Process.Pid)
		<-exited
	}()

	select {
	case <-exited:
		return exit{code: code}, err
	case <-time.After(r.timeout):
		return exit{exitTimeout, r.timeout}, nil
	case s := <-r.signals:
		return exit{}, abort{128 + int(s.(syscall.Signal)), fmt.Errorf("s3test: the sweep was stopped: %v", s)}
	}
}

// killSession kills the process groups of a session. Programs such as timeout, and shells with job control, create
// groups of their own. Without /proc, only the leader's group is found.
func killSession(leader int) {
	syscall.Kill(-leader, syscall.SIGKILL) // fails if no process is left
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		pid, nameErr := strconv.Atoi(entry.Name())
		group, groupErr := unix.Getpgid(pid)
		session, sessionErr := unix.Getsid(pid)
		if errors.Join(nameErr, groupErr, sessionErr) == nil && session == leader {
			syscall.Kill(-group, syscall.SIGKILL)
		}
	}
}

// outputMax is the number of bytes that a failure shows from the end of the commands' output.
const outputMax = 16 << 10

func (r *stepRun) printOutput() {
	size, _ := r.output.Seek(0, io.SeekEnd)
	start := max(size-outputMax, 0)
	output, err := io.ReadAll(io.NewSectionReader(r.output, start, size-start))
	switch {
	case err != nil:
		fmt.Fprintf(r.log, "s3test: read the output: %v\n", err)
	case start > 0:
		fmt.Fprintf(r.log, "s3test: the last %d of %d bytes of output:\n", len(output), size)
	case size > 0:
		fmt.Fprintln(r.log, "s3test: output:")
	}
	if len(output) > 0 {
		fmt.Fprintln(r.log, strings.TrimSuffix(string(output), "\n"))
	}
}
