package cli

import (
	"errors"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// verbSynonyms are the sets of verbs that stand for each other in every group of commands.
//
// The verb set is not among them. It replaces what exists, so a user who typed "policy add" would lose a policy, and
// one who typed "key set" would get a second key.
var verbSynonyms = [][]string{
	{"create", "add"},
	{"delete", "remove"},
	{"info", "show", "status"},
}

// commandSynonyms are further names of single commands, by the path of the command.
var commandSynonyms = map[string][]string{
	"restore": {"undelete", "recover"},

	// Each of these both creates and changes its subject.
	"webhook set":  {"create", "add"},
	"alert add":    {"set"},
	"provider add": {"set"},
}

// garageCommands tells the users of Garage what takes the place of its commands.
var garageCommands = map[string]string{
	"repair": "Repairs run by themselves. To look for damage now, run granary scrub start, or granary verify --full.\n",
	"worker": "The background workers are called jobs: see granary job list.\n",
}

// pointFromGarage returns the line of garageCommands for a command that the parser has not recognized, or "".
func pointFromGarage(err error) string {
	parseErr, ok := errors.AsType[*kong.ParseError](err)
	if !ok || parseErr.Context == nil || parseErr.Context.Selected() != nil {
		return ""
	}
	for _, arg := range parseErr.Context.Args {
		if line := garageCommands[arg]; line != "" {
			return line
		}
	}
	return ""
}

// parseWithSynonyms parses a command line that may contain synonyms. The help, the manual and the documentation use
// only one name for each command, so the parser of newParser does not know the others.
func (g *commandGrammar) parseWithSynonyms(w Invocation, args []string, options ...kong.Option) (*kong.Context, error) {
	parser := g.newParser(w, options...)
	addSynonyms(parser.Model.Node)
	return parser.Parse(args)
}

// addSynonyms gives aliases to all commands under group. If a group has two commands for verbs of the same set, as in
// "group delete" and "group remove", they mean different things, and neither gets an alias.
func addSynonyms(group *kong.Node) {
	for _, verbs := range verbSynonyms {
		matches := slices.DeleteFunc(slices.Clone(group.Children), func(n *kong.Node) bool {
			return !slices.Contains(verbs, n.Name)
		})
		if len(matches) == 1 {
			matches[0].Aliases = slices.Concat(matches[0].Aliases, verbs)
		}
	}
	for _, n := range group.Children {
		n.Aliases = slices.Concat(n.Aliases, commandSynonyms[commandPath(n)])
		addSynonyms(n)
	}
}

// removeAliases removes the aliases of all commands under group, because kong would print them after each name.
func removeAliases(group *kong.Node) {
	for _, n := range group.Children {
		n.Aliases = nil
		removeAliases(n)
	}
}

// findSubcommand returns the subcommand of group with a name or an alias, or nil.
func findSubcommand(group *kong.Node, name string) *kong.Node {
	for _, n := range group.Children {
		if n.Name == name || slices.Contains(n.Aliases, name) {
			return n
		}
	}
	return nil
}

// commandPath returns the words that select a command, such as "bucket create". Unlike kong's Path, it omits aliases.
func commandPath(n *kong.Node) string {
	if n.Parent == nil {
		return ""
	}
	return strings.TrimSpace(commandPath(n.Parent) + " " + n.Name)
}
