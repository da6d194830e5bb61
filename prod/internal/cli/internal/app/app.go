package app

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"

	"golang.org/x/term"

	"granary/core/api/admin/route"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/datadir"
	"granary/prod/internal/storage/refusal"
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
	// Tuning lets a build for tests lower the timers and thresholds of a node's storage.
	Tuning datadir.Tuning
}

// App holds the state of one command invocation.
type App struct {
	Invocation
	GlobalFlags
	Version string // of this program
	Ctx     context.Context
	FromDev bool // init is converting a --dev store into a cluster node
	Dev     bool // the command starts a --dev store, so the system service's configuration is ignored

	// AdminHandler, if not nil, is the admin API of a node in this process. It receives all admin requests, regardless
	// of flags and variables.
	AdminHandler http.Handler

	Signals chan os.Signal // receives SIGINT and SIGTERM; set by TrapSignals
	// ConfigSaved is set once saveConfig has written this process's flags to the file that the next one reads.
	ConfigSaved atomic.Bool

	firstSignal       chan os.Signal // like Signals, but never read; see UntrapSignals
	hasWarnedOfConfig atomic.Bool    // see findSocketDir
	secretInput       []byte         // what ReadSecret has consumed of standard input
}

// usageError marks an error in the command line or the configuration. It has its own exit code.
type usageError struct {
	error
	isInFile bool // the command line is correct
}

// Unwrap returns the underlying error.
func (u usageError) Unwrap() error { return u.error }

// UsageError marks err as an error in the command line. The command's usage is printed after it.
func UsageError(err error) error { return usageError{error: err} }

// ConfigError marks err as an error in the configuration, or in a file that the command line names. It has the exit
// code of a UsageError, but the command's usage would not help with it.
func ConfigError(err error) error { return usageError{error: err, isInFile: true} }

// IsCommandLineError reports whether err, or an error that it wraps, was marked by UsageError.
func IsCommandLineError(err error) bool {
	usage, ok := errors.AsType[usageError](err)
	return ok && !usage.isInFile
}

// IsUsageError reports whether err, or an error that it wraps, was marked by UsageError or ConfigError.
func IsUsageError(err error) bool {
	_, ok := errors.AsType[usageError](err)
	return ok
}

// PrintError writes a command's error to standard error, as JSON if --json is set.
func (a *App) PrintError(err error) {
	if !a.JSON {
		fmt.Fprintf(a.Err, "granary: %s\n", EscapeTerminalText(a.PrefixSudo(err.Error())))
		return
	}
	var apiErr *route.Error
	if !errors.As(err, &apiErr) {
		apiErr = &route.Error{Code: cmp.Or(string(refusal.CodeOf(err)), "failed"), Message: err.Error()}
	}
	json.NewEncoder(a.Err).Encode(apiErr)
}

// Getenv returns the value of an environment variable of the invocation, or "" if it is unset.
func (a *App) Getenv(name string) string { return FindVariable(a.Env, name) }

// FindVariable returns the last value that env, in the format of os.Environ, gives to a variable, or "".
func FindVariable(env []string, name string) (value string) {
	for _, pair := range env {
		if v, ok := strings.CutPrefix(pair, name+"="); ok {
			value = v
		}
	}
	return value
}

// DataDir returns the data directory from --data or GRANARY_DATA_DIR, or else the default.
func (a *App) DataDir() string {
	return cmp.Or(a.Data, a.Getenv("GRANARY_DATA_DIR"), config.DefaultDir)
}

// ConfigFile returns the path of the configuration file, or "" if there is none. It tries --config,
// GRANARY_CONFIG and the data directory, in that order. The system service's file is the fallback, but only
// if no data directory was specified and the default one does not exist.
func (a *App) ConfigFile() string {
	if named := cmp.Or(a.Config, a.Getenv("GRANARY_CONFIG")); named != "" {
		return named
	}
	if path := filepath.Join(a.DataDir(), config.FileName); pathExists(path) {
		return path
	}
	none := a.DataDir() == config.DefaultDir && !pathExists(config.DefaultDir)
	if none && !a.Dev && pathExists(config.SystemFile) {
		return config.SystemFile
	}
	return ""
}

// pathExists reports whether a file or directory exists at path. One that the drive fails to look up counts as
// existing, because a node would otherwise start without its configuration.
func pathExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil || datadir.IsDiskFailure(err)
}

// LoadConfig loads the configuration. The flags in s override the environment and the configuration file.
func (a *App) LoadConfig(s ConfigFlags) (*config.Loaded, error) {
	flags, err := s.Overrides()
	if err != nil {
		return nil, UsageError(err)
	}
	sources := a.ConfigSources(flags)
	if a.hasChosenDefaultDirOverService(sources.File) {
		if err := refuseForeignDir(config.DefaultDir); err != nil {
			return nil, err
		}
	}
	loaded, err := config.Load(sources)
	if datadir.IsDiskFailure(err) {
		err = datadir.ExplainConfigReadError(err)
	}
	if err != nil {
		return nil, ConfigError(err)
	}
	for _, f := range loaded.Ignored {
		fmt.Fprintf(a.Err, "warning: %v (ignored)\n", f)
	}
	return loaded, nil
}

// hasChosenDefaultDirOverService reports whether a command that has found the given configuration file acts on
// ./granary-data only because that exists, and would otherwise act on the installed service.
func (a *App) hasChosenDefaultDirOverService(file string) bool {
	isNamed := a.Dev || cmp.Or(a.Data, a.Config, a.Getenv("GRANARY_DATA_DIR"), a.Getenv("GRANARY_CONFIG")) != ""
	return !isNamed && file != config.SystemFile && pathExists(config.SystemFile)
}

// refuseForeignDir returns an error if root runs this process, and dir is not root's. Anybody who can write to the
// working directory could have created it, in order to receive the requests that root means for the service.
func refuseForeignDir(dir string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	var stat syscall.Stat_t
	if syscall.Lstat(dir, &stat) == nil && stat.Uid == 0 {
		return nil
	}
	return UsageError(fmt.Errorf("%s in the working directory belongs to another user, and this machine also has the "+
		"systemd service.\nTo act on the service, change to another directory. To act on that node, add --data %[1]s",
		dir))
}

// ConfigSources returns the configuration file, the environment and the given flags, together with --data.
func (a *App) ConfigSources(flags []config.FlagSetting) config.Sources {
	file := a.ConfigFile()
	if a.Data != "" || file == filepath.Join(a.DataDir(), config.FileName) {
		flags = append(flags, config.FlagSetting{Key: "data.dir", Value: a.DataDir(), Flag: "--data"})
	}
	return config.Sources{File: file, Env: a.Env, Flags: flags}
}

// ProgramName returns the program's name, shell-quoted, for suggested commands that the user can paste.
func (a *App) ProgramName() string {
	if !strings.Contains(a.Program, "/") {
		return "granary"
	}
	return display.ShellQuoteIfNeeded(a.Program)
}

// TerminalWidth returns the number of columns of a stream, or 0 if it is not a terminal.
func TerminalWidth(stream any) int {
	if f, ok := stream.(*os.File); ok {
		if width, _, err := term.GetSize(int(f.Fd())); err == nil {
			return width
		}
	}
	return 0
}

// IsTerminal reports whether stream is an interactive terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Printf writes formatted text to standard output, escaping control characters. It applies PrefixSudo to the format,
// but not to the arguments, which may be data.
func (a *App) Printf(format string, args ...any) {
	io.WriteString(a.Out, EscapeTerminalText(fmt.Sprintf(a.PrefixSudo(format), args...)))
}

// PrintResult writes v as JSON if --json is set, and calls printText otherwise.
func (a *App) PrintResult(v any, printText func()) error {
	if !a.JSON {
		printText()
		return nil
	}
	e := json.NewEncoder(a.Out)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

// FormatDataDirFlag returns the --config or --data flag with which a later command selects the same data directory.
func (a *App) FormatDataDirFlag() string {
	switch {
	case a.Config != "":
		return " --config " + display.ShellQuoteIfNeeded(a.Config)
	case a.Data != "":
		return " --data " + display.ShellQuoteIfNeeded(a.Data)
	}
	return ""
}

// DataDirOptions returns the options with which this program inspects the data directory of a configuration.
func (a *App) DataDirOptions(c config.Config) datadir.Options {
	return datadir.Options{Config: c, Version: a.Version, Tuning: a.Tuning}
}
