package cli

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"granary/core/api/admin/route"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/backupcmd"
	"granary/prod/internal/daemon"
)

// Exit codes.
const (
	ExitFailed = 1
	ExitUsage  = 2
)

// Invocation holds the process state that a command runs with: arguments, environment and standard streams.
type Invocation = app.Invocation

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
	command, err := g.parse(w, expandHelpAndVersionArgs(w.Args))
	if err != nil {
		fmt.Fprintf(w.Err, "granary: %v\n", err)
		fmt.Fprint(w.Err, pointFromGarage(err))
		printUsage(w.Err, findFailedCommand(err, nil))
		backupcmd.ReportUnparsedJob(&app.App{Invocation: w, Version: Version(), Ctx: ctx})
		return ExitUsage
	}

	a := &app.App{Invocation: w, GlobalFlags: g.GlobalFlags, Version: Version(), Ctx: ctx}
	if err = command.Run(a); err == nil {
		return 0
	}

	a.PrintError(err)
	if app.IsCommandLineError(err) && !a.JSON {
		printUsage(w.Err, findFailedCommand(err, command.Selected()))
	}
	if app.IsUsageError(err) {
		return ExitUsage
	}
	if daemon.IsFatal(err) {
		return daemon.ExitFatal
	}
	return ExitFailed
}

// parse parses a command line. Building all commands would take most of the CPU time of a short one, so it first tries
// only the top-level commands that args name. Help, errors and the synonyms of those commands need the others too.
func (g *commandGrammar) parse(w Invocation, args []string) (*kong.Context, error) {
	var unnamed []string
	for field := range reflect.TypeFor[commandGrammar]().Fields() {
		isName := func(arg string) bool { return strings.EqualFold(strings.ReplaceAll(arg, "-", ""), field.Name) }
		_, isAlsoFlag := reflect.TypeFor[app.GlobalFlags]().FieldByName(field.Name) // kong would omit both
		if !isAlsoFlag && !slices.ContainsFunc(args, isName) {
			unnamed = append(unnamed, field.Name)
		}
	}
	omitUnnamed := kong.IgnoreFields(`^commandGrammar\.(` + strings.Join(unnamed, "|") + `)$`)
	refuseHelp := kong.Help(func(kong.HelpOptions, *kong.Context) error { return errors.ErrUnsupported })
	if command, err := g.parseWithSynonyms(w, args, omitUnnamed, refuseHelp); err == nil {
		return command, nil
	}
	*g = commandGrammar{}
	return g.parseWithSynonyms(w, args)
}

// newParser returns a kong parser that stores the parsed command line in g.
func (g *commandGrammar) newParser(w Invocation, overrides ...kong.Option) *kong.Kong {
	options := []kong.Option{kong.Name("granary"),
		kong.Description("granary is a geo-distributed, S3-compatible object store."),
		kong.Vars{"scopes": strings.Join(route.Scopes, ",")}, app.DurationMapper,
		kong.Writers(w.Out, w.Err), kong.Exit(func(code int) { panic(exitPanic(code)) }),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true}), kong.Help(printHelp)}
	return kong.Must(g, append(options, overrides...)...)
}
