package servercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/wakeup"
	"granary/prod/internal/config"
	"granary/prod/internal/daemon"
	"granary/prod/internal/network/handover"
)

// restartCheckTimeout limits the installed program's check of the configuration before a restart.
const restartCheckTimeout = 15 * time.Second

// relauncher replaces a node's process with the currently installed binary when an operator requests a restart, or
// when the machine has slept. A restart therefore needs no supervisor, and a supervisor sees no exit.
type relauncher struct {
	a          *app.App
	program    string // resolved at the start, because an upgrade may move the binary
	programErr error
	flags      app.ConfigFlags
	// initial is set for init and join, whose flags are initial settings rather than permanent overrides.
	initial bool
	// fileAtStart holds the settings in the configuration file when the node started.
	fileAtStart map[string]string
	// running is set once the command has done its own work, and only runs the node.
	running atomic.Bool
	// sockets holds the listening sockets from the previous process, and later those for the next one.
	sockets *handover.Sockets
}

func newRelauncher(a *app.App, flags app.ConfigFlags, initial bool) *relauncher {
	r := &relauncher{a: a, flags: flags, initial: initial, fileAtStart: config.ReadFileSettings(a.ConfigFile())}
	r.program, r.programErr = os.Executable()
	r.sockets, a.Env = handover.Inherit(a.Env)
	return r
}

// warnOfOverriddenSettings prints the settings in the configuration file that a flag or a variable replaces with
// another value, because editing them has no effect.
func (r *relauncher) warnOfOverriddenSettings(loaded *config.Loaded) {
	for _, v := range loaded.Values() {
		if inFile, ok := r.fileAtStart[v.Key]; ok && inFile != v.Value && v.Key != "data.dir" &&
			!strings.HasPrefix(v.Origin, loaded.File+":") {
			fmt.Fprintf(r.a.Err, "warning: %s in %s is ignored, because %s overrides it\n", v.Key, loaded.File,
				v.Origin)
		}
	}
}

// keptFlags returns the flags of this process that the next one needs. Flags that were saved to the configuration
// file are omitted, since they would override later edits of that file. So is a flag of init or join whose setting
// has been changed in the file since.
func (r *relauncher) keptFlags() ([]config.FlagSetting, error) {
	if r.a.ConfigSaved.Load() {
		return nil, nil
	}
	flags, err := r.flags.Overrides()
	if !r.initial {
		return flags, err
	}
	now := config.ReadFileSettings(r.a.ConfigFile())
	return slices.DeleteFunc(flags, func(f config.FlagSetting) bool {
		value, ok := now[f.Key]
		return ok && value != r.fileAtStart[f.Key]
	}), err
}

// commandLine returns the arguments, including the program, that run a command with the next process's settings.
func (r *relauncher) commandLine(command ...string) ([]string, error) {
	flags, err := r.keptFlags()
	args := append([]string{r.program}, command...)
	if r.a.Data != "" {
		args = append(args, "--data", r.a.Data)
	}
	if r.a.Config != "" {
		args = append(args, "--config", r.a.Config)
	}
	for _, f := range flags {
		args = append(args, "--set", f.Key+"="+f.Value)
	}
	return args, cmp.Or(err, r.programErr)
}

// checkRestart implements daemon.Options.CheckRestart. The installed binary checks the configuration, because after
// an upgrade it may accept other settings than this one.
func (r *relauncher) checkRestart(ctx context.Context) (*config.Config, error) {
	args, err := r.commandLine("config", "check")
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, restartCheckTimeout)
	defer cancel()
	check := exec.CommandContext(ctx, args[0], args[1:]...)
	check.Env, check.WaitDelay = r.a.Env, time.Second
	if out, err := check.CombinedOutput(); err != nil && len(out) > 0 {
		return nil, errors.New(strings.TrimPrefix(strings.TrimSpace(string(out)), "granary: "))
	} else if err != nil {
		return nil, fmt.Errorf("run %s config check: %w", args[0], err)
	}

	flags, err := r.keptFlags()
	if err != nil {
		return nil, err
	}

	next, err := config.Load(r.a.ConfigSources(flags))
	if err != nil {
		return nil, nil // only the installed version understands the configuration
	}
	return &next.Config, nil
}

// runDaemon runs the node until it stops. On a restart request it executes granary server in this process.
func (r *relauncher) runDaemon(d *daemon.Daemon) error {
	r.running.Store(true)
	if err := d.Run(r.a.Ctx); !errors.Is(err, daemon.ErrRestart) {
		return err
	}

	env := r.sockets.Export(r.a.Env)
	if r.a.UntrapSignals() {
		return nil // a signal has asked the process to stop while it was preparing to restart
	}
	args, err := r.commandLine("server")
	if err == nil {
		err = syscall.Exec(r.program, args, env)
	}
	return fmt.Errorf("the node stopped, but %s could not be started: %w", r.program, err)
}

// replaceAfterSleep implements daemon.Options.ReplaceProcess.
func (r *relauncher) replaceAfterSleep(pauseLimitResetsAt time.Time) error {
	if r.initial && !r.running.Load() {
		// The next process would only run the node, and the operator would wait for a join or a restore in vain.
		return errors.New("the machine slept before this command had finished: run the command again")
	}
	command := []string{"server"}
	if r.a.Dev {
		command = append(command, "--dev")
	}
	args, err := r.commandLine(command...)
	if err != nil {
		return err
	}
	return wakeup.Exec(r.a, args, pauseLimitResetsAt)
}
