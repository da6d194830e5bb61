package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/alecthomas/kong"
	"golang.org/x/term"

	"granary/core/api/admin/route"
	"granary/prod/config"
	"granary/prod/internal/refusal"
)

// Exit codes.
const (
	ExitFailed = 1
	ExitUsage  = 2
)

// Invocation holds the process state that a command runs with: arguments, environment and standard streams.
type Invocation struct {
	Args []string // excluding the program name
	// Program is the path by which the program was invoked, for use in suggested commands. If it contains no
	// slash, "granary" is used.
	Program string
	Env     []string // in the format of os.Environ
	In      io.Reader
	Out     io.Writer
	Err     io.Writer
}

// app holds the state of one command invocation.
type app struct {
	Invocation
	globalFlags
	ctx     context.Context
	fromDev bool // init is converting a --dev store into a cluster node
	dev     bool // the command starts a --dev store, so the system service's configuration is ignored

	signals chan os.Signal // receives SIGINT and SIGTERM; set by trapSignals
	// configSaved is set once saveConfig has written this process's flags to the file that the next one reads.
	configSaved atomic.Bool
}

// usageError marks an error in the command line or the configuration. It causes the exit code ExitUsage.
type usageError struct{ error }

// Unwrap returns the underlying error.
func (u usageError) Unwrap() error { return u.error }

// exitPanic carries an exit code from kong's exit hook to Main, so that --help returns instead of terminating
// the process.
type exitPanic int

// Main runs one command and returns its exit code. Cancelling ctx aborts the command.
func Main(ctx context.Context, w Invocation) (code int) {
	defer func() {
		if v := recover(); v != nil {
			e, ok := v.(exitPanic)
			if !ok {
				panic(v)
			}
			code = int(e)
		}
	}()
	var g commandGrammar
	command, err := g.newParser(w).Parse(expandHelpAndVersionArgs(w.Args))
	if err != nil {
		fmt.Fprintf(w.Err, "granary: %v\nSee granary --help.\n", err)
		return ExitUsage
	}
	a := &app{Invocation: w, globalFlags: g.globalFlags, ctx: ctx}
	if err = command.Run(a); err == nil {
		return 0
	}
	a.printError(err)
	if _, ok := errors.AsType[usageError](err); ok {
		return ExitUsage
	}
	return ExitFailed
}

// newParser returns a kong parser that stores the parsed command line in g.
func (g *commandGrammar) newParser(w Invocation) *kong.Kong {
	return kong.Must(g, kong.Name("granary"),
		kong.Description("granary is a geo-distributed, S3-compatible object store."),
		kong.Vars{"scopes": strings.Join(route.Scopes, ",")}, durationMapper,
		kong.Writers(w.Out, w.Err), kong.Exit(func(code int) { panic(exitPanic(code)) }),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true}), kong.Help(printHelp))
}

// printError writes a command's error to standard error, as JSON if --json is set.
func (a *app) printError(err error) {
	if !a.JSON {
		fmt.Fprintf(a.Err, "granary: %s\n", escapeTerminalText(err.Error()))
		return
	}
	var apiErr *route.Error
	if !errors.As(err, &apiErr) {
		apiErr = &route.Error{Code: cmp.Or(string(refusal.CodeOf(err)), "failed"), Message: err.Error()}
	}
	json.NewEncoder(a.Err).Encode(apiErr)
}

// getenv returns the value of an environment variable of the invocation, or "" if it is unset.
func (a *app) getenv(name string) string {
	value := ""
	for _, pair := range a.Env {
		if v, ok := strings.CutPrefix(pair, name+"="); ok {
			value = v
		}
	}
	return value
}

// dataDir returns the data directory from --data or GRANARY_DATA_DIR, or else the default.
func (a *app) dataDir() string {
	if a.Data != "" {
		return a.Data
	}
	if v := a.getenv("GRANARY_DATA_DIR"); v != "" {
		return v
	}
	return config.DefaultDir
}

// configFile returns the path of the configuration file, or "" if there is none. It tries --config,
// GRANARY_CONFIG and the data directory, in that order. The system service's file is the fallback, but only
// if no data directory was specified and the default one does not exist.
func (a *app) configFile() string {
	if a.Config != "" {
		return a.Config
	}
	if v := a.getenv("GRANARY_CONFIG"); v != "" {
		return v
	}
	if path := filepath.Join(a.dataDir(), config.FileName); pathExists(path) {
		return path
	}
	none := a.dataDir() == config.DefaultDir && !pathExists(config.DefaultDir)
	if none && !a.dev && pathExists(config.SystemFile) {
		return config.SystemFile
	}
	return ""
}

// pathExists reports whether a file or directory exists at path.
func pathExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// loadConfig loads the configuration. The flags in s override the environment and the configuration file.
func (a *app) loadConfig(s configFlags) (*config.Loaded, error) {
	flags, err := s.overrides()
	if err != nil {
		return nil, usageError{err}
	}
	loaded, err := config.Load(a.configSources(flags))
	if err != nil {
		return nil, usageError{err}
	}
	for _, f := range loaded.Ignored {
		fmt.Fprintf(a.Err, "warning: %v (ignored)\n", f)
	}
	return loaded, nil
}

// configSources returns the configuration file, the environment and the given flags, together with --data.
func (a *app) configSources(flags []config.FlagSetting) config.Sources {
	file := a.configFile()
	if a.Data != "" || file == filepath.Join(a.dataDir(), config.FileName) {
		flags = append(flags, config.FlagSetting{Key: "data.dir", Value: a.dataDir(), Flag: "--data"})
	}
	return config.Sources{File: file, Env: a.Env, Flags: flags}
}

func parseSetFlags(sets []string) (list []config.FlagSetting, err error) {
	for _, s := range sets {
		key, value, ok := strings.Cut(s, "=")
		if !ok {
			return nil, fmt.Errorf("--set %s: expected section.key=value", key)
		}
		list = append(list, config.FlagSetting{Key: key, Value: value})
	}
	return list, nil
}

// programName returns the program's name, shell-quoted, for suggested commands that the user can paste.
func (a *app) programName() string {
	if !strings.Contains(a.Program, "/") {
		return "granary"
	}
	return shellQuoteIfNeeded(a.Program)
}

// isTerminal reports whether stream is an interactive terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// printf writes formatted text to standard output, escaping control characters.
func (a *app) printf(format string, args ...any) {
	io.WriteString(a.Out, escapeTerminalText(fmt.Sprintf(format, args...)))
}

// printResult writes v as JSON if --json is set, and calls printText otherwise.
func (a *app) printResult(v any, printText func()) error {
	if !a.JSON {
		printText()
		return nil
	}
	e := json.NewEncoder(a.Out)
	e.SetIndent("", "  ")
	return e.Encode(v)
}
