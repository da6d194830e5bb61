package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"

	"github.com/alecthomas/kong"
	"golang.org/x/term"

	"granary/core/api/admin"
	"granary/prod/config"
)

// Exit codes.
const (
	ExitFailed = 1
	ExitUsage  = 2
)

// World is the process around a command: arguments, environment and standard streams.
type World struct {
	Args []string // without the program's name
	// Program is the path by which the user called the program. Printed commands repeat it. Without a slash:
	// granary.
	Program string
	Env     []string // as os.Environ returns it
	In      io.Reader
	Out     io.Writer
	Err     io.Writer
}

// app is one run of the program.
type app struct {
	World
	globals
	ctx     context.Context
	fromDev bool // the node that starts was a --dev store
	dev     bool // the command starts a --dev store, which the service of the machine does not concern

	signals chan os.Signal // see untilSignal
}

// usageError is a fault of the command line or the configuration.
type usageError struct{ error }

// Unwrap returns the fault.
func (u usageError) Unwrap() error { return u.error }

// exited is the panic with which kong's --help returns, instead of ending the process.
type exited int

// Main runs one command and returns the exit code. It ends early when ctx does.
func Main(ctx context.Context, w World) (code int) {
	defer func() {
		if v := recover(); v != nil {
			e, ok := v.(exited)
			if !ok {
				panic(v)
			}
			code = int(e)
		}
	}()
	var g grammar
	command, err := g.parser(w).Parse(expandShortcuts(w.Args))
	if err != nil {
		fmt.Fprintf(w.Err, "granary: %v\nSee granary --help.\n", err)
		return ExitUsage
	}
	a := &app{World: w, globals: g.globals, ctx: ctx}
	if err = command.Run(a); err == nil {
		return 0
	}
	a.printError(err)
	var usage usageError
	if errors.As(err, &usage) {
		return ExitUsage
	}
	return ExitFailed
}

// parser returns the parser of the command line, which fills g.
func (g *grammar) parser(w World) *kong.Kong {
	return kong.Must(g, kong.Name("granary"),
		kong.Description("granary is a geo-distributed, S3-compatible object store."),
		kong.Vars{"scopes": strings.Join(admin.Scopes, ",")},
		kong.Writers(w.Out, w.Err), kong.Exit(func(code int) { panic(exited(code)) }),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true}), kong.Help(printHelp))
}

// printError writes to standard error why a command failed.
func (a *app) printError(err error) {
	if !a.JSON {
		fmt.Fprintf(a.Err, "granary: %s\n", escapeText(err.Error()))
		return
	}
	var refused *admin.Error
	if !errors.As(err, &refused) {
		refused = &admin.Error{Code: "failed", Message: err.Error()}
	}
	json.NewEncoder(a.Err).Encode(refused)
}

// getenv returns a variable.
func (a *app) getenv(name string) string {
	value := ""
	for _, pair := range a.Env {
		if v, ok := strings.CutPrefix(pair, name+"="); ok {
			value = v
		}
	}
	return value
}

// folder returns the data folder that the command line or the environment names, or the default one.
func (a *app) folder() string {
	if a.Data != "" {
		return a.Data
	}
	if v := a.getenv("GRANARY_DATA_FOLDER"); v != "" {
		return v
	}
	return config.DefaultFolder
}

// file returns the configuration file: the one that is named, or the one in the data folder. If neither
// exists, and no data folder was named or is here, it is that of the machine's service.
func (a *app) file() string {
	if a.Config != "" {
		return a.Config
	}
	if v := a.getenv("GRANARY_CONFIG"); v != "" {
		return v
	}
	if path := filepath.Join(a.folder(), config.FileName); exists(path) {
		return path
	}
	none := a.folder() == config.DefaultFolder && !exists(config.DefaultFolder)
	if none && !a.dev && exists(config.SystemFile) {
		return config.SystemFile
	}
	return ""
}

// exists reports whether there is a file or folder at path.
func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// load reads the configuration. The settings s override the environment and the file.
func (a *app) load(s settings) (*config.Loaded, error) {
	flags, err := s.flags()
	if err != nil {
		return nil, usageError{err}
	}
	file := a.file()
	if a.Data != "" || file == filepath.Join(a.folder(), config.FileName) {
		flags = append(flags, config.Setting{Key: "data.folder", Value: a.folder(), Flag: "--data"})
	}
	loaded, err := config.Load(config.Sources{File: file, Env: a.Env, Flags: flags})
	if err != nil {
		return nil, usageError{err}
	}
	for _, f := range loaded.Ignored {
		fmt.Fprintf(a.Err, "warning: %v (ignored)\n", f)
	}
	return loaded, nil
}

func parseSets(sets []string) (list []config.Setting, err error) {
	for _, s := range sets {
		key, value, ok := strings.Cut(s, "=")
		if !ok {
			return nil, fmt.Errorf("--set %s: expected section.key=value", key)
		}
		list = append(list, config.Setting{Key: key, Value: value})
	}
	return list, nil
}

// program returns the name of the program for a command that the user may paste.
func (a *app) program() string {
	if !strings.Contains(a.Program, "/") {
		return "granary"
	}
	return shellWord(a.Program)
}

// isTerminal reports whether a person is at the other end of a stream.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// printf writes to standard output.
func (a *app) printf(format string, args ...any) {
	io.WriteString(a.Out, escapeText(fmt.Sprintf(format, args...)))
}

// print writes v as JSON with --json, and calls human otherwise.
func (a *app) print(v any, human func()) error {
	if !a.JSON {
		human()
		return nil
	}
	e := json.NewEncoder(a.Out)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

// Version is the version of the program, as the build knows it.
func Version() string {
	if version != "" {
		return version
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	revision, dirty := "", ""
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			revision = s.Value[:min(len(s.Value), 12)]
		case s.Key == "vcs.modified" && s.Value == "true":
			dirty = "+changes"
		}
	}
	switch {
	case info.Main.Version != "" && info.Main.Version != "(devel)":
		return info.Main.Version
	case revision != "":
		return "devel-" + revision + dirty
	}
	return "devel"
}

// version names a build that git cannot name: go build -ldflags "-X granary/prod/cli.version=NAME".
var version string

type versionCmd struct{}

// Run prints the version.
func (versionCmd) Run(a *app) error {
	return a.print(map[string]string{"version": Version()}, func() { a.printf("granary %s\n", Version()) })
}
