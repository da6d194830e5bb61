package cli

import (
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"granary/prod/internal/cli/internal/app"
)

// shellCompleteCmd lists completions for a partial command line. The shell completion scripts in prod/package run
// it on every completion request.
type shellCompleteCmd struct {
	Words []string `arg:"" optional:"" help:"Arguments typed so far. The last one is completed."`
}

// Run prints one completion per line: the word, a tab, and its help text.
func (c shellCompleteCmd) Run(a *app.App) error {
	root := new(commandGrammar).newParser(Invocation(a.Invocation)).Model.Node
	addSynonyms(root)
	for _, v := range listCompletions(root, c.Words) {
		a.Printf("%s\t%s\n", v[0], v[1])
	}
	return nil
}

// listCompletions returns the candidates for the last of words, which may be empty, each paired with its help
// text. It returns none where a free-form name or a file is expected.
func listCompletions(node *kong.Node, words []string) (list [][2]string) {
	if len(words) == 0 {
		return nil
	}

	var value *kong.Value // the flag value that the next word supplies, if any
	arguments := 0
	typed, last := words[:len(words)-1], words[len(words)-1]
	for _, w := range typed {
		next := findSubcommand(node, w)
		switch {
		case value != nil:
			value = nil
		case strings.HasPrefix(w, "-"):
			value = findValueFlag(node, w)
		case next != nil:
			node = next
		default:
			arguments++
		}
	}

	add := func(word, help string) {
		if strings.HasPrefix(word, last) {
			list = append(list, [2]string{word, help})
		}
	}
	if value == nil && strings.HasPrefix(last, "-") {
		for _, f := range slices.Concat(node.AllFlags(true)...) {
			add("--"+f.Name, f.Help)
		}
		return list
	}
	if value == nil && arguments < len(node.Positional) {
		value = node.Positional[arguments]
	}
	if value != nil && value.Enum != "" {
		for _, word := range value.EnumSlice() {
			add(word, "")
		}
	}
	for _, n := range node.Children {
		if value == nil && arguments == 0 && !n.Hidden {
			add(n.Name, n.Help)
		}
	}
	return list
}

// findValueFlag returns the kong value of the flag named by word if that flag takes an argument, and nil
// otherwise.
func findValueFlag(node *kong.Node, word string) *kong.Value {
	for _, f := range slices.Concat(node.AllFlags(false)...) {
		if (word == "--"+f.Name || word == "-"+string(f.Short)) && !f.IsBool() {
			return f.Value
		}
	}
	return nil
}
