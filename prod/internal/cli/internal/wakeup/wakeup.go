// Package wakeup restarts a server whose machine has slept. The process is replaced without any cleanup, which has
// the effect of a crash, but needs no supervisor.
package wakeup

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"granary/prod/internal/cli/internal/app"
)

// variable is set in the environment of a process that Exec has started. Its value is PauseLimitResetsAt in Unix
// seconds. The underscore keeps it apart from the variables that hold settings.
const variable = "_GRANARY_WOKE_UP"

// retryInterval is the pause between two attempts of AwaitNetwork.
const retryInterval = 2 * time.Second

// reportInterval is the time after which AwaitNetwork prints the current error again, since it may have changed.
const reportInterval = time.Minute

// Exec replaces the process with the program args[0], and passes pauseLimitResetsAt on to it. It returns only if that
// fails. A process that has been asked to stop exits instead.
func Exec(a *app.App, args []string, pauseLimitResetsAt time.Time) error {
	if a.UntrapSignals() {
		fmt.Fprintln(a.Err, "Not restarting, because a signal has asked the process to stop.")
		os.Exit(0)
	}
	env := slices.DeleteFunc(slices.Clone(a.Env), func(v string) bool { return strings.HasPrefix(v, variable+"=") })
	env = append(env, fmt.Sprintf("%s=%d", variable, pauseLimitResetsAt.Unix()))
	return fmt.Errorf("start %s: %w", args[0], syscall.Exec(args[0], args, env))
}

// PauseLimitResetsAt returns the date that the previous process has passed to Exec, or the zero time. See
// node.Config.PauseLimitResetsAt.
func PauseLimitResetsAt(a *app.App) time.Time {
	seconds, err := strconv.ParseInt(a.Getenv(variable), 10, 64)
	if err != nil {
		return time.Time{}
	}
	return time.Unix(seconds, 0)
}

// AwaitNetwork returns the result of start. In a process that Exec has started, it repeats the call for as long as
// that fails with an error that satisfies isTemporary, or until a.Ctx is done. A machine wakes up before its network
// does, and nobody is there to start the server again.
func AwaitNetwork[T any](a *app.App, isTemporary func(error) bool, start func() (T, error)) (T, error) {
	var reportedAt time.Time
	for {
		result, err := start()
		if err == nil || a.Getenv(variable) == "" || !isTemporary(err) {
			return result, err
		}
		if time.Since(reportedAt) >= reportInterval {
			reportedAt = time.Now()
			fmt.Fprintf(a.Err, "Waiting for the network after the machine has slept: %s\n",
				app.EscapeTerminalText(err.Error()))
		}
		select {
		case <-a.Ctx.Done():
			return result, err
		case <-time.After(retryInterval):
		}
	}
}
